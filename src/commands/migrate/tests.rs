use std::fs::{self, OpenOptions, Permissions};
use std::io::Read as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;

use clap::Parser;
use ferrolb_compat::yaml::Document;
use serde_json::Value;

use super::{FAILURE, MigrateCommand, SUCCESS, run};
use crate::commands::shared::files::to_value;

#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: MigrateCommand,
}

/// Runs a command without a process: exit status, standard output, standard error.
pub(in crate::commands) fn migrate(args: &[&str], stdin: &str) -> (u8, String, String) {
    let command = Cli::try_parse_from(["migrate"].iter().chain(args))
        .unwrap()
        .command;
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let status = run(&command, &mut stdin.as_bytes(), &mut out, &mut err);
    (
        status,
        String::from_utf8(out).unwrap(),
        String::from_utf8(err).unwrap(),
    )
}

const CONFIG_MAP: &str = "
kind: ConfigMap
metadata: {name: config, namespace: lb}
data:
  config: |
    peers:
    - {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, password: hunter2}
    address-pools:
    - {name: My_Pool, protocol: layer2, addresses: [192.0.2.10-192.0.2.20]}
";

#[test]
fn converts_verifies_and_reverses_files() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (config_map, resources, reversed) = (
        file("config.yaml"),
        file("resources.yaml"),
        file("reversed.yaml"),
    );
    fs::write(&config_map, CONFIG_MAP).unwrap();
    let (status, out, err) = migrate(&["convert", &config_map, "-o", &resources], "");
    assert_eq!((status, out.as_str()), (SUCCESS, ""), "{err}");
    assert!(
        err.contains("[pool-renamed]") && !err.contains("hunter2"),
        "{err}"
    );
    let text = fs::read_to_string(&resources).unwrap();
    assert!(
        text.contains("namespace: lb\n") && text.contains("password: hunter2\n"),
        "{text}"
    );
    let mode = fs::metadata(&resources).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let (status, out, err) = migrate(&["verify", &config_map, "--resources", &resources], "");
    assert_eq!(status, SUCCESS, "{err}");
    assert!(out.starts_with("equivalent"), "{out}");
    // The operator's own object can be in the same file.
    let operator = "---\napiVersion: metallb.io/v1beta1\nkind: MetalLB\nmetadata: {name: metallb, namespace: lb}\n";
    fs::write(&resources, format!("{text}{operator}")).unwrap();
    let (status, _, err) = migrate(&["reverse", &resources, "-o", &reversed], "");
    assert_eq!(status, SUCCESS, "{err}");
    let (status, _, err) = migrate(&["verify", &reversed, "--resources", &resources], "");
    assert_eq!(status, SUCCESS, "{err}");
    fs::write(&resources, text.replace("hunter2", "hunter3")).unwrap();
    let (status, _, err) = migrate(&["verify", &config_map, "--resources", &resources], "");
    assert_eq!(status, FAILURE);
    assert!(err.contains("password") && !err.contains("hunter"), "{err}");
}

#[test]
fn refusal_keeps_the_previous_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("resources.yaml");
    fs::write(&file, "previous").unwrap();
    let invalid = CONFIG_MAP.replace("layer2", "l2");
    let (status, _, err) = migrate(&["convert", "-", "-o", file.to_str().unwrap()], &invalid);
    assert_eq!(status, FAILURE);
    assert!(
        err.contains("line 9") && err.contains("unknown protocol"),
        "{err}"
    );
    assert_eq!(fs::read_to_string(&file).unwrap(), "previous");
}

#[test]
fn writes_through_fifos_and_symbolic_links() {
    let directory = tempfile::tempdir().unwrap();
    let [fifo, file, link, new, dangling] =
        ["fifo", "file", "link", "new", "dangling"].map(|name| directory.path().join(name));
    let convert = |output: &Path| {
        let (status, _, err) = migrate(
            &["convert", "-", "-o", output.to_str().unwrap()],
            CONFIG_MAP,
        );
        assert_eq!(status, SUCCESS, "{err}");
    };
    assert!(
        Command::new("mkfifo")
            .arg(&fifo)
            .status()
            .unwrap()
            .success()
    );
    // Otherwise the writer would wait for a reader. This also keeps the text in the FIFO.
    let mut options = OpenOptions::new();
    let mut reader = options.read(true).write(true).open(&fifo).unwrap();
    convert(&fifo);
    assert!(fs::metadata(&fifo).unwrap().file_type().is_fifo());
    let mut start = [0; 4];
    reader.read_exact(&mut start).unwrap();
    assert_eq!(&start, b"---\n");

    fs::write(&file, "previous").unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    symlink(&file, &link).unwrap();
    symlink(&new, &dangling).unwrap();
    for (link, file) in [(&link, &file), (&dangling, &new)] {
        convert(link);
        assert!(link.is_symlink());
        assert!(fs::read(file).unwrap().starts_with(b"---\n"));
        assert_eq!(fs::metadata(file).unwrap().mode() & 0o777, 0o600);
    }
}

