//! A fast client of the API server, for tests that send thousands of requests.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::lab::{kubeconfig, run, try_run};

/// Access as administrator through `kubectl proxy`, because starting kubectl for each request would take too long.
pub(crate) struct Api {
    proxy: Child,
    base: String,
}

impl Api {
    pub(crate) fn start() -> Self {
        let mut proxy = Command::new("kubectl")
            .args(["proxy", "--port=0"])
            .env("KUBECONFIG", kubeconfig())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(proxy.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        let address = line
            .trim()
            .rsplit(' ')
            .next()
            .filter(|a| a.contains(':'))
            .unwrap_or_else(|| panic!("unexpected output of kubectl proxy: {line:?}"));
        Self {
            base: format!("http://{address}"),
            proxy,
        }
    }

    pub(crate) fn get(&self, path: &str) -> Value {
        let url = format!("{}{path}", self.base);
        serde_json::from_str(&run("curl", &["-s", "--fail-with-body", &url])).unwrap()
    }

    /// Returns the API server's response as an error if it rejects the request.
    pub(crate) fn send(&self, method: &str, path: &str, object: &Value) -> Result<String, String> {
        self.send_bytes(method, path, object.to_string().as_bytes())
    }

    /// Like [`Api::send`], for JSON that a [`Value`] cannot hold.
    pub(crate) fn send_bytes(
        &self,
        method: &str,
        path: &str,
        object: &[u8],
    ) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), object).unwrap();
        let body = format!("@{}", file.path().display());
        let url = format!("{}{path}", self.base);
        let json = match method {
            "PATCH" => "Content-Type: application/merge-patch+json",
            _ => "Content-Type: application/json",
        };
        let args = [
            "-s",
            "--fail-with-body",
            "-X",
            method,
            "-H",
            json,
            "--data-binary",
            &body,
            &url,
        ];
        try_run("curl", &args)
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        let _ = self.proxy.kill();
        let _ = self.proxy.wait();
    }
}
