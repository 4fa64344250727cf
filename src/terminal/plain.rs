//! Escapes text so that it cannot control a terminal. Names in files and in the cluster may have been chosen by someone other than the
//! reader.

use std::fmt;
use std::io::{self, Write};

use serde_json::Value;

/// Control characters, and those that change the direction of the text after them.
fn is_escaped(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text with such characters as escape sequences, also line breaks.
pub(crate) fn escape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        if is_escaped(c) {
            plain.extend(c.escape_default());
        } else {
            plain.push(c);
        }
    }
    plain
}

/// Writes JSON, which keeps such characters as escape sequences.
pub(crate) fn write_json(out: &mut dyn Write, value: &Value) -> io::Result<()> {
    let mut text = String::new();
    for c in format!("{value:#}\n").chars() {
        if c != '\n' && is_escaped(c) {
            text += &format!("\\u{:04x}", u32::from(c));
        } else {
            text.push(c);
        }
    }
    out.write_all(text.as_bytes())
}

/// Escapes what `write!` and `writeln!` write, except for a line break at the end. Files go through `write_all`, unchanged.
pub(crate) struct Plain<'w>(pub(crate) &'w mut dyn Write);

impl Write for Plain<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }

    fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> io::Result<()> {
        let text = text.to_string();
        let plain = match text.strip_suffix('\n') {
            Some(line) => escape(line) + "\n",
            None => escape(&text),
        };
        self.0.write_all(plain.as_bytes())
    }
}
