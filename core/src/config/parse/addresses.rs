//! The items of `addresses`: CIDRs and ranges.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::yaml::comments;
use ferrolb_compat::yaml::decode::{Field, SPLIT_TEXT};
use ipnet::{IpNet, IpSubnets, Ipv4Subnets, Ipv6Subnets};

use super::Scope;
use crate::config::error::Diagnostic;

/// Limits memory: a range may become 254 CIDRs.
pub(super) const MAX_CIDRS: usize = 1 << 18;

/// The largest reversed range for which the error suggests swapping its start and end.
const MAX_REVERSED: u128 = 1 << 16;

/// The characters that start a template variable.
const VARIABLE: [char; 2] = ['$', '{'];

/// Why an item is invalid, and how to fix it.
type Cause = (String, Option<String>);

/// Parses an item into the fewest CIDRs that cover it.
pub(super) fn parse(
    place: &Scope<'_>,
    pool: &str,
    entry: &Field<String>,
) -> Result<Vec<IpNet>, Diagnostic> {
    parse_text(&entry.value).map_err(|(reason, help)| {
        let message = format!("invalid CIDR {:?} in pool {pool:?}: {reason}", entry.value);
        let mut error = place.error("invalid-cidr", entry.node, message);
        error.help = help;
        error
    })
}

/// Parses a subnet that is not part of a pool, and so cannot be a range.
pub(super) fn parse_subnet(place: &Scope<'_>, entry: &Field<String>) -> Result<IpNet, Diagnostic> {
    parse_cidr(&entry.value)
        .map(|subnet| subnet.trunc())
        .ok_or_else(|| {
            let message = format!("invalid subnet {:?}", entry.value);
            place
                .error("invalid-cidr", entry.node, message)
                .help("write an IP and a prefix length, such as 192.0.2.0/24")
        })
}

/// The fewest CIDRs that cover a range.
pub(crate) fn cidrs(first: IpAddr, last: IpAddr) -> Vec<IpNet> {
    match (first, last) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            IpSubnets::V4(Ipv4Subnets::new(first, last, 0)).collect()
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => {
            IpSubnets::V6(Ipv6Subnets::new(first, last, 0)).collect()
        }
        // MetalLB 0.12 accepts a range between address families. It contains no addresses.
        _ => Vec::new(),
    }
}

fn parse_text(text: &str) -> Result<Vec<IpNet>, Cause> {
    let Some((start, end)) = text.split_once('-') else {
        let network = parse_cidr(text).ok_or_else(|| cause(text))?;
        return Ok(vec![network.trunc()]);
    };
    let (start, end) = (start.trim(), end.trim());
    let (Some(first), Some(last)) = (parse_ip(start), parse_ip(end)) else {
        return Err(cause(text));
    };
    if first.is_ipv4() == last.is_ipv4() && first > last {
        let reason = format!("start IP {start} is after the end IP {end}");
        // If the swapped range would be huge, the mistake is more likely in one of the two addresses.
        let is_plausible = to_number(first) - to_number(last) <= MAX_REVERSED;
        return Err((reason, is_plausible.then(|| format!("write {end}-{start}"))));
    }
    Ok(cidrs(first, last))
}