#[test]
fn warns_of_services_from_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("services.yaml");
    let service = "
kind: List
items:
- metadata: {namespace: shop, name: web, annotations: {metallb.universe.tf/address-pool: My_Pool}}
  spec: {type: LoadBalancer}
";
    fs::write(&file, service).unwrap();
    let (status, _, err) = migrate(
        &["convert", "-", "--services", file.to_str().unwrap()],
        CONFIG_MAP,
    );
    assert_eq!(status, SUCCESS, "{err}");
    assert!(
        err.contains("shop/web") && err.contains("[service-pool]"),
        "{err}"
    );
    fs::write(&file, format!("{service}  x: [")).unwrap();
    let (status, out, err) = migrate(
        &["convert", "-", "--services", file.to_str().unwrap()],
        CONFIG_MAP,
    );
    assert_eq!((status, &*out), (FAILURE, ""), "{err}");
}

#[test]
fn converts_address_pools() {
    for version in ["v1beta1", "v1alpha1"] {
        let pools = format!(
            "\
apiVersion: metallb.io/{version}
kind: AddressPool
metadata: {{name: lan, namespace: lb}}
spec: {{protocol: layer2, addresses: [192.0.2.20-192.0.2.29]}}
---
apiVersion: metallb.io/{version}
kind: AddressPool
metadata: {{name: routed, namespace: lb}}
spec: {{protocol: bgp, addresses: [198.51.100.0/24], bgpAdvertisements: [{{localPref: 7}}]}}
"
        );
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("pools.yaml"), &pools).unwrap();
        for input in ["-", folder.path().to_str().unwrap()] {
            let (status, out, err) = migrate(&["convert", input], &pools);
            assert_eq!(status, SUCCESS, "{err}");
            assert!(err.contains("[address-pools]"), "{err}");
            assert_eq!(out.matches("kind: IPAddressPool").count(), 2, "{out}");
            for part in ["kind: L2Advertisement", "localPref: 7", "namespace: lb"] {
                assert!(out.contains(part), "{part} in {out}");
            }
            let (status, _, err) = migrate(&["convert", "-"], &out);
            assert!(status == FAILURE && err.contains("[no-config]"), "{err}");
        }
        // The operator has generated its ConfigMap from the AddressPools.
        let (_, out, err) = migrate(&["convert", "-"], &format!("{pools}---{CONFIG_MAP}"));
        assert!(out.contains("name: my-pool"), "{err}");
    }
}

/// An AddressPool of each protocol, beside resources that the ConfigMap cannot express.
const MIXED: &str = "\
apiVersion: metallb.io/v1beta1
kind: AddressPool
metadata: {name: old, namespace: lb, labels: {zone: a}}
spec: {protocol: layer2, addresses: [192.0.2.20-192.0.2.29]}
---
apiVersion: metallb.io/v1beta1
kind: AddressPool
metadata: {name: routed, namespace: lb}
spec: {protocol: bgp, addresses: [203.0.113.0/28], bgpAdvertisements: [{communities: [backup]}]}
---
apiVersion: v1
kind: Secret
metadata: {name: router, namespace: lb}
type: kubernetes.io/basic-auth
stringData: {password: hunter2}
---
";

const NEWER: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: storage, namespace: lb}
spec: {addresses: [198.51.100.16/28], serviceAllocation: {namespaces: [storage]}}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: l2advertisement1, namespace: lb, annotations: {owner: storage}}
spec: {ipAddressPools: [storage], ipAddressPoolSelectors: [{matchLabels: {zone: a}}], interfaces: [eth1]}
---
apiVersion: metallb.io/v1beta1
kind: Community
metadata: {name: ours, namespace: lb}
spec: {communities: [{name: backup, value: '64512:7'}]}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: router, namespace: lb}
spec: {myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.1, vrf: red, passwordSecret: {name: router}}
";

fn objects(text: &str) -> Vec<Value> {
    let documents = Document::parse_all(text).unwrap();
    documents
        .iter()
        .filter_map(Document::root)
        .map(to_value)
        .collect()
}

