//! Go's `time.Duration`, parsed and written like Go does.

use std::fmt;
use std::time::Duration;

/// A signed number of nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct GoDuration(pub i64);

const SECOND: u64 = 1_000_000_000;

impl GoDuration {
    /// Parses `1h30m`, `1.5m`, `-5s` or a bare `0`.
    ///
    /// # Errors
    /// The text is not a valid duration.
    pub fn parse(text: &str) -> Result<Self, String> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let nanos = match unsigned {
            "0" => Some(0),
            _ => parse_nanos(unsigned),
        };
        nanos
            .map(|nanos| if text.starts_with('-') { -nanos } else { nanos })
            .and_then(|nanos| i64::try_from(nanos).ok())
            .map(Self)
            .ok_or_else(|| "must be a duration such as 90s, 1m30s or 1500ms".to_owned())
    }

    /// The duration in seconds, truncated towards zero.
    pub fn whole_seconds(self) -> i64 {
        self.0 / SECOND.cast_signed()
    }
}

fn parse_nanos(mut text: &str) -> Option<i128> {
    let mut total: i128 = 0;
    loop {
        let number_end = text.find(|c: char| c != '.' && !c.is_ascii_digit())?;
        let (number, rest) = text.split_at(number_end);
        let unit_end = rest
            .find(|c: char| c == '.' || c.is_ascii_digit())
            .unwrap_or(rest.len());
        let (unit, rest) = rest.split_at(unit_end);
        let unit: i128 = match unit {
            "ns" => 1,
            // The micro sign and the Greek letter mu.
            "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return None,
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.len() + fraction.len() == 0) || fraction.contains('.') {
            return None;
        }
        // Digits beyond these do not matter: a unit has at most 13.
        let fraction = format!("{:0<15}", fraction.get(..15).unwrap_or(fraction));
        // Either part may be empty.
        let whole: i128 = format!("0{whole}").parse::<i64>().ok()?.into();
        total += whole * unit + fraction.parse::<i128>().ok()? * unit / 1_000_000_000_000_000;
        text = rest;
        if text.is_empty() {
            return Some(total);
        }
    }
}

impl From<Duration> for GoDuration {
    /// Go's longest duration is 292 years.
    fn from(duration: Duration) -> Self {
        Self(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    }
}

impl fmt::Display for GoDuration {
    /// `1m30s`, `2.5s`, `300ms`, `0s`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.unsigned_abs();
        if self.0 < 0 {
            f.write_str("-")?;
        }
        if (1..SECOND).contains(&nanos) {
            // `Duration` writes less than a second like Go does.
            return write!(f, "{:?}", Duration::from_nanos(nanos));
        }
        let minutes = nanos / (60 * SECOND);
        if minutes >= 60 {
            write!(f, "{}h", minutes / 60)?;
        }
        if minutes > 0 {
            write!(f, "{}m", minutes % 60)?;
        }
        write!(
            f,
            "{}s",
            Duration::from_nanos(nanos % (60 * SECOND)).as_secs_f64()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::GoDuration;

    #[test]
    fn parses_valid_durations() {
        for (text, want) in [
            ("0", 0),
            ("-0", 0),
            ("90s", 90_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1.5m", 90_000_000_000),
            ("100ms", 100_000_000),
            ("2us", 2_000),
            ("2µs", 2_000),
            ("2μs", 2_000),
            ("-5s", -5_000_000_000),
            ("+5s", 5_000_000_000),
            (".5s", 500_000_000),
            ("5.s", 5_000_000_000),
            ("1h1m1s", 3_661_000_000_000),
            ("1s1h", 3_601_000_000_000),
            ("0.100000000000000000000h", 360_000_000_000),
            ("9223372036854775807ns", i64::MAX),
        ] {
            assert_eq!(GoDuration::parse(text), Ok(GoDuration(want)), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_durations() {
        for text in [
            "",
            "-",
            "+",
            "s",
            ".",
            ".s",
            "-.s",
            "3",
            "1 s",
            "1S",
            "1d",
            "1h-3m",
            "--1s",
            "90",
            "9223372036854775808ns",
            "9223372036854775807us",
            "1e3s",
            " 1s",
            "1s ",
            "2h3",
            "٣s",
        ] {
            assert!(GoDuration::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn formats_durations_like_go() {
        for (nanos, want) in [
            (0, "0s"),
            (1, "1ns"),
            (1_100, "1.1µs"),
            (2_200_000, "2.2ms"),
            (3_300_000_000, "3.3s"),
            (90_000_000_000, "1m30s"),
            (30_000_000_000, "30s"),
            (5_400_000_000_000, "1h30m0s"),
            (1_220_333_333_333, "20m20.333333333s"),
            (3_661_000_000_000, "1h1m1s"),
            (-90_000_000_000, "-1m30s"),
        ] {
            assert_eq!(GoDuration(nanos).to_string(), want);
        }
    }
}
