//! Finds the cause of a syntax error, which is often above the place that the parser reports.

use granit_parser::{ErrorKind, Marker, ScanError};

use super::reader::{MAX_LEVELS, parser};
use super::{Diagnostic, Position, comments, invisible};

/// How many characters after an error a corrected text is parsed. No budget counts that work.
const MAX_LOOKAHEAD: usize = 16 << 10;

pub(super) fn syntax_error(text: &str, error: &ScanError) -> Diagnostic {
    let position = Position::from(error.marker());
    let message = error.info().replace(char::is_control, " ");
    if let Some(cause) =
        invisible_cause(text, error.marker()).or_else(|| foreign_comment(text, error.marker()))
    {
        return cause;
    }
    if message.contains("tab")
        && let Some(position) = tab_in_indentation(text, position)
    {
        let message = "found a tab in the indentation";
        return Diagnostic::new(Diagnostic::SYNTAX, "", position, message)
            .help("indent with spaces");
    }
    if let Some(column) = escaped(text.lines().nth(position.line.saturating_sub(1))) {
        let position = Position { column, ..position };
        let message = "found a backslash outside of quotes";
        return Diagnostic::new(Diagnostic::SYNTAX, "", position, message).help("remove it");
    }
    let diagnostic = |message| Diagnostic::new(Diagnostic::SYNTAX, "", position, message);
    match error.kind() {
        ErrorKind::RecursionLimitExceeded => too_deep(position),
        ErrorKind::BlockSequenceEntryNotAllowed => {
            diagnostic(message).help("begin the list on the next line")
        }
        // The parser mistakes this key for an item of the list.
        ErrorKind::InvalidColonPlacement => {
            diagnostic("unclosed bracket before this line".to_owned()).help("close it")
        }
        _ => missing_blank(text, position)
            .or_else(|| wrong_indentation(text, position))
            .unwrap_or_else(|| diagnostic(message)),
    }
}

/// Names a foreign comment in the line of the error, or above it: the parser joins the comment with the line that follows.
fn foreign_comment(text: &str, error: &Marker) -> Option<Diagnostic> {
    let (before, line) = (text.lines().zip(1..))
        .take(error.line())
        .skip(error.line().saturating_sub(2))
        .find_map(|(content, line)| Some((comments::before_foreign(content)?, line)))?;
    // The marker can also be a valid part of a value, such as a script.
    let without_comments: Vec<&str> = text
        .lines()
        .map(|content| comments::before_foreign(content).unwrap_or(content))
        .collect();
    if still_fails(&without_comments.join("\n"), error) {
        return None;
    }
    let column = before.chars().count() + 1;
    let message = "found a comment that is not in YAML's syntax";
    Some(
        Diagnostic::new(Diagnostic::SYNTAX, "", Position { line, column }, message)
            .help(comments::HELP),
    )
}

/// Whether a corrected text has a syntax error in the line of the original one, or above it.
fn still_fails(corrected: &str, error: &Marker) -> bool {
    let mut parser = parser(corrected);
    let end = error.index() + MAX_LOOKAHEAD;
    std::iter::from_fn(|| parser.next_event())
        .take_while(|event| !matches!(event, Ok((_, span)) if span.start.index() > end))
        .find_map(Result::err)
        .is_some_and(|remaining| remaining.marker().line() <= error.line())
}

/// Names an invisible character, if the error is gone without such characters.
fn invisible_cause(text: &str, error: &Marker) -> Option<Diagnostic> {
    let seen = invisible::as_seen(text)?;
    if still_fails(&seen, error) {
        return None;
    }
    // The parser reports the end of the text that the character has joined, or the beginning of the value that the character is in.
    let mut found = (text.lines().zip(1..))
        .filter_map(|(content, line)| invisible::in_line(content, line))
        .peekable();
    let before = std::iter::from_fn(|| found.next_if(|cause| cause.position.line <= error.line()));
    before.last().or_else(|| found.next())
}

/// The first tab that indents a line, from the error on. The parser reports the beginning of the value that the tab is in.
fn tab_in_indentation(text: &str, error: Position) -> Option<Position> {
    let mut lines = text.lines().zip(1..).skip(error.line.saturating_sub(1));
    lines.find_map(|(content, line)| {
        let (c, column) = content.chars().zip(1..).find(|(c, _)| *c != ' ')?;
        (c == '\t').then_some(Position { line, column })
    })
}

/// The column of a backslash that was written to protect the next character from Markdown or a shell.
fn escaped(line: Option<&str>) -> Option<usize> {
    let plain = line?.split(['"', '\'']).next()?;
    let mut pairs = plain.chars().zip(plain.chars().skip(1)).zip(1..);
    let (_, column) = pairs.find(|((c, next), _)| *c == '\\' && next.is_ascii_punctuation())?;
    Some(column)
}

