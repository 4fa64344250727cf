//! Accepts `-n`, `--context` and `--kubeconfig` before a command, as kubectl does.
//!
//! They are not global options of clap, because `check` and other commands that read no cluster would then accept and ignore them.

const OPTIONS: [&str; 4] = ["-n", "--namespace", "--context", "--kubeconfig"];

/// MetalLB's flags that look like `-nNAME`. Their value can be the name of a command, as for a node called `vip`.
const GO_FLAGS: [&str; 2] = ["-namespace", "-node-name"];

/// Moves the options that stand before the name of a command, or between `migrate` and its command, behind those names.
pub(super) fn move_behind_command(args: &[String]) -> Vec<String> {
    let (mut names, mut options) = (Vec::new(), Vec::new());
    let mut rest = args;
    while names.is_empty() || names == ["migrate"] {
        rest = match rest {
            [option, value, rest @ ..] if OPTIONS.contains(&option.as_str()) => {
                options.extend([option.clone(), value.clone()]);
                rest
            }
            [option, rest @ ..] if has_attached_value(option) => {
                options.push(option.clone());
                rest
            }
            [name, rest @ ..] if !name.starts_with('-') => {
                names.push(name.clone());
                rest
            }
            _ => return args.to_vec(),
        };
    }
    [&names, &options, rest].concat()
}

/// Whether an argument is like `--context=NAME` or `-nNAME`.
fn has_attached_value(argument: &str) -> bool {
    match argument.split_once('=') {
        Some((option, _)) => OPTIONS.contains(&option),
        None if GO_FLAGS.contains(&argument) => false,
        None => argument
            .strip_prefix("-n")
            .is_some_and(|value| !value.is_empty()),
    }
}
