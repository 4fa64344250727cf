//! Rewrites valid JSON that `serde_json` rejects: deep nesting, numbers beyond `f64`, and strings with half of a surrogate pair.

use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value};

/// `serde_json` parses up to 127 levels. No field that FerroLB reads is deeper than 20.
const MAX_DEPTH: usize = 64;

/// Replaces a value. No field that FerroLB reads accepts a fraction, whereas `null` would pass for an absent field.
const VALUE_PLACEHOLDER: &str = "0.5";

const KEY_PLACEHOLDER: &str = "\"\u{fffd}\"";

/// Replaces each value or key that exceeds a limit. Invalid JSON stays invalid.
pub(super) fn enforce(mut rest: &str) -> String {
    let mut result = String::with_capacity(rest.len());
    let mut depth = 0_usize;
    while let Some(next) = rest.chars().next() {
        let is_container = matches!(next, '{' | '[');
        if is_container && depth < MAX_DEPTH {
            depth += 1;
        } else if matches!(next, '}' | ']') {
            depth = depth.saturating_sub(1);
        } else if is_container || matches!(next, '"' | '-' | '0'..='9') {
            let Some((value, after)) = split_value(rest) else {
                break;
            };
            if !is_container && serde_json::from_str::<Value>(value).is_ok() {
                result.push_str(value);
            } else if next == '"' && after.trim_start().starts_with(':') {
                result.push_str(KEY_PLACEHOLDER);
            } else {
                result.push_str(VALUE_PLACEHOLDER);
            }
            rest = after;
            continue;
        }
        result.push(next);
        rest = &rest[next.len_utf8()..];
    }
    result + rest
}

/// Splits the text after its first value. `serde_json` skips a value without recursion, and checks only its syntax.
fn split_value(text: &str) -> Option<(&str, &str)> {
    let mut values = Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    text.split_at_checked(values.byte_offset())
}
