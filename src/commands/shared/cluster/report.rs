//! Prints findings so that one cause gives one message, however many objects it affects. `status`, `explain` and `preflight` share this.

use std::collections::BTreeMap;
use std::io::{self, Write};

use ferrolb_core::reason::Severity;
use ferrolb_core::text::counted;
use ferrolb_core::view::{ObjectKey, ObjectReference, Service};

use super::Finding;

/// At most this many objects with the same problem are named.
const MAX_OBJECTS: usize = 10;

/// A finding, and all objects that have exactly the same one.
pub(super) type Group<'a> = (&'a Finding, Vec<&'a ObjectReference>);

pub(crate) fn grouped<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<Group<'a>> {
    let mut groups: Vec<Group<'a>> = Vec::new();
    let mut known = BTreeMap::new();
    for finding in findings {
        let index = *known
            .entry((
                finding.code_name(),
                finding.severity,
                &finding.text,
                &finding.fix,
            ))
            .or_insert(groups.len());
        match groups.get_mut(index) {
            Some((_, objects)) => objects.push(&finding.about),
            None => groups.push((finding, vec![&finding.about])),
        }
    }
    groups
}

struct Message<'a> {
    group: Group<'a>,
    /// Further Services that have the same problem with another IP. Each entry names the Service and its IP.
    similar: Vec<String>,
}

pub(crate) struct Report<'a>(Vec<Message<'a>>);

impl<'a> Report<'a> {
    pub(crate) fn new(
        findings: impl IntoIterator<Item = &'a Finding>,
        services: &BTreeMap<ObjectKey, Service>,
    ) -> Self {
        let mut messages: Vec<Message<'a>> = Vec::new();
        let mut known = BTreeMap::new();
        for (finding, objects) in grouped(findings) {
            let service = services
                .get(&finding.about.key)
                .filter(|_| finding.about.kind == "Service");
            let ips = service.map_or(&[][..], |service| &service.ingress);
            let (own_ips, pattern): (Vec<&str>, Vec<&str>) =
                words(&finding.text).partition(|word| ips.iter().any(|ip| ip == word));
            let index = match own_ips[..] {
                [] => messages.len(),
                _ => *known
                    .entry((finding.code_name(), finding.severity, pattern))
                    .or_insert(messages.len()),
            };
            match messages.get_mut(index) {
                Some(message) => {
                    let similar = objects
                        .iter()
                        .map(|object| format!("{object} ({})", own_ips[0]));
                    message.similar.extend(similar);
                }
                None => messages.push(Message {
                    group: (finding, objects),
                    similar: Vec::new(),
                }),
            }
        }
        Self(messages)
    }

    /// The number of messages with this severity.
    pub(crate) fn count(&self, severity: Severity) -> usize {
        let messages = self.0.iter();
        messages
            .filter(|message| message.group.0.severity == severity)
            .count()
    }

    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        for Message { group, similar } in &self.0 {
            let (finding, objects) = group;
            finding.write(out, &first_of(objects))?;
            if !similar.is_empty() {
                writeln!(out, "  also: {}", first_of(similar))?;
            }
        }
        Ok(())
    }
}

/// The words of a message. An IP or a CIDR is one word, without the punctuation that follows it.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split([' ', ',', ';', '"', '[', ']', '(', ')'])
        .filter(|word| !word.is_empty())
        .map(|word| match word.strip_suffix([':', '.']) {
            Some(rest) if !word.ends_with("::") => rest,
            _ => word,
        })
}

fn first_of(objects: &[impl ToString]) -> String {
    let named: Vec<String> = objects
        .iter()
        .take(MAX_OBJECTS)
        .map(ToString::to_string)
        .collect();
    match objects.len().saturating_sub(MAX_OBJECTS) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// The last line of a status without errors.
pub(crate) fn write_verdict(out: &mut dyn Write, warnings: usize) -> io::Result<()> {
    match warnings {
        0 => writeln!(out, "OK"),
        _ => writeln!(out, "No errors, {}", counted(warnings, "warning")),
    }
}
