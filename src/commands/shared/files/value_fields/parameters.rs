//! Helm values in the syntax of `helm --set`, such as `configInline.address-pools[0].name`.
//!
//! The reference is `pkg/strvals` of Helm 3.

use std::collections::HashMap;
use std::sync::Arc;

use ferrolb_compat::yaml::{Position, Style};
use ferrolb_core::config::error::Diagnostic;

use crate::commands::shared::files::Problem;
use crate::commands::shared::files::chart::INLINE;
use crate::commands::shared::files::tree::{Origin, Shape, Tree};

/// Helm's limit for the keys of a name. Here it includes the indices.
const MAX_STEPS: usize = 30;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Key(String),
    Index(usize),
}

pub(super) struct Parameter<'i> {
    name: String,
    steps: Vec<Step>,
    value: Tree<'i>,
}

/// Reads a list of `name` and `value` (Argo CD, Helmfile), or a mapping from names to values (k3s).
///
/// # Errors
/// The name of a part of the configuration is malformed.
pub(super) fn read<'i>(parameters: &Tree<'i>) -> Result<Vec<Parameter<'i>>, Box<Problem<'i>>> {
    let of_list = parameters.items().iter().filter_map(|item| {
        let is_text = item.get("forceString").map(Tree::text) == Some("true");
        Some((item.get("name")?, item.get("value")?, is_text))
    });
    // k3s passes a value with `--set` if it is a number, a boolean or null, and with `--set-string` otherwise.
    let of_mapping = parameters.pairs().iter().map(|(name, value)| {
        let is_plain = matches!(value.shape, Shape::Scalar(_, Style::Plain));
        let is_keyword = ["true", "false", "null"].contains(&&*value.text().to_lowercase());
        (name, value, !is_plain && !is_keyword)
    });
    let mut found = Vec::new();
    for (name, value, is_text) in of_list.chain(of_mapping) {
        match steps(name.text()) {
            Some(steps) => found.push(Parameter {
                name: name.text().to_owned(),
                steps,
                value: typed(value, is_text),
            }),
            None if name.text().contains(INLINE) => {
                let message = format!("invalid name of a Helm parameter: {:?}", name.text());
                let help = "write it like configInline.address-pools[0].name";
                return Err(invalid(name.origin, message, help));
            }
            None => {}
        }
    }
    Ok(found)
}

fn invalid<'i>(origin: Origin<'i>, message: String, help: &str) -> Box<Problem<'i>> {
    let error = Diagnostic::new("invalid-value", "", Position::default(), message);
    Box::new(origin.problem(error.help(help)))
}

/// Splits a name at its dots and indices. A backslash makes a dot a part of the key.
fn steps(name: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    let mut key = String::new();
    let mut chars = name.chars().chain(['.']);
    while let Some(c) = chars.next() {
        match c {
            '\\' => key.extend(chars.next()),
            '.' | '[' => {
                if !key.is_empty() {
                    steps.push(Step::Key(std::mem::take(&mut key)));
                } else if !matches!(steps.last(), Some(Step::Index(_))) {
                    return None;
                }
                if c == '[' {
                    let index: String = chars.by_ref().take_while(|c| *c != ']').collect();
                    steps.push(Step::Index(index.parse().ok()?));
                }
            }
            c => key.push(c),
        }
    }
    (key.is_empty() && steps.len() <= MAX_STEPS).then_some(steps)
}

/// The value with the type that Helm gives it. `{a,b}` is a list.
fn typed<'i>(value: &Tree<'i>, is_text: bool) -> Tree<'i> {
    let scalar = |text: &str| {
        let lowercase = text.to_lowercase();
        let is_number = text == "0" || !text.starts_with('0') && text.parse::<i64>().is_ok();
        if !is_text && (is_number || ["true", "false", "null"].contains(&&*lowercase)) {
            value.origin.plain(&lowercase)
        } else {
            value.origin.quoted(&text.replace("\\,", ","))
        }
    };
    let text = value.text();
    let items = text
        .strip_prefix('{')
        .and_then(|rest| rest.strip_suffix('}'));
    match items {
        _ if text.is_empty() => value.clone(),
        Some(items) => value.origin.list(items.split(',').map(scalar)),
        None => scalar(text),
    }
}

impl Parameter<'_> {
    pub(super) fn is_configuration(&self) -> bool {
        self.name.contains(INLINE)
    }
}

/// Sets the parameters in the values. Unlike a file with values, a parameter changes one item of a list and keeps the others.
///
/// # Errors
/// The indices of a list in the configuration have a gap.
pub(super) fn apply<'i>(
    values: &mut Tree<'i>,
    mut parameters: Vec<Parameter<'i>>,
) -> Result<(), Box<Problem<'i>>> {
    // The sort is stable, so the last of equal names wins.
    parameters.sort_by(|one, other| one.steps.cmp(&other.steps));
    apply_below(values, &parameters, 0)
}

/// The parameters are sorted, and their first `depth` steps lead to `node`.
fn apply_below<'i>(
    node: &mut Tree<'i>,
    parameters: &[Parameter<'i>],
    depth: usize,
) -> Result<(), Box<Problem<'i>>> {
    let mut indices: Option<HashMap<String, usize>> = None;
    for group in parameters.chunk_by(|one, other| one.steps.get(depth) == other.steps.get(depth)) {
        let Some(last) = group.last() else { continue };
        let origin = last.value.origin;
        match last.steps.get(depth) {
            None => *node = last.value.clone(),
            Some(Step::Key(key)) => {
                let indices = indices.get_or_insert_with(|| {
                    let keys = node.pairs().iter().map(|(key, _)| key.text().to_owned());
                    keys.zip(0..).collect()
                });
                let mut pairs =
                    match std::mem::replace(&mut node.shape, Shape::List(Arc::default())) {
                        Shape::Mapping(pairs) => Arc::unwrap_or_clone(pairs),
                        _ => Vec::new(),
                    };
                let index = indices.get(key).copied().unwrap_or(pairs.len());
                if index == pairs.len() {
                    pairs.push((origin.plain(key), origin.plain("null")));
                }
                apply_below(&mut pairs[index].1, group, depth + 1)?;
                node.shape = Shape::Mapping(Arc::new(pairs));
            }
            Some(Step::Index(index)) => {
                let mut items =
                    match std::mem::replace(&mut node.shape, Shape::List(Arc::default())) {
                        Shape::List(items) => Arc::unwrap_or_clone(items),
                        _ => Vec::new(),
                    };
                let next = items.len();
                if *index == next {
                    items.push(origin.plain("null"));
                }
                match items.get_mut(*index) {
                    Some(item) => apply_below(item, group, depth + 1)?,
                    None if last.is_configuration() => {
                        let name = &last.name;
                        let message = format!("parameter {name:?} leaves item {next} empty");
                        let help = "number the items of a list from 0, without gaps";
                        return Err(invalid(origin, message, help));
                    }
                    None => {}
                }
                node.shape = Shape::List(Arc::new(items));
            }
        }
    }
    Ok(())
}
