//! Prometheus' text format 0.0.4, as its Go client writes it.

use std::collections::BTreeMap;
use std::fmt::Write as _;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Counter,
    Gauge,
}

#[derive(Debug, Default)]
pub struct Exposition {
    families: BTreeMap<String, Family>,
}

/// All samples of one metric.
#[derive(Debug)]
pub struct Family {
    kind: Type,
    help: &'static str,
    /// The samples by the text of their labels.
    samples: BTreeMap<String, f64>,
}

impl Exposition {
    /// The metric of that name; the first caller's type and help are used.
    pub fn family(&mut self, name: &str, kind: Type, help: &'static str) -> &mut Family {
        self.families
            .entry(name.to_owned())
            .or_insert_with(|| Family {
                kind,
                help,
                samples: BTreeMap::new(),
            })
    }

    pub fn into_text(self) -> String {
        let mut text = String::new();
        for (name, family) in &self.families {
            let kind = match family.kind {
                _ if family.samples.is_empty() => continue,
                Type::Counter => "counter",
                Type::Gauge => "gauge",
            };
            // Writing to a String cannot fail.
            let _ = writeln!(text, "# HELP {name} {}\n# TYPE {name} {kind}", family.help);
            for (labels, value) in &family.samples {
                let _ = writeln!(text, "{name}{labels} {value}");
            }
        }
        text
    }
}

impl Family {
    /// Adds a sample. `labels` must be sorted by name.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: f64) -> &mut Self {
        let label = |(name, value): &(&str, &str)| format!("{name}=\"{}\"", escape(value));
        let labels: Vec<String> = labels.iter().map(label).collect();
        let text = match labels.join(",") {
            none if none.is_empty() => none,
            labels => format!("{{{labels}}}"),
        };
        self.samples.insert(text, value);
        self
    }
}

fn escape(value: &str) -> String {
    let value = value.replace('\\', r"\\").replace('\n', r"\n");
    value.replace('"', r#"\""#)
}
