//! Shows on standard error what a command is waiting for.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Instant;

use super::plain::escape;

const ERASE_LINE: &str = "\r\x1b[K";

/// A line that wraps cannot be erased, so the terminal's autowrap mode is off while the line is written.
const AUTOWRAP_OFF: &str = "\x1b[?7l";
const AUTOWRAP_ON: &str = "\x1b[?7h";

/// On a terminal, one line that is updated in place and erased at the end. In a log, one line for each change.
pub(crate) struct Progress {
    started: Instant,
    is_terminal: bool,
    shown: String,
}

impl Progress {
    pub(crate) fn start() -> Self {
        Self {
            started: Instant::now(),
            is_terminal: io::stderr().is_terminal()
                && std::env::var_os("TERM").is_some_and(|name| name != "dumb"),
            shown: String::new(),
        }
    }

    /// A closed standard error does not stop the command.
    pub(crate) fn show(&mut self, text: String) {
        let seconds = self.started.elapsed().as_secs();
        let line = format!("waiting ({seconds}s): {}", escape(&text));
        if self.is_terminal {
            let _ = write!(
                io::stderr(),
                "{ERASE_LINE}{AUTOWRAP_OFF}{line}{AUTOWRAP_ON}"
            );
        } else if text != self.shown {
            let _ = writeln!(io::stderr(), "{line}");
        }
        self.shown = text;
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal && !self.shown.is_empty() {
            let _ = write!(io::stderr(), "{ERASE_LINE}");
        }
    }
}
