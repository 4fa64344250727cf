//! The flags and environment variables of controller and speaker, as in MetalLB 0.12 to 0.16.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use ferrolb_compat::go::flag::{Flag, FlagSet, Parsed, Value};
use ferrolb_compat::names;
use ferrolb_core::classes::Classes;
use ferrolb_core::config::BgpType;
use tracing_subscriber::filter::LevelFilter;

use crate::process::go_flags::{flag, parse_flags, switch, text};
use crate::process::options::{Common, Controller, Memberlist, Speaker};
use crate::run;
use crate::telemetry::logging::{self, Log};

/// Returns the value of an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

const MEMBERLIST_PORT: u16 = 7946;

/// The limit of MetalLB's flag.
const MAX_GRATUITOUS_ARP_SECONDS: i64 = i32::MAX as i64;

pub(super) fn port_flag(name: &'static str, default: u16) -> Flag {
    flag(name, Value::Int(default.into()))
}

/// Flags of MetalLB for webhooks, certificates, profiling, FRR and memberlist's WAN timeouts, which FerroLB does not have, and whether
/// they are boolean.
const IGNORED: [(&str, bool); 15] = [
    ("bgp-debounce-timeout", false),
    ("cert-dir", false),
    ("cert-service-name", false),
    ("disable-cert-rotation", true),
    ("enable-l2-service-status", true),
    ("enable-pprof", true),
    ("frrk8s-secret-passthrough", true),
    ("metrics-cert-dir", false),
    ("ml-wan-config", true),
    ("pprof-bind-address", false),
    ("tls-cipher-suites", false),
    ("tls-curve-preferences", false),
    ("tls-min-version", false),
    ("webhook-http2", true),
    ("webhook-secret", false),
];

/// The flags that controller and speaker share, and the component's own.
fn flag_set<const N: usize>(program: &str, env: Environment<'_>, own: [Flag; N]) -> FlagSet {
    let from = |variable| env(variable).unwrap_or_default();
    let common = [
        port_flag("port", names::DEFAULT_METRICS_PORT)
            .usage("port for /metrics, /healthz and /readyz, by HTTP and HTTPS; 0: none"),
        port_flag("https-port", 0)
            .usage("additional port for /metrics, for MetalLB's ServiceMonitors; 0: none"),
        port_flag("health-probe-port", names::DEFAULT_HEALTH_PORT)
            .usage("additional port for /healthz and /readyz, for the probes of MetalLB 0.16's manifests; 0: none"),
        text("config", names::DEFAULT_CONFIG_MAP)
            .usage("name of the ConfigMap with the configuration"),
        text("namespace", from("METALLB_NAMESPACE"))
            .usage("namespace of the ConfigMap and the speakers (default: the pod's namespace)"),
        text("kubeconfig", "")
            .usage("`path` of a kubeconfig (default: the pod's service account)"),
        text("log-level", "info").usage("all, debug, info, warn, error or none"),
        text("pod-name", from("METALLB_POD_NAME"))
            .usage("name of this pod, which owns the status resources"),
        switch("disable-epslices").usage("use Endpoints instead of EndpointSlices"),
        text("lb-class", "")
            .usage("spec.loadBalancerClass of the Services to handle (default: the controller those without a class, the speaker all)"),
        switch("watch-services-without-class")
            .usage("with -lb-class, also handle the Services without a spec.loadBalancerClass"),
    ];
    let ignored = IGNORED.map(|(name, is_boolean)| {
        if is_boolean {
            switch(name)
        } else {
            text(name, "")
        }
    });
    FlagSet::new(program, common.into_iter().chain(ignored).chain(own))
}

pub fn controller_flags(program: &str, env: Environment<'_>) -> FlagSet {
    let from = |variable| env(variable).unwrap_or_default();
    let own = [
        text("ml-secret-name", from("METALLB_ML_SECRET_NAME"))
            .usage("name of the memberlist Secret to create"),
        text("deployment", from("METALLB_DEPLOYMENT"))
            .usage("name of the controller's Deployment, which owns the memberlist Secret"),
        switch("controller-only").usage(
            "like the setting controller-only; the chart sets this if speaker.enabled is false",
        ),
        text("webhook-mode", "disabled").usage("enabled or disabled, without effect"),
    ];
    flag_set(program, env, own)
}

