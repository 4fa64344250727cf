//! What people type, or paste, instead of the right text.

use std::net::IpAddr;

/// A change of a value, and whether it fits.
pub(super) type TextChange = fn(&str) -> Option<String>;

pub(super) const TEXT_CHANGES: [(&str, TextChange); 8] = [
    ("two letters are exchanged", |text| {
        let mut letters: Vec<char> = text.chars().collect();
        let index = letters
            .windows(2)
            .rposition(|pair| pair[0] != pair[1] && pair.iter().all(|c| c.is_alphabetic()))?;
        letters.swap(index, index + 1);
        Some(letters.into_iter().collect())
    }),
    ("a capital letter", |text| {
        let first = text.chars().next().filter(char::is_ascii_lowercase)?;
        Some(format!("{}{}", first.to_ascii_uppercase(), &text[1..]))
    }),
    ("another ending", |text| {
        text.ends_with(char::is_alphabetic)
            .then(|| format!("{text}s"))
    }),
    ("a blank at the end", |text| Some(format!("{text} "))),
    ("quotes of a web page", |text| Some(format!("“{text}”"))),
    ("a dash of a web page", |text| {
        text.contains('-').then(|| text.replace('-', "–"))
    }),
    ("no unit", |text| {
        let number = text.strip_suffix('s')?;
        number.parse::<u32>().ok().map(|_| number.to_owned())
    }),
    ("a unit as a word", |text| {
        let number = text.strip_suffix('s')?;
        number
            .parse::<u32>()
            .ok()
            .map(|number| format!("{number} seconds"))
    }),
];

/// Changes of a line of YAML in a ConfigMap.
pub(super) const LINE_CHANGES: [(&str, TextChange); 4] = [
    ("a tab", |line| {
        line.strip_prefix("  ").map(|rest| format!("\t{rest}"))
    }),
    ("one blank more", |line| Some(format!(" {line}"))),
    ("no blank after the dash", |line| {
        let (start, rest) = line.split_once("- ")?;
        start.trim().is_empty().then(|| format!("{start}-{rest}"))
    }),
    ("no blank after the colon", |line| {
        line.split_once(": ")
            .map(|(key, value)| format!("{key}:{value}"))
    }),
];

/// Changes of addresses, CIDRs and ranges.
pub(super) const ADDRESS_CHANGES: [(&str, TextChange); 8] = [
    ("a range backwards", |text| {
        text.split_once('-')
            .map(|(first, last)| format!("{last}-{first}"))
    }),
    ("a range with a short end", |text| {
        let (first, last) = text.split_once('-')?;
        Some(format!("{first}-{}", last.rsplit_once(['.', ':'])?.1))
    }),
    ("no prefix length", |text| {
        text.split_once('/').map(|(ip, _)| ip.to_owned())
    }),
    ("a netmask", |text| {
        text.split_once('/')
            .map(|(ip, _)| format!("{ip}/255.255.255.240"))
    }),
    ("an address with a prefix length", |text| {
        text.parse::<IpAddr>().ok().map(|ip| format!("{ip}/32"))
    }),
    ("an address outside", |text| {
        let ip = text.parse::<IpAddr>().ok()?;
        Some(if ip.is_ipv4() { "10.77.0.9" } else { "fd77::9" }.to_owned())
    }),
    ("an address of the other family", |text| {
        let ip = text.parse::<IpAddr>().ok()?;
        Some(
            if ip.is_ipv4() {
                "fd00:1::9"
            } else {
                "10.1.0.9"
            }
            .to_owned(),
        )
    }),
    ("a missing number", |text| {
        text.parse::<IpAddr>()
            .ok()?
            .is_ipv4()
            .then(|| text.rsplit_once('.').unwrap().0.to_owned())
    }),
];

pub(super) const KEY_CHANGES: [(&str, TextChange); 4] = [
    TEXT_CHANGES[0],
    TEXT_CHANGES[2],
    ("the word of another release", |key| {
        if key.contains('-') {
            let mut parts = key.split('-');
            let first = parts.next()?.to_owned();
            let rest = parts.map(|part| format!("{}{}", part[..1].to_uppercase(), &part[1..]));
            return Some(first + &rest.collect::<String>());
        }
        let words = key.chars().map(|c| {
            if c.is_uppercase() {
                format!("-{}", c.to_lowercase())
            } else {
                c.to_string()
            }
        });
        Some(words.collect::<String>()).filter(|other| other != key)
    }),
    ("all in lower case", |key| {
        Some(key.to_lowercase()).filter(|other| other != key)
    }),
];
