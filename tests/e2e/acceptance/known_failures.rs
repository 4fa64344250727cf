//! The cases that fail on a stack because of a known fault. The change that fixes a fault removes its entry.

#![expect(clippy::print_stdout, reason = "`tests/run` lists these lines")]

use crate::stack;

struct KnownFailure {
    case: &'static str,
    stacks: &'static [&'static str],
    /// Whether the case sometimes passes. Otherwise a pass fails the test, so that the entry does not outlive the fault.
    is_race: bool,
    fault: &'static str,
}

const KNOWN_FAILURES: &[KnownFailure] = &[];

/// Panics if a case has failed without a known reason, or has passed although its known fault does not depend on a race.
#[track_caller]
pub(super) fn judge(case: &str, verdict: Result<(), String>) {
    let stack = stack::setting("STACK");
    let known = KNOWN_FAILURES
        .iter()
        .find(|known| known.case == case && known.stacks.contains(&stack.as_str()));
    match (verdict, known) {
        (Err(error), None) => panic!("{stack}: {case}: {error}"),
        (Err(error), Some(known)) => {
            println!(
                "{error}\nexpected failure: {stack}: {case}: {}",
                known.fault
            );
        }
        (Ok(()), Some(known)) if !known.is_race => {
            panic!("{stack}: {case}: passes now, so remove it from KNOWN_FAILURES");
        }
        (Ok(()), _) => println!("passed: {stack}: {case}"),
    }
}
