//! Bounds the text that messages take from users: names, annotations, and lists of objects.

use std::fmt::Display;

use ferrolb_compat::shorten;

/// At most this many names are kept for a message: thousands of Services may share an IP.
pub const MAX_NAMES: usize = 5;

/// How much a message quotes of a text that users wrote. An annotation can have 256 KiB, and anyone can read `/problems`.
const MAX_QUOTED: usize = 100;

/// The text, or its beginning if it is long.
pub(crate) fn excerpt(text: &str) -> String {
    shorten(text, MAX_QUOTED)
}

/// The first names, separated by commas.
pub fn list(all: &[impl Display]) -> String {
    let mut text = all
        .iter()
        .take(MAX_NAMES)
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(",");
    if all.len() > MAX_NAMES {
        text.push_str(" and others");
    }
    text
}

/// A number with a noun that has a regular plural, such as `1 IP` or `2 IPs`.
pub fn counted(number: impl Display, noun: &str) -> String {
    match number.to_string().as_str() {
        "1" => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// The reason of each of the first nodes, peers or pools, to be appended to a message.
pub(crate) fn reasons_of_each(all: &[(impl Display, impl Display)]) -> String {
    let mut parts: Vec<String> = all
        .iter()
        .take(MAX_NAMES)
        .map(|(name, why)| format!("{name}: {why}"))
        .collect();
    if all.len() > MAX_NAMES {
        parts.push("and others".to_owned());
    }
    suffix(&parts.join("; "))
}

/// A colon and the details, to be appended to a message. Empty if there are no details.
pub fn suffix(details: &str) -> String {
    match details {
        "" => String::new(),
        details => format!(": {details}"),
    }
}