pub fn speaker_flags(program: &str, env: Environment<'_>) -> FlagSet {
    let from = |variable| env(variable).unwrap_or_default();
    let own = [
        text("host", from("METALLB_HOST")).usage("HTTP address (default: all addresses)"),
        text("node-name", from("METALLB_NODE_NAME"))
            .usage("name of this Kubernetes node (required)"),
        text("ml-bindaddr", from("METALLB_ML_BIND_ADDR"))
            .usage("bind address for memberlist, which is disabled unless this and -ml-labels are set"),
        text("ml-bindport", from("METALLB_ML_BIND_PORT"))
            .usage("bind port for memberlist (default: 7946)"),
        text("ml-labels", from("METALLB_ML_LABELS")).usage("label selector of the speaker pods"),
        // The environment variable is not used as the default here, because -h would print the key.
        text("ml-secret-key", "")
            .usage("encryption key for memberlist (default: METALLB_ML_SECRET_KEY)"),
        text("ml-secret-key-path", from("METALLB_ML_SECRET_KEY_PATH"))
            .usage("`folder` of the memberlist Secret, instead of its key"),
        text("frrk8s-namespace", from("FRRK8S_NAMESPACE"))
            .usage("namespace of frr-k8s, whose BGP sessions end (default: -namespace)"),
        flag("gratuitous-arp-interval", Value::Int(0))
            .usage("`seconds` between repeated gratuitous ARP and NDP packets, unless layer2.refresh-interval is set; 0: none"),
        switch("ignore-exclude-lb")
            .usage("also announce from nodes with the label node.kubernetes.io/exclude-from-external-load-balancers"),
    ];
    flag_set(program, env, own)
}

pub(super) fn port(flags: &Parsed, name: &str) -> anyhow::Result<u16> {
    let port = flags.int(name);
    let invalid = || format!("invalid -{name} {port}: must be between 0 and 65535");
    u16::try_from(port).ok().with_context(invalid)
}

/// `namespace_file` reads the namespace from the pod's service account.
fn common_options(
    flags: &Parsed,
    namespace_file: &dyn Fn() -> Option<String>,
) -> anyhow::Result<Common> {
    let ignored = IGNORED.iter().filter(|(name, _)| flags.is_given(name));
    let namespace = optional(flags, "namespace")
        .or_else(|| namespace_file().map(|text| text.trim().to_owned()))
        .filter(|namespace| !namespace.is_empty());
    Ok(Common {
        port: port(flags, "port")?,
        health_port: port(flags, "health-probe-port")?,
        https_port: port(flags, "https-port")?,
        config_map: flags.text("config").to_owned(),
        has_config_flag: flags.is_given("config"),
        namespace: namespace.context("no namespace: set -namespace or METALLB_NAMESPACE")?,
        kubeconfig: optional(flags, "kubeconfig").map(PathBuf::from),
        log_level: log_level(flags)?,
        pod_name: optional(flags, "pod-name"),
        disable_endpoint_slices: flags.bool("disable-epslices"),
        classes: Classes {
            class: optional(flags, "lb-class"),
            includes_services_without_class: flags.bool("watch-services-without-class"),
        },
        ignored: { ignored.map(|(name, _)| format!("-{name}")) }
            .chain(flags.rest.iter().map(|argument| without_value(argument)))
            .collect(),
    })
}

/// Removes the value from an argument, because the value could be the memberlist key.
fn without_value(argument: &str) -> String {
    match argument.strip_prefix('-') {
        Some(flag) => format!("-{}", flag.split('=').next().unwrap_or_default()),
        None => "(value)".to_owned(),
    }
}

pub fn controller_options(
    flags: &Parsed,
    namespace_file: &dyn Fn() -> Option<String>,
) -> anyhow::Result<Controller> {
    // With `onlywebhook`, another controller assigns the addresses.
    let mode = flags.text("webhook-mode");
    anyhow::ensure!(
        matches!(mode, "enabled" | "disabled"),
        "invalid -webhook-mode {mode:?}: must be enabled or disabled (FerroLB has no webhooks)"
    );
    Ok(Controller {
        common: common_options(flags, namespace_file)?,
        memberlist_secret: optional(flags, "ml-secret-name"),
        deployment: optional(flags, "deployment"),
        is_controller_only: flags.bool("controller-only"),
    })
}

