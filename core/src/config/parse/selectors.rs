//! Label selectors, with the validation of Kubernetes' `LabelSelectorAsSelector`.

use ferrolb_compat::raw::LabelSelector;
use ferrolb_compat::yaml::decode::{Field, first_word};

use super::Scope;
use crate::config::error::Diagnostic;
use crate::config::{Operator, Requirement, Selector};

pub(super) fn parse_all(
    place: &Scope<'_>,
    raw: &Field<Vec<LabelSelector>>,
) -> Result<Vec<Selector>, Diagnostic> {
    let selectors = raw.value.iter();
    selectors.map(|raw| parse(place, raw)).collect()
}

pub(super) fn parse(place: &Scope<'_>, raw: &LabelSelector) -> Result<Selector, Diagnostic> {
    let labels = raw.match_labels.value.iter().map(|(key, value)| {
        let requirement = parse_requirement(key, "In", vec![value.value.clone()]);
        (value.node, requirement)
    });
    let expressions = raw.match_expressions.value.iter().map(|raw| {
        let values = raw.values.value.iter();
        let values = values.map(|value| value.value.clone()).collect();
        let requirement = parse_requirement(&raw.key.value, &raw.operator.value, values);
        (raw.node, requirement)
    });
    let requirements = labels.chain(expressions).map(|(node, requirement)| {
        requirement.map_err(|reason| place.error("invalid-node-selector", node, reason))
    });
    let mut requirements: Vec<_> = requirements.collect::<Result<_, _>>()?;
    // The sort is stable, like MetalLB's order of requirements with the same key.
    requirements.sort_by(|a: &Requirement, b| a.key.cmp(&b.key));
    Ok(Selector { requirements })
}

fn parse_requirement(
    key: &str,
    operator: &str,
    mut values: Vec<String>,
) -> Result<Requirement, String> {
    let operator = match operator {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        other => {
            return Err(format!(
                "unknown operator {:?}: must be In, NotIn, Exists or DoesNotExist",
                first_word(other)
            ));
        }
    };
    if !is_label_key(key) {
        return Err(format!("invalid label key {:?}", first_word(key)));
    }
    if let Some(value) = values.iter().find(|value| !is_label_value(value)) {
        return Err(format!("invalid label value {:?}", first_word(value)));
    }
    match operator {
        Operator::In | Operator::NotIn if values.is_empty() => {
            return Err("operators In and NotIn need at least one value".to_owned());
        }
        Operator::Exists | Operator::DoesNotExist if !values.is_empty() => {
            return Err("operators Exists and DoesNotExist do not take values".to_owned());
        }
        _ => {}
    }
    values.sort_unstable();
    Ok(Requirement {
        key: key.to_owned(),
        operator,
        values,
    })
}

/// A label key is a name with an optional prefix: `example.com/name`.
fn is_label_key(key: &str) -> bool {
    let (has_valid_prefix, name) = match key.split_once('/') {
        Some((prefix, name)) => (is_subdomain(prefix), name),
        None => (true, key),
    };
    has_valid_prefix && !name.is_empty() && is_label_value(name)
}

/// Label values may be empty.
fn is_label_value(text: &str) -> bool {
    text.len() <= 63
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
        && !text.starts_with(['-', '_', '.'])
        && !text.ends_with(['-', '_', '.'])
}

/// RFC 1123 §2.1, in lower case.
pub(crate) fn is_subdomain(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .chars()
                .all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}
