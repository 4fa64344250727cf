//! Colours the words `error`, `warning` and `note` in the commands' messages.
//!
//! [`Colored`] lies below [`Plain`](super::plain::Plain), which escapes control characters and passes on one whole line per write.

use std::io::{self, Write};
use std::sync::LazyLock;

use anstream::stream::RawStream;
use anstream::{AutoStream, ColorChoice};
use clap::builder::styling::AnsiColor;
use regex::bytes::Regex;

use super::output::{ErrorOutput, Output};

pub(crate) struct Colored<W> {
    inner: W,
    is_enabled: bool,
}

pub(crate) fn stdout() -> Colored<Output> {
    Colored {
        inner: Output,
        is_enabled: supports_color(&io::stdout()),
    }
}

pub(crate) fn stderr() -> Colored<ErrorOutput> {
    Colored {
        inner: ErrorOutput,
        is_enabled: supports_color(&io::stderr()),
    }
}

/// Decides as clap does for the help: by the kind of stream, `TERM`, `NO_COLOR` and `CLICOLOR_FORCE`.
pub(crate) fn supports_color(stream: &impl RawStream) -> bool {
    AutoStream::choice(stream) != ColorChoice::Never
}

impl<W: Write> Write for Colored<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        /// Matches `error: `, `error[CODE] ` and `FILE:LINE:COLUMN: error: `.
        static SEVERITY: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"^(?:\S.*?: )??((?:error|warning|note)(?:\[[a-z0-9-]+\]|:)) ")
                .expect("the expression is valid")
        });
        let severity = self.is_enabled.then(|| SEVERITY.captures(line)?.get(1));
        let Some(severity) = severity.flatten() else {
            return self.inner.write(line);
        };
        let word = String::from_utf8_lossy(severity.as_bytes());
        let color = match word.split([':', '[']).next() {
            Some("error") => AnsiColor::Red,
            Some("warning") => AnsiColor::Yellow,
            _ => AnsiColor::Cyan,
        };
        let style = color.on_default().bold();
        self.inner.write_all(&line[..severity.start()])?;
        write!(self.inner, "{style}{word}{style:#}")?;
        self.inner.write_all(&line[severity.end()..])?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