#[test]
fn converts_address_pools_and_leaves_newer_resources() {
    // As `kubectl get -o yaml` prints it.
    let exported = NEWER.replace(
        "{name: storage,",
        "{name: storage, resourceVersion: '7', uid: u,",
    );
    let (status, out, err) = migrate(&["convert", "-"], &format!("{MIXED}{exported}"));
    assert_eq!(status, SUCCESS, "{err}");
    assert!(!out.contains("hunter2"), "{out}");
    let result = objects(&out);
    let (converted, copied) = result.split_at(4);
    assert_eq!(copied, objects(NEWER));
    let names = converted
        .iter()
        .map(|object| object["metadata"]["name"].as_str().unwrap());
    assert_eq!(
        Vec::from_iter(names),
        ["old", "routed", "bgpadvertisement1", "l2advertisement1-2"]
    );
    assert_eq!(converted[0]["metadata"]["labels"]["zone"], "a");
    assert_eq!(converted[2]["spec"]["communities"][0], "backup");

    let file = tempfile::NamedTempFile::new().unwrap();
    let secret = MIXED.split("---\n").nth(2).unwrap();
    let verify = |resources: &str| {
        fs::write(&file, format!("{secret}{resources}")).unwrap();
        let path = file.path().to_str().unwrap();
        migrate(
            &["verify", "-", "--resources", path],
            &format!("{MIXED}{NEWER}"),
        )
    };
    let (status, _, err) = verify(&out);
    assert_eq!(status, SUCCESS, "{err}");
    let (status, _, err) = verify(&out.replace("eth1", "eth2"));
    assert!(status == FAILURE && err.contains("interfaces"), "{err}");
}

#[test]
fn verify_finds_a_peer_that_has_moved_into_a_vrf() {
    let (_, resources, _) = migrate(&["convert", "-"], CONFIG_MAP);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, resources.replace("  myASN:", "  vrf: red\n  myASN:")).unwrap();
    let path = file.path().to_str().unwrap();
    let (status, _, err) = migrate(&["verify", "-", "--resources", path], CONFIG_MAP);
    assert!(status == FAILURE && err.contains("vrf"), "{err}");
}

#[test]
fn warns_about_the_chart_of_metallb_only_with_a_target() {
    for (flags, is_warned) in [(&[][..], false), (&["--target", "0.16"], true)] {
        let (status, _, err) = migrate(&[&["convert", "-"], flags].concat(), CONFIG_MAP);
        assert_eq!((status, err.contains("[bgp-mode]")), (SUCCESS, is_warned));
    }
}

/// Verifies a text on standard input against a file with these resources.
fn verify_texts(input: &str, resources: &str) -> (u8, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, resources).unwrap();
    let path = file.path().to_str().unwrap();
    let (status, _, err) = migrate(&["verify", "-", "--resources", path], input);
    (status, err)
}

#[test]
fn verify_checks_the_services_in_its_files() {
    let (_, resources, _) = migrate(&["convert", "-"], CONFIG_MAP);
    let (status, err) = verify_texts(CONFIG_MAP, &resources);
    assert!(
        status == SUCCESS && err.contains("[services-not-checked]"),
        "{err}"
    );
    let service = "---
apiVersion: v1
kind: Service
metadata: {name: web, annotations: {metallb.universe.tf/address-pool: My_Pool}}
spec: {type: LoadBalancer}
";
    let (status, err) = verify_texts(&format!("{CONFIG_MAP}{service}"), &resources);
    assert!(status == FAILURE && err.contains("default/web"), "{err}");
    // Only the cluster knows the IP.
    assert!(
        !err.contains("192.0.2.10") && !err.contains("[services-not-checked]"),
        "{err}"
    );
}

#[test]
fn advertisements_of_one_route_are_merged_as_by_the_speaker() {
    let config = "address-pools:
- {name: internal, protocol: bgp, addresses: [10.5.0.0/24], bgp-advertisements: [{communities: ['65535:65281']}]}
- {name: public, protocol: bgp, addresses: [198.51.100.0/24]}
";
    let (_, resources, _) = migrate(&["convert", "-"], config);
    assert_eq!(verify_texts(config, &resources).0, SUCCESS);
    let for_all_pools = resources.replace("  ipAddressPools:\n  - internal\n", "");
    let (status, err) = verify_texts(config, &for_all_pools);
    assert!(status == FAILURE && err.contains("pool public"), "{err}");

    let (_, reversed, err) = migrate(&["reverse", "-"], &for_all_pools);
    assert_eq!(reversed.matches("65535:65281").count(), 2, "{err}");
    assert_eq!(verify_texts(&reversed, &for_all_pools).0, SUCCESS);
}
