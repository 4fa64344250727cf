//! The examples at the end of each command's help.

use clap::Command;

use super::HELP_STYLES;

const EXAMPLES: &[&str] = &[
    "ferrolb standalone manifests/examples/standalone",
    "ferrolb standalone ./manifests --interface eth0",
    "ferrolb check pools.yaml services/",
    "ferrolb check --strict -o json .",
    "kubectl kustomize . | ferrolb check -",
    "kubectl apply --dry-run=server -o yaml -f web.yaml | ferrolb plan -",
    "helm template -n shop web ./chart | ferrolb plan -n shop -",
    "ferrolb plan config.yaml",
    "ferrolb plan --delete pool.yaml",
    "kubectl apply --dry-run=server -o yaml -k . | ferrolb plan -",
    "ferrolb migrate convert -o resources.yaml",
    "ferrolb migrate convert -n metallb values.yaml",
    "ferrolb migrate verify",
    "ferrolb migrate verify config.yaml --resources resources.yaml",
    "ferrolb migrate verify --strict --target 0.16",
    "ferrolb migrate reverse -o configmap.yaml",
    "ferrolb status -o wide",
    "ferrolb status --wait=2m",
    "ferrolb status --wait --ignore-applications",
    "ferrolb explain shop/web",
    "ferrolb explain 192.0.2.10",
    "ferrolb explain -n shop svc/web",
    "ferrolb preflight --context production",
    "ferrolb drain node-1 --wait=10m",
    "ferrolb drain node/node-1 --undo",
    "ferrolb rebalance --dry-run",
    "ferrolb vip 192.0.2.10 --output vip",
    "ferrolb vip run --address 192.0.2.10",
    "ferrolb version",
    "ferrolb controller -namespace metallb-system -kubeconfig ~/.kube/config",
    "ferrolb speaker -namespace metallb-system -node-name node-1",
    "ferrolb completion fish >~/.config/fish/completions/ferrolb.fish",
    "echo 'source <(ferrolb completion bash)' >>~/.bashrc",
    "echo 'source <(ferrolb completion zsh)' >>~/.zshrc    # after compinit",
];

/// Adds the examples to all commands below `parent`, whose own name on the command line is `path`.
pub(super) fn add(parent: Command, path: &str) -> Command {
    parent.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        let examples: Vec<&str> = EXAMPLES
            .iter()
            .copied()
            .filter(|example| example.contains(&path))
            .collect();
        let style = HELP_STYLES.get_header();
        let help = format!("{style}Examples:{style:#}\n  {}", examples.join("\n  "));
        add(command.after_help(help), &path)
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::cli::command;

    #[test]
    fn each_command_has_an_example() {
        let root = command();
        let nested = root.get_subcommands().flat_map(Command::get_subcommands);
        for command in root.get_subcommands().chain(nested) {
            let help = command.get_after_help().unwrap().to_string();
            assert!(help.contains("ferrolb "), "{command}");
        }
    }

    #[test]
    fn examples_are_valid() {
        for example in EXAMPLES {
            let start = example.find("ferrolb ").unwrap();
            let words: Vec<&str> = example[start..]
                .split([')', '>'])
                .next()
                .unwrap()
                .split_whitespace()
                .collect();
            // These take Go's flags, which clap does not parse.
            if !["controller", "speaker"].contains(&words[1]) {
                command().try_get_matches_from(words).unwrap();
            }
        }
    }
}