pub fn speaker_options(
    flags: &Parsed,
    env: Environment<'_>,
    namespace_file: &dyn Fn() -> Option<String>,
) -> anyhow::Result<Speaker> {
    let common = common_options(flags, namespace_file)?;
    let node_name = optional(flags, "node-name")
        .context("no node name: set -node-name or METALLB_NODE_NAME")?;
    let bgp_type = match env("METALLB_BGP_TYPE").unwrap_or_default().as_str() {
        "" => BgpType::default(),
        text => text.parse().map_err(|_| {
            anyhow!("invalid METALLB_BGP_TYPE {text:?}: must be native, frr or frr-k8s")
        })?,
    };
    let bind_port = match flags.text("ml-bindport") {
        "" => MEMBERLIST_PORT,
        text => match text.parse() {
            Ok(port @ 1..) => port,
            _ => bail!("invalid -ml-bindport {text:?}: must be between 1 and 65535"),
        },
    };
    let speaker_labels = optional(flags, "ml-labels");
    let secret_key = if flags.is_given("ml-secret-key") {
        flags.text("ml-secret-key").to_owned()
    } else if let Some(folder) = optional(flags, "ml-secret-key-path") {
        let path = format!("{folder}/{}", names::ML_SECRET_FIELD);
        let key = std::fs::read_to_string(&path);
        key.with_context(|| format!("cannot read the memberlist key from {path}"))?
    } else {
        env("METALLB_ML_SECRET_KEY").unwrap_or_default()
    };
    let memberlist = optional(flags, "ml-bindaddr")
        .filter(|_| speaker_labels.is_some())
        .map(|bind_address| Memberlist {
            bind_address,
            bind_port,
            secret_key: secret_key.into(),
        });
    Ok(Speaker {
        common,
        host: flags.text("host").to_owned(),
        node_name,
        memberlist,
        speaker_labels,
        bgp_type,
        frr_namespace: optional(flags, "frrk8s-namespace"),
        ignore_exclude_label: flags.bool("ignore-exclude-lb"),
        refresh_interval: refresh_interval(flags)?,
    })
}

fn refresh_interval(flags: &Parsed) -> anyhow::Result<Option<Duration>> {
    match flags.int("gratuitous-arp-interval") {
        0 => Ok(None),
        seconds @ 1..=MAX_GRATUITOUS_ARP_SECONDS => {
            Ok(Some(Duration::from_secs(seconds.unsigned_abs())))
        }
        seconds => bail!(
            "invalid -gratuitous-arp-interval {seconds}: must be between 0 and {MAX_GRATUITOUS_ARP_SECONDS} seconds"
        ),
    }
}

fn optional(flags: &Parsed, name: &str) -> Option<String> {
    Some(flags.text(name).to_owned()).filter(|text| !text.is_empty())
}

fn log_level(flags: &Parsed) -> anyhow::Result<LevelFilter> {
    logging::parse_level(flags.text("log-level"))
        .map_err(|error| anyhow!("invalid -log-level: {error}"))
}

pub(super) fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn namespace_file() -> Option<String> {
    std::fs::read_to_string(names::SERVICE_ACCOUNT_NAMESPACE_FILE).ok()
}

pub fn run_controller(program: &str, arguments: &[String]) -> ExitCode {
    let flags = parse_flags(&controller_flags(program, &environment), arguments);
    // An invalid level must not suppress the error about it.
    let log_level = log_level(&flags).unwrap_or(LevelFilter::TRACE);
    run::program(Log::on_stdout(), logging::filter(log_level), async |stop| {
        run::controller::main(controller_options(&flags, &namespace_file)?, stop).await
    })
}

pub fn run_speaker(program: &str, arguments: &[String]) -> ExitCode {
    let flags = parse_flags(&speaker_flags(program, &environment), arguments);
    let log_level = log_level(&flags).unwrap_or(LevelFilter::TRACE);
    run::program(Log::on_stdout(), logging::filter(log_level), async |stop| {
        let options = speaker_options(&flags, &environment, &namespace_file)?;
        run::speaker::main(options, stop).await
    })
}

#[cfg(test)]
mod tests;