fn to_number(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// Like Go, allows host bits and converts IPv4-mapped networks to IPv4.
fn parse_cidr(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    let ip = parse_ip(address)?;
    let length: u8 = length.parse().ok()?;
    let is_mapped = ip.is_ipv4() && address.contains(':');
    IpNet::new(ip, length.checked_sub(if is_mapped { 96 } else { 0 })?).ok()
}

/// Returns the network if the CIDR has host bits set, such as `192.0.2.5/24`.
pub(super) fn network_with_host_bits(text: &str) -> Option<IpNet> {
    let written = parse_cidr(text)?;
    let network = written.trunc();
    (written != network).then_some(network)
}

/// Returns the start and the end of a range if they are in different IP families, as in `192.0.2.1-2001:db8::1`.
pub(crate) fn ends_in_different_families(text: &str) -> Option<(IpAddr, IpAddr)> {
    let (start, end) = text.split_once('-')?;
    let (first, last) = (parse_ip(start.trim())?, parse_ip(end.trim())?);
    (first.is_ipv4() != last.is_ipv4()).then_some((first, last))
}

fn is_dash(c: char) -> bool {
    matches!(c, '-' | '\u{2010}'..='\u{2015}' | '\u{2212}' | '~' | '_')
}

/// How to correct the addresses that a Service requests, in `spec.loadBalancerIP` or, if `is_list`, in the annotation.
pub fn request_help(text: &str, is_list: bool) -> String {
    if text.contains(VARIABLE) {
        return "a variable was not replaced".to_owned();
    }
    // Strips quotes, brackets and prefix lengths, and accepts other separators.
    let is_valid = |c: char| c.is_alphanumeric() || ".:/".contains(c);
    let parts = text.split(|c| !is_valid(c)).filter(|part| !part.is_empty());
    let ips = parts.map(|part| part.split('/').next().and_then(parse_ip));
    let ips = ips.collect::<Option<Vec<_>>>().unwrap_or_default();
    match &*ips {
        [_, _] if text.contains(is_dash) => "request one address, not a range".to_owned(),
        [ip] => format!("write {ip}"),
        [first, second] if is_list => format!("write {first},{second}"),
        _ if is_list => "write IP addresses, separated by commas".to_owned(),
        _ => "write one IPv4 or IPv6 address".to_owned(),
    }
}

/// Explains why a text is neither a CIDR nor a range.
fn cause(text: &str) -> Cause {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || ".:/- ".contains(c);
    if let Some(start) = text.find(VARIABLE) {
        let end = text.rfind(['}', ')']).map_or(text.len(), |end| end + 1);
        let variable = text.get(start..end).unwrap_or(text);
        let help = "replace the variable by addresses".to_owned();
        return (format!("{variable} was not replaced"), Some(help));
    }
    if comments::before_foreign(text).is_some() {
        let reason = "the comment is read as a part of the value".to_owned();
        return (reason, Some(comments::HELP.to_owned()));
    }
    if let Some(c) = text.chars().find(|c| !is_valid(*c)) {
        // Correcting one character would not turn a placeholder, such as `LB_RANGE`, into an address.
        if text.contains(char::is_alphabetic) && !text.contains(['.', ':']) {
            let help = "replace it by a CIDR or a range".to_owned();
            return ("it is not an IP address".to_owned(), Some(help));
        }
        let help = match c {
            ',' => "write two list items, or a range with a hyphen",
            c if is_dash(c) => "use a hyphen",
            _ => "remove it",
        };
        let reason = format!("{c:?} (U+{:04X}) is not valid here", u32::from(c));
        return (reason.replace('\'', "\""), Some(help.to_owned()));
    }
    if let Some((start, end)) = text.split_once('-') {
        let (start, end) = (start.trim(), end.trim());
        if start.is_empty() && end.is_empty() {
            return ("the range is empty".to_owned(), None);
        }
        let invalid = if parse_ip(start).is_none() {
            start
        } else {
            end
        };
        // `192.0.2.10-20`
        let full = start
            .rsplit_once('.')
            .map(|(net, _)| format!("{net}.{end}"));
        let full = full.filter(|end| parse_ip(start).and(parse_ip(end)).is_some());
        let help = full.map(|end| format!("write {start}-{end}"));
        return (format!("{invalid:?} is not an IP address"), help);
    }
    let trimmed = text.trim();
    if parse_cidr(trimmed).is_some() {
        return ("it has a blank".to_owned(), Some("remove it".to_owned()));
    }
    if let Some(ip) = parse_ip(trimmed) {
        let length = if ip.is_ipv4() { 32 } else { 128 };
        let is_network = match ip {
            IpAddr::V4(ip) => ip.octets()[3] == 0,
            IpAddr::V6(ip) => ip.segments()[7] == 0,
        };
        let help = match is_network {
            true => format!("add the length, /{length} for one address"),
            false => format!("write {trimmed}/{length}"),
        };
        return ("no prefix length".to_owned(), Some(help));
    }
    let (address, length) = trimmed.split_once('/').unwrap_or((trimmed, ""));
    match (parse_ip(address), parse_ip(length)) {
        (None, _) => {
            let help = (address.len() == 1).then(|| SPLIT_TEXT.to_owned());
            (format!("{address:?} is not an IP address"), help)
        }
        (Some(ip), Some(mask)) => {
            let network = IpNet::with_netmask(ip, mask).ok();
            let help = network.map(|network| format!("write {network}"));
            ("a netmask is not a prefix length".to_owned(), help)
        }
        (Some(ip), None) => {
            let max = if ip.is_ipv4() { 32 } else { 128 };
            let reason = format!("invalid prefix length {length:?}: must be 0 to {max}");
            (reason, None)
        }
    }
}

/// The addresses of all pools. They do not overlap.
#[derive(Debug, Default)]
pub(super) struct Networks {
    /// Maps the first address of each CIDR to its last address and its index in `items`.
    cidrs: BTreeMap<IpAddr, (IpAddr, usize)>,
    /// The items as written, each with its pool.
    items: Vec<(String, String)>,
}

impl Networks {
    /// Adds an item of `addresses`, whose text is only used in errors.
    pub(super) fn add(&mut self, text: &str, pool: &str, cidrs: &[IpNet]) -> Result<(), String> {
        let item = self.items.len();
        self.items.push((text.to_owned(), pool.to_owned()));
        for cidr in cidrs {
            let (first, last) = (cidr.network(), cidr.broadcast());
            let before = self.cidrs.range(..=last).next_back();
            if let Some((_, (_, other))) = before.filter(|(_, (end, _))| *end >= first)
                && let Some((other, other_pool)) = self.items.get(*other)
            {
                return Err(format!(
                    "CIDR {text:?} in pool {pool:?} overlaps with already defined CIDR {other:?} in pool {other_pool:?}"
                ));
            }
            self.cidrs.insert(first, (last, item));
        }
        Ok(())
    }
}
