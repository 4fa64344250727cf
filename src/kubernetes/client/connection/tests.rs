use std::time::Duration;

use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;
use crate::kubernetes::client::Server;
use crate::test_log::Log;

/// An API server that knows only its version. Returns its address, and the header `Authorization` of each request.
async fn api_server() -> (String, tokio::sync::mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let (sender, headers) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while stream.read_buf(&mut request).await.unwrap() > 0 {
            if !request.ends_with(b"\r\n\r\n") {
                continue;
            }
            let text = String::from_utf8(std::mem::take(&mut request)).unwrap();
            let header = text
                .lines()
                .find_map(|line| line.strip_prefix("authorization: "));
            sender.send(header.unwrap_or_default().to_owned()).unwrap();
            let body = r#"{"major":"1","minor":"33","gitVersion":"v1.33.0"}"#;
            let answer = format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    (address, headers)
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

fn kubeconfig(cluster: &Value, user: &Value) -> NamedTempFile {
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [{"name": "a", "cluster": cluster}],
        "users": [{"name": "a", "user": user}],
    });
    file(&config.to_string())
}

fn credentials(file: &NamedTempFile) -> Credentials<'_> {
    Credentials::Kubeconfig {
        path: Some(file.path()),
        context: None,
    }
}

#[tokio::test]
async fn sends_tokens_without_line_breaks() {
    let token_file = file("abc\n");
    for user in [
        json!({"token": "abc\n"}),
        json!({"tokenFile": token_file.path()}),
    ] {
        let (address, mut headers) = api_server().await;
        let kubeconfig = kubeconfig(&json!({"server": address}), &user);
        let server = Server::connect(credentials(&kubeconfig), None)
            .await
            .unwrap();
        assert_eq!(headers.recv().await.unwrap(), "Bearer abc");
        // Tokens of pods are replaced every hour.
        std::fs::write(&token_file, "def\n").unwrap();
        server.read_version("").await.unwrap();
        let expected = if user["token"].is_string() {
            "Bearer abc"
        } else {
            "Bearer def"
        };
        assert_eq!(headers.recv().await.unwrap(), expected);
        std::fs::write(&token_file, "abc\n").unwrap();
    }
}

#[tokio::test]
async fn renews_the_token_of_a_plugin_when_it_expires() {
    let output = file("");
    let print = |token: &str, year: u32| {
        let status =
            json!({"token": token, "expirationTimestamp": format!("{year}-01-01T00:00:00Z")});
        std::fs::write(&output, json!({"status": status}).to_string()).unwrap();
    };
    let (address, mut headers) = api_server().await;
    let user = json!({"exec": {"command": "cat", "args": [output.path()]}});
    let kubeconfig = kubeconfig(&json!({"server": address}), &user);
    print("expired", 2000);
    let (server, _) = Server::new(credentials(&kubeconfig), None).await.unwrap();
    for token in ["renewed", "not requested"] {
        print(token, 2999);
        server.read_version("").await.unwrap();
        assert_eq!(headers.recv().await.unwrap(), "Bearer renewed");
    }
}

#[tokio::test]
async fn sends_a_password_or_the_token_of_an_auth_provider() {
    let oidc = json!({"name": "oidc", "config": {"id-token": "abc"}});
    for (user, expected) in [
        (json!({"username": "a", "password": "b"}), "Basic YTpi"),
        (json!({"auth-provider": oidc}), "Bearer abc"),
        (json!({"token": ""}), ""),
    ] {
        let (address, mut headers) = api_server().await;
        let kubeconfig = kubeconfig(&json!({"server": address}), &user);
        Server::connect(credentials(&kubeconfig), None)
            .await
            .unwrap();
        assert_eq!(headers.recv().await.unwrap(), expected);
    }
}

#[tokio::test]
async fn refuses_invalid_tokens() {
    let token_file = file("a\nb");
    for user in [
        json!({"token": "a\nb"}),
        json!({"tokenFile": token_file.path()}),
    ] {
        let kubeconfig = kubeconfig(&json!({"server": "http://127.0.0.1"}), &user);
        assert!(Server::new(credentials(&kubeconfig), None).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn logs_why_it_waits() {
    // The plugin prints an expired token, and fails when the first request needs a new one.
    let credential =
        file(r#"{"status": {"token": "a", "expirationTimestamp": "2000-01-01T00:00:00Z"}}"#);
    let exec = json!({
        "apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "Never",
        "command": "/bin/sh", "args": ["-c", r#"test -s "$0" && cat "$0" && : >"$0""#, credential.path()],
    });
    let kubeconfig = kubeconfig(
        &json!({"server": "http://127.0.0.1"}),
        &json!({"exec": exec}),
    );
    let log = Log::default();
    let wait = Server::wait(credentials(&kubeconfig), "lb");
    assert!(
        tokio::time::timeout(Duration::from_secs(60), wait)
            .await
            .is_err()
    );
    assert_eq!(log.take_names(), ["apiRequest"]);
}

#[tokio::test]
async fn shows_no_secrets_of_a_kubeconfig() {
    let user = json!({"token": "S3CRET"});
    let url = "http://user:S3CRET@127.0.0.1";
    let proxy = json!({"server": "http://127.0.0.1", "proxy-url": url.replace("http", "ftp")});
    let plugin = |script: &str| {
        let env = json!([{"name": "PASSWORD", "value": "S3CRET"}]);
        let exec = json!({"command": "/bin/sh", "args": ["-c", script], "env": env});
        kubeconfig(
            &json!({"server": "http://127.0.0.1"}),
            &json!({"exec": exec}),
        )
    };
    for kubeconfig in [
        kubeconfig(&proxy, &user),
        file("users:\n- name: a\n  user:\n    token: S3CRET\n   x: [\n"),
        file("users:\n- name: a\n  user: S3CRET\n"),
        plugin("echo S3CRET; exit 1"),
        plugin("echo status: S3CRET"),
        plugin(r#"printf %s '{"status": {"token": "S3CRET\nS3CRET"}}'"#),
    ] {
        let Err(error) = Server::new(credentials(&kubeconfig), None).await else {
            panic!("{kubeconfig:?} is valid");
        };
        let error = format!("{error:?}");
        assert!(!error.contains("S3CRET"), "{error}");
    }
    let kubeconfig = kubeconfig(&json!({"server": url}), &user);
    let (_, endpoint) = Server::new(credentials(&kubeconfig), None).await.unwrap();
    assert_eq!(endpoint.address, "http://127.0.0.1/");
}
