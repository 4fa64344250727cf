//! IP addresses like Go's `net.ParseIP` reads them.

use std::net::IpAddr;

/// Parses an address. An IPv4-mapped IPv6 address becomes an IPv4 address; zones are rejected.
///
/// ```
/// use ferrolb_compat::go::ip::parse_ip;
/// assert_eq!(parse_ip("::ffff:10.0.0.1"), parse_ip("10.0.0.1"));
/// assert_eq!(parse_ip("10.0.0.01"), None);
/// assert_eq!(parse_ip("fe80::1%eth0"), None);
/// ```
pub fn parse_ip(text: &str) -> Option<IpAddr> {
    // The standard library rejects zones and leading zeros as Go does.
    text.parse::<IpAddr>().ok().map(|ip| ip.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::parse_ip;

    #[test]
    fn parses_addresses_like_go() {
        for (text, want) in [
            ("10.0.0.1", Some("10.0.0.1")),
            ("2001:DB8:0:0::1", Some("2001:db8::1")),
            ("::ffff:10.0.0.1", Some("10.0.0.1")),
            ("::ffff:a00:1", Some("10.0.0.1")),
            ("::10.0.0.1", Some("::a00:1")),
            ("1.2.3.400", None),
            ("1.2.3", None),
            ("01.2.3.4", None),
            ("10.0.0.1/24", None),
            (" 10.0.0.1", None),
            ("::g", None),
            ("fe80::1%eth0", None),
            ("", None),
        ] {
            assert_eq!(
                parse_ip(text).map(|ip| ip.to_string()).as_deref(),
                want,
                "{text}"
            );
        }
    }
}
