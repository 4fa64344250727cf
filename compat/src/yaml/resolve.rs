//! Resolves plain scalars by the rules of YAML 1.1, like yaml.v2.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScalarValue {
    Null,
    Bool(bool),
    /// Truncated to an integer: yaml.v2 accepts `64512.0` where an integer is expected.
    Number(i128),
    Text,
}

pub fn resolve(text: &str) -> ScalarValue {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => ScalarValue::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            ScalarValue::Bool(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            ScalarValue::Bool(false)
        }
        _ if text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) => {
            let digits = text.replace('_', "");
            parse_int(&digits)
                .or_else(|| parse_float(&digits))
                .map_or(ScalarValue::Text, ScalarValue::Number)
        }
        _ => ScalarValue::Text,
    }
}

/// `0x`, `0o`, `0b` and a leading `0` (octal) select the base.
fn parse_int(text: &str) -> Option<i128> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let (base, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, lower.get(2..)?),
        [b'0', b'o', ..] => (8, lower.get(2..)?),
        [b'0', b'b', ..] => (2, lower.get(2..)?),
        [b'0', _, ..] => (8, lower.get(1..)?),
        _ => (10, lower.as_str()),
    };
    // `from_str_radix` accepts another sign.
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let value = i128::from(u64::from_str_radix(digits, base).ok()?);
    Some(if negative { -value } else { value })
}

/// Decimal numbers with a point or an exponent, truncated towards zero.
fn parse_float(text: &str) -> Option<i128> {
    let is_decimal = |c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.' | 'e' | 'E');
    if !text.chars().all(is_decimal) {
        return None;
    }
    let float: f64 = text.parse().ok()?;
    // Decimal text is the only conversion to an integer that reports numbers that do not fit.
    format!("{:.0}", float.trunc()).parse().ok()
}
