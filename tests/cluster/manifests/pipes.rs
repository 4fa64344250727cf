//! Follows the pipe that `ferrolb migrate` advises for a folder whose pool has a variable, with the real kubectl and envsubst.

use std::fs;

use crate::manual::paste;

const POOL: &str = "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec:
  addresses:
  - ${RANGE}";

const ADVERTISEMENT: &str = "apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}";

const CONFIG: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]";

/// The shell and awk both give this name a meaning.
const FOLDER: &str = "site=Bob's lb";

#[test]
#[ignore = "needs kubectl and envsubst: tests/run cluster api_server"]
fn advised_pipe_has_all_objects_of_the_named_folder() {
    let other_pool = POOL.replace("${RANGE}", "198.51.100.0/28");
    let plain = [
        ("pool.yaml", POOL),
        ("layer2.yml", ADVERTISEMENT),
        (".old/pool.yaml", &other_pool),
    ];
    let nested = [("pools/lan.yaml", POOL), ("layer2/lan.yaml", ADVERTISEMENT)];
    let with_base = [
        ("kustomization.yaml", "resources: [../base, pool.yaml]"),
        ("pool.yaml", POOL),
        ("../base/kustomization.yaml", "resources: [layer2.yaml]"),
        ("../base/layer2.yaml", ADVERTISEMENT),
    ];
    for (files, named, program) in [
        (&plain[..], "", "find "),
        (&nested, "/", "find "),
        (&with_base, "", "kubectl kustomize "),
        (&with_base, "/kustomization.yaml", "kubectl kustomize "),
    ] {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::write(root.join("config.yaml"), CONFIG).unwrap();
        for (name, text) in files {
            let path = root.join(FOLDER).join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        for (command, result) in [
            ("verify config.yaml --resources", "\nequivalent"),
            ("reverse", "protocol: layer2"),
        ] {
            let command = format!("ferrolb migrate {command} \"{FOLDER}{named}\"");
            let advice = paste(root, &command).unwrap_err();
            let pipe = advice.split('`').find(|part| part.contains("envsubst"));
            let pipe = pipe.expect(&advice);
            assert!(pipe.starts_with(program), "{pipe}");
            let output = paste(root, &format!("export RANGE=192.0.2.0/28\n{pipe}")).unwrap();
            assert!(output.contains(result), "{output}");
            assert!(!output.contains("no-advertisement"), "{output}");
        }
    }
}
