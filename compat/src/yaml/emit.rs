//! Writes YAML that every Kubernetes client reads the same way, with quotes around what YAML 1.1 interprets as a number or a boolean.

use serde_json::Value;
use serde_saphyr::{ser_options, to_string_with_options};

/// Writes a value as a YAML document.
pub fn to_string(value: &Value) -> String {
    let options = ser_options! {
        // Long texts stay on one line.
        folded_wrap_chars: usize::MAX,
    };
    to_string_with_options(value, options).expect("a JSON value has an equivalent in YAML")
}
