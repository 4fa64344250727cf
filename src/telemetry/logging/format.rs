//! Log formats: go-kit's JSON, and text for terminals.

use anstream::stream::RawStream;
use ferrolb_compat::go::json_log::{self, Value};
use tracing::Level;

use super::Line;
use crate::terminal::color::supports_color;
use crate::terminal::plain;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Json,
    Terminal { colour: bool },
}

impl Format {
    pub fn text(stream: &impl RawStream) -> Self {
        let colour = supports_color(stream);
        Self::Terminal { colour }
    }
}

pub(super) fn text(format: Format, line: &Line) -> String {
    match format {
        Format::Json => json(line),
        Format::Terminal { colour } => terminal(colour, line),
    }
}

fn json(line: &Line) -> String {
    // Without trailing zeros, as the text of Go's `time.RFC3339Nano`.
    let ts = line.at.to_string();
    // Relative to `src`.
    let file = line.file;
    let file = file.rsplit_once("src/").map_or(file, |(_, file)| file);
    let caller = format!("{file}:{}", line.line);
    let level = line.level.as_str().to_ascii_lowercase();
    let own = [
        ("caller", caller.as_str()),
        ("level", &level),
        ("ts", &ts),
        ("msg", &line.msg),
    ];
    let error = line.error.as_deref().map(|error| ("error", error));
    // `own` comes last, so that a field cannot overwrite it.
    let all = fields(line).chain(own).chain(error);
    json_log::encode(all.map(|(key, value)| match key {
        // MetalLB 0.12 logs `ips` as a JSON list. In a `Line`, it is comma-separated text.
        "ips" => (key, Value::List(value)),
        _ => (key, Value::Text(value)),
    }))
}

/// The fields, then `event` or `op`.
fn fields(line: &Line) -> impl Iterator<Item = (&'static str, &str)> {
    let fields = line.fields.iter().chain(&line.subject);
    fields.map(|(key, value)| (*key, value.as_str()))
}

fn terminal(colour: bool, line: &Line) -> String {
    let paint = |code: &'static str| if colour { code } else { "" };
    let reset = paint("\x1b[0m");
    let dim = paint("\x1b[2m");
    let level_colour = paint(match line.level {
        Level::ERROR => "\x1b[31m",
        Level::WARN => "\x1b[33m",
        Level::INFO => "\x1b[32m",
        Level::DEBUG | Level::TRACE => "\x1b[36m",
    });
    let mut text = format!(
        "{dim}{}{reset} {level_colour}{:<5}{reset} ",
        line.at.strftime("%H:%M:%S%.3f"),
        line.level.as_str(),
    );
    text += &plain::escape(&line.msg);
    if let Some(error) = &line.error {
        text += &format!(": {level_colour}");
        text += &plain::escape(error);
        text += reset;
    }
    for (key, value) in fields(line) {
        text += &format!(" {dim}{key}={reset}");
        text += &plain::escape(value);
    }
    text + "\n"
}
