//! Recognises the comments of other languages, which tutorials put beside their examples. YAML reads them as a part of the value.
//!
//! Such text can be valid, so callers look for it only where there is an error.

use super::Diagnostic;

pub const HELP: &str = "a YAML comment begins with a space and `#`: correct or remove the comment";

/// These can follow a value directly. U+FF03 is the `#` of Chinese and Japanese keyboards.
const MARKERS: [&str; 3] = ["//", "#", "\u{ff03}"];
const MARKERS_AFTER_SPACE: [&str; 4] = ["/*", ";", "<!--", "<-"];

/// The text before a foreign comment, if a line or a value has one.
pub fn before_foreign(text: &str) -> Option<&str> {
    // Passwords and URLs can contain any marker.
    if text
        .split(':')
        .rev()
        .skip(1)
        .any(|key| key.ends_with("password"))
    {
        return None;
    }
    for (index, character) in text.char_indices() {
        let (before, rest) = text.split_at(index);
        let is_after_space = before.is_empty() || before.ends_with([' ', '\t']);
        if matches!(character, '"' | '\'')
            || character == '#' && is_after_space
            || rest.starts_with("://")
        {
            return None;
        }
        let comment = MARKERS
            .iter()
            .chain(MARKERS_AFTER_SPACE.iter().filter(|_| is_after_space))
            .find_map(|marker| rest.strip_prefix(marker));
        if let Some(comment) = comment {
            // `192.0.2.0//24` and `192.0.2.1/32 ; 192.0.2.5/32` are other mistakes.
            let has_words = comment.contains(|c: char| c.is_alphabetic() && !c.is_ascii_hexdigit());
            return has_words.then_some(before);
        }
    }
    None
}

/// Replaces the advice of an error if its `line` has a foreign comment.
pub fn explain(error: &mut Diagnostic, line: &str) {
    /// A line can be a whole document with thousands of errors, but people comment only on short lines.
    const MAX_LINE: usize = 1_000;

    if line.len() <= MAX_LINE && before_foreign(line).is_some() {
        error.help = Some(HELP.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::before_foreign;

    #[test]
    fn other_uses_of_the_markers_are_no_comments() {
        assert_eq!(before_foreign("name: lan // office"), Some("name: lan "));
        for line in [
            "name: lan # office // upstairs",
            "name: 'lan // office'",
            "password: top#secret",
            "url: https://example.com/#top",
            "- 192.0.2.0//24",
            "- fd00::/120 ; fd01::/120",
        ] {
            assert_eq!(before_foreign(line), None, "{line}");
        }
    }
}
