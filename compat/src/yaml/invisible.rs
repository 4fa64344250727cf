//! Finds characters that look like a space or like nothing, but are ordinary text in YAML. They come from web pages and word processors.

use super::{Diagnostic, Document, NodeValue, Position, Style};

/// Whether a character has no width, so that removing it does not change how the text looks.
fn is_zero_width(c: char) -> bool {
    matches!(
        c,
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}'
    )
}

fn is_invisible(c: char) -> bool {
    is_zero_width(c) || !c.is_ascii() && c.is_whitespace()
}

/// The text as its author sees it, if that differs from the text.
pub(super) fn as_seen(text: &str) -> Option<String> {
    text.contains(is_invisible).then(|| {
        text.chars()
            .filter(|c| !is_zero_width(*c))
            .map(|c| if is_invisible(c) { ' ' } else { c })
            .collect()
    })
}

/// The error for the first invisible character of a line that is where YAML expects syntax: in the indentation, after a dash, in a key,
/// before a value or at the end of the line. Inside a value or a comment, such a character is only text.
pub fn in_line(content: &str, line: usize) -> Option<Diagnostic> {
    let is_blank = |c: char| c == ' ' || is_invisible(c);
    let code = content.split('#').next().unwrap_or_default();
    let item = code.trim_start_matches(|c| c == '-' || is_blank(c));
    let value = match item.split_once(':') {
        Some((key, value)) if !key.contains(['"', '\'']) => value.trim_start_matches(is_blank),
        _ => item,
    };
    let value_start = code.len() - value.len();
    let value_end = code.trim_end_matches(is_blank).len();
    let ((_, c), column) = code
        .char_indices()
        .zip(1..)
        .find(|((offset, c), _)| is_invisible(*c) && !(value_start..value_end).contains(offset))?;
    let name = match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        '\u{ad}' => "a soft hyphen",
        '\u{200b}' => "a zero-width space",
        '\u{3000}' => "an ideographic space",
        '\u{feff}' => "a byte order mark",
        _ if is_zero_width(c) => "an invisible character",
        _ => "a typographic space",
    };
    let help = if is_zero_width(c) {
        "remove it"
    } else {
        "replace it with an ordinary space"
    };
    let message = format!("found {name} (U+{:04X})", u32::from(c));
    Some(Diagnostic::new(Diagnostic::SYNTAX, "", Position { line, column }, message).help(help))
}

/// The error for the first key that starts or ends with an invisible character. A line that is indented with such characters is valid YAML,
/// but its key belongs to another mapping than it seems to.
pub fn in_keys(document: &Document) -> Option<Diagnostic> {
    let pairs = document.nodes.iter().flat_map(|node| match &node.content {
        NodeValue::Mapping(pairs) => pairs.as_slice(),
        _ => &[],
    });
    pairs
        .filter_map(|(key, _)| {
            let key = document.node(*key)?;
            let NodeValue::Scalar(text, Style::Plain) = &key.content else {
                return None;
            };
            let mut error = in_line(text, key.position.line)?;
            error.position.column += key.position.column.saturating_sub(1);
            Some(error)
        })
        .min_by_key(|error| error.position.line)
}
