//! Finds the variables that Flux replaces before Helm gets the values.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use crate::commands::shared::helm::{ChartValues, key};

/// Whether a value that `preflight` compares has a variable such as `${NAME}`. `config_map` is the cluster's: a text that it has too is no
/// variable, but for example a part of a password.
pub(super) fn are_in(values: &ChartValues, config_map: &Value) -> bool {
    let live = config_map["data"].to_string();
    let literal: BTreeSet<&str> = variables(&live).collect();
    key::ALL
        .iter()
        .map(|key| values.get(key).to_string())
        .any(|text| variables(&text).any(|variable| !literal.contains(variable)))
}

fn variables(text: &str) -> impl Iterator<Item = &str> {
    static VARIABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\$\{[A-Za-z_]\w*").expect("the pattern is valid"));
    VARIABLE.find_iter(text).map(|found| found.as_str())
}
