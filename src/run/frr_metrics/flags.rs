//! The flags of `frr-metrics`.

use std::process::ExitCode;

use ferrolb_compat::go::flag::{FlagSet, Parsed};
use ferrolb_compat::names;
use tracing_subscriber::filter::LevelFilter;

use crate::process::go_flags::{parse_flags, text};
use crate::run::flags::{Environment, environment, port, port_flag};
use crate::run::{self, frr_metrics::Options};
use crate::telemetry::logging::{self, Log};

const PORT: u16 = 7473;

/// The TLS flags of MetalLB 0.16. They are ignored because this server has a self-signed certificate.
const IGNORED: [&str; 5] = [
    "tls-cert-file",
    "tls-cipher-suites",
    "tls-curve-preferences",
    "tls-min-version",
    "tls-private-key-file",
];

pub fn flag_set(name: &str, env: Environment<'_>) -> FlagSet {
    let host = env("METALLB_HOST").unwrap_or_default();
    let own = [
        port_flag("metrics-port", PORT).usage("port for metrics, by HTTP and HTTPS"),
        text("metrics-path", "/metrics").usage("HTTP path of the metrics"),
        text("host", host).usage("HTTP address (default: all addresses)"),
        text("metrics-bind-address", "").usage("HTTP address, instead of -host"),
        text("tls-config-path", "").usage("not supported"),
        port_flag("speaker-port", names::DEFAULT_HEALTH_PORT)
            .usage("the speaker's -port or -health-probe-port"),
    ];
    let ignored = IGNORED.map(|name| text(name, ""));
    FlagSet::new(name, own.into_iter().chain(ignored))
}

impl Options {
    /// # Errors
    ///
    /// A flag is invalid.
    pub fn new(parsed: &Parsed) -> anyhow::Result<Self> {
        let path = parsed.text("metrics-path").to_owned();
        // Clients send other characters percent-encoded, or not at all (`?`, `#`).
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte);
        anyhow::ensure!(
            path.starts_with('/') && path.bytes().all(plain),
            "invalid -metrics-path {path:?}: must start with / and contain only letters, digits, /, -, _ and ."
        );
        let has_tls = !parsed.text("tls-config-path").is_empty();
        anyhow::ensure!(!has_tls, "-tls-config-path is not supported");
        let host = match parsed.text("metrics-bind-address") {
            "" => parsed.text("host"),
            address => address,
        };
        Ok(Self {
            host: host.to_owned(),
            port: port(parsed, "metrics-port")?,
            path,
            speaker_port: port(parsed, "speaker-port")?,
            ignored: IGNORED
                .iter()
                .filter(|name| parsed.is_given(name))
                .map(|name| format!("-{name}"))
                .collect(),
        })
    }
}

pub fn main(name: &str, args: &[String]) -> ExitCode {
    let parsed = parse_flags(&flag_set(name, &environment), args);
    run::program(
        Log::on_stdout(),
        logging::filter(LevelFilter::TRACE),
        async |stop| run::frr_metrics::main(Options::new(&parsed)?, stop).await,
    )
}
