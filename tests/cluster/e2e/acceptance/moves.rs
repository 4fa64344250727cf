//! What the operator is told about an IP that has moved. Other acceptance tests call this after their moves.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

use crate::lab::FERROLB;
use crate::{LATER, lab, wait_for};

/// Waits until `kubectl describe` and `ferrolb explain` show a move of an echo Service. `direction` is like `from node-1` or `to node-2`.
pub(super) fn wait_until_reported(ip: &str, direction: &str, cause: &str) {
    let service = format!("echo-{}", ip.replace('.', "-"));
    let event = wait_for("an Event names the node and the cause", LATER, || {
        let description = lab::try_run("kubectl", &["describe", "service", &service]).ok()?;
        description
            .lines()
            .find(|line| line.contains(direction) && line.contains(cause))
            .map(str::to_owned)
    });
    let arrow = match direction.split_once(' ').unwrap() {
        ("from", node) => format!("{node} ->"),
        (_, node) => format!("-> {node}"),
    };
    let explanation = wait_for("explain names the node and the cause", LATER, || {
        // During an outage, the command exits with 1.
        let (Ok(text) | Err(text)) = lab::try_run(FERROLB, &["explain", &service]);
        let shows_move = |line: &str| line.contains(&arrow) && line.ends_with(cause);
        text.lines().any(shows_move).then_some(text)
    });
    println!("{event}\n{explanation}");
}