pub(super) fn too_deep(position: Position) -> Diagnostic {
    let message = format!("more than {MAX_LEVELS} levels of lists and mappings");
    Diagnostic::new("too-large", "", position, message)
}

/// The beginning of a line in block style. Columns start at 1.
struct Line<'t> {
    /// The column of a list item's dash.
    dash: Option<usize>,
    /// The column of the text after the dashes.
    column: usize,
    key: Option<&'t str>,
    /// Whether the value of the key is below.
    is_open: bool,
}

impl<'t> Line<'t> {
    /// `None` if the line is empty or a comment.
    fn new(line: &'t str) -> Option<Self> {
        let content = line.trim_start_matches(' ');
        let indent = line.len() - content.len() + 1;
        let text = content.trim_start_matches("- ").trim_start();
        let is_key = |key: &&str| {
            let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
            !key.is_empty() && key.chars().all(is_valid)
        };
        let (key, value) = text.split_once(':').unwrap_or_default();
        let is_value = value.is_empty() || value.starts_with(' ');
        (!content.trim_end().is_empty() && !content.starts_with('#')).then(|| Self {
            dash: (content == "-" || content.starts_with("- ")).then_some(indent),
            column: line.len() - text.len() + 1,
            key: Some(key).filter(is_key).filter(|_| is_value),
            is_open: value.trim().is_empty(),
        })
    }
}

/// Explains `-item` and `key:value`, which the parser reads as plain strings. The value can be a password.
fn missing_blank(text: &str, error: Position) -> Option<Diagnostic> {
    let lines = text.lines().map(str::trim_start).zip(1..);
    let lines: Vec<_> = lines.take(error.line).collect();
    // The fields of an item follow it.
    let mut items = lines.iter().rev().filter(|(line, _)| line.starts_with('-'));
    let is_wrong =
        |(item, _): &&(&str, usize)| item.len() > 1 && !item[1..].starts_with(['-', ' ']);
    let (before, line) = match items.next().filter(is_wrong) {
        Some((_, line)) => ("-", *line),
        None => {
            let (content, line) = lines.last()?;
            let (key, value) = content.split_at(content.find(':')? + 1);
            let is_key = |c: char| c.is_ascii_alphabetic() || "-:".contains(c);
            if value.is_empty() || value.starts_with(' ') || !key.chars().all(is_key) {
                return None;
            }
            (key, *line)
        }
    };
    let column = error.column;
    let message = format!("no blank after {before:?}");
    Some(Diagnostic::new(Diagnostic::SYNTAX, "", Position { line, column }, message).help("add it"))
}

/// Explains an error at the beginning of a line that is aligned with none of the lists and mappings that it could belong to.
fn wrong_indentation(text: &str, error: Position) -> Option<Diagnostic> {
    let lines: Vec<&str> = text.lines().take(error.line).collect();
    let mut lines = lines.into_iter().rev();
    let line = Line::new(lines.next()?)?;
    // The parser reports the colon of a key that is too far to the right.
    let colon = line.key.map(|key| line.column + key.len());
    if ![line.dash, Some(line.column), colon].contains(&Some(error.column)) {
        return None;
    }
    let column = line.dash.unwrap_or(line.column);
    let mut outer = usize::MAX;
    let mut others = Vec::new();
    for other in lines.filter_map(Line::new) {
        let start = other.dash.unwrap_or(other.column);
        // Skips lines that belong to a collection that has already ended.
        if start > outer {
            continue;
        }
        if let Some(key) = other.key.filter(|_| other.column <= outer) {
            let is_parent = others.is_empty() && other.is_open;
            match line.dash {
                None => others.push((other.column, format!("start below {key:?}"))),
                Some(_) if is_parent => {
                    others.push((other.column, format!("not start left of {key:?}")))
                }
                Some(_) => {}
            }
        }
        if let (Some(_), Some(dash)) = (line.dash, other.dash) {
            others.push((dash, "start below the items before it".to_owned()));
        }
        outer = start;
    }
    if others.iter().any(|(other, _)| *other == column) {
        return None;
    }
    others.dedup_by_key(|(other, _)| *other);
    let distance = |(other, _): &(usize, String)| other.abs_diff(column);
    let nearest = others.iter().map(distance).min()?;
    others.retain(|other| distance(other) == nearest);
    let rules: Vec<String> = others.into_iter().map(|(_, rule)| rule).collect();
    let rule = rules.join(" or ");
    let found = match (line.dash, line.key) {
        (None, Some(key)) => format!("{key:?}"),
        (None, None) => return None,
        _ => "this list item".to_owned(),
    };
    let position = Position { column, ..error };
    let message = format!("wrong indentation: {found} must {rule}");
    let help = "indent the fields of an object equally";
    Some(Diagnostic::new(Diagnostic::SYNTAX, "", position, message).help(help))
}
