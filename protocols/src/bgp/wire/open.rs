//! OPEN (RFC 4271 §4.2) and its capabilities (RFC 5492).

use std::net::Ipv4Addr;

use bytes::Buf as _;

use super::{Error, Family, encode, kind, take_with_u8_length, take_with_u16_length};

/// The My Autonomous System field of a sender whose number needs four octets (RFC 6793 §9).
pub(super) const AS_TRANS: u16 = 23_456;

const VERSION: u8 = 4;

/// RFC 5492 §4: the optional parameter that contains capabilities.
const CAPABILITIES: u8 = 2;

/// RFC 9072 §2: precedes parameters whose lengths have two octets.
const EXTENDED: u8 = 255;

const MULTI_PROTOCOL: u8 = 1;
const ROUTE_REFRESH: u8 = 2;
const EXTENDED_NEXT_HOP: u8 = 5;
const EXTENDED_MESSAGE: u8 = 6;
const GRACEFUL_RESTART: u8 = 64;
const FOUR_OCTET_AS: u8 = 65;
const ENHANCED_ROUTE_REFRESH: u8 = 70;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Open {
    /// [`AS_TRANS`] if the number needs four octets.
    pub my_as: u16,
    /// Seconds: 0 or at least 3.
    pub hold_time: u16,
    pub identifier: Ipv4Addr,
    pub capabilities: Capabilities,
}

/// The supported capabilities. Unknown and malformed ones are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Capabilities {
    /// RFC 4760. Empty means IPv4 unicast.
    pub families: Vec<Family>,
    /// RFC 2918.
    pub route_refresh: bool,
    /// RFC 7313.
    pub enhanced_route_refresh: bool,
    /// RFC 8654.
    pub extended_message: bool,
    /// RFC 6793.
    pub four_octet_as: Option<u32>,
    /// RFC 8950: IPv4 unicast routes may have IPv6 next hops.
    pub extended_next_hop: bool,
    pub graceful_restart: Option<GracefulRestart>,
}

/// RFC 4724 §3.
///
/// The Notification bit of RFC 8538 is never set. With it, a peer would also keep the routes after its hold timer has expired, and so send
/// traffic to a dead node for the restart time on top of the hold time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GracefulRestart {
    /// The sender has restarted.
    pub restarted: bool,
    /// Seconds, at most 4095.
    pub time: u16,
}

impl Open {
    pub fn new(asn: u32, hold_time: u16, identifier: Ipv4Addr, capabilities: Capabilities) -> Self {
        Self {
            my_as: u16::try_from(asn).unwrap_or(AS_TRANS),
            hold_time,
            identifier,
            capabilities,
        }
    }

    pub fn asn(&self) -> u32 {
        self.capabilities.four_octet_as.unwrap_or(self.my_as.into())
    }

    pub(super) fn decode(mut body: &[u8]) -> Result<Self, Error> {
        let mut header = body.split_off(..9).ok_or(Error::Open)?;
        let (version, my_as, hold_time) = (header.get_u8(), header.get_u16(), header.get_u16());
        if version != VERSION {
            return Err(Error::Version(version));
        }
        let open = Self {
            my_as,
            hold_time,
            identifier: header.get_u32().into(),
            capabilities: read_capabilities(body)?,
        };
        // RFC 4271 §6.2: MUST reject Hold Time values of one or two seconds.
        if matches!(hold_time, 1 | 2) {
            return Err(Error::HoldTime(hold_time));
        }
        // RFC 6286 §2.2.
        if open.identifier.is_unspecified() {
            return Err(Error::Identifier(open.identifier));
        }
        Ok(open)
    }

    pub fn encode(&self) -> Vec<u8> {
        let capabilities = self.capabilities.encode();
        let mut body = vec![VERSION];
        body.extend(self.my_as.to_be_bytes());
        body.extend(self.hold_time.to_be_bytes());
        body.extend(self.identifier.octets());
        // Our capabilities are shorter than 80 octets.
        match u8::try_from(capabilities.len()) {
            Ok(length @ 1..=253) => {
                body.extend([length + 2, CAPABILITIES, length]);
                body.extend(capabilities);
            }
            _ => body.push(0),
        }
        encode(kind::OPEN, &body)
    }
}

/// The capabilities in the optional parameters.
fn read_capabilities(mut octets: &[u8]) -> Result<Capabilities, Error> {
    let is_extended = matches!(octets, [1..=255, EXTENDED, ..]);
    let take = if is_extended {
        take_with_u16_length
    } else {
        take_with_u8_length
    };
    if is_extended {
        octets = &octets[2..];
    }
    let parameters = take(&mut octets).filter(|_| octets.is_empty());
    let mut parameters = parameters.ok_or(Error::Open)?;
    let mut capabilities = Capabilities::default();
    while let Some(kind) = parameters.split_off_first() {
        let mut parameter = take(&mut parameters).ok_or(Error::Open)?;
        if *kind != CAPABILITIES {
            return Err(Error::OptionalParameter(*kind));
        }
        while let Some(code) = parameter.split_off_first() {
            let value = take_with_u8_length(&mut parameter).ok_or(Error::Open)?;
            // Without its AS number the peer cannot be identified.
            if capabilities.read(*code, value).is_none() && *code == FOUR_OCTET_AS {
                return Err(Error::Open);
            }
        }
    }
    Ok(capabilities)
}

impl Capabilities {
    /// Whether routes of this family are exchanged.
    pub fn supports(&self, family: Family) -> bool {
        let is_default = self.families.is_empty() && family == Family::IPV4_UNICAST;
        is_default || self.families.contains(&family)
    }

    /// Adds one capability; `None`: it is malformed.
    fn read(&mut self, code: u8, value: &[u8]) -> Option<()> {
        match code {
            MULTI_PROTOCOL => {
                let [high, low, _reserved, safi] = *value.first_chunk()?;
                let afi = u16::from_be_bytes([high, low]);
                self.families.push(Family { afi, safi });
            }
            ROUTE_REFRESH => self.route_refresh = true,
            EXTENDED_NEXT_HOP => {
                // IPv4, unicast, next hop IPv6.
                let mut entries = value.chunks(6);
                self.extended_next_hop |= entries.any(|entry| entry == [0, 1, 0, 1, 0, 2]);
            }
            EXTENDED_MESSAGE => self.extended_message = true,
            GRACEFUL_RESTART => {
                let field = u16::from_be_bytes(*value.first_chunk()?);
                self.graceful_restart = Some(GracefulRestart {
                    restarted: field & 0x8000 != 0,
                    time: field & 0x0fff,
                });
            }
            FOUR_OCTET_AS => self.four_octet_as = Some(u32::from_be_bytes(*value.first_chunk()?)),
            ENHANCED_ROUTE_REFRESH => self.enhanced_route_refresh = true,
            _ => {}
        }
        Some(())
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for family in &self.families {
            let [high, low] = family.afi.to_be_bytes();
            out.extend_from_slice(&[MULTI_PROTOCOL, 4, high, low, 0, family.safi]);
        }
        for (supported, code) in [
            (self.route_refresh, ROUTE_REFRESH),
            (self.enhanced_route_refresh, ENHANCED_ROUTE_REFRESH),
            (self.extended_message, EXTENDED_MESSAGE),
        ] {
            if supported {
                out.extend_from_slice(&[code, 0]);
            }
        }
        if let Some(asn) = self.four_octet_as {
            out.extend_from_slice(&[FOUR_OCTET_AS, 4]);
            out.extend_from_slice(&asn.to_be_bytes());
        }
        if self.extended_next_hop {
            out.extend_from_slice(&[EXTENDED_NEXT_HOP, 6, 0, 1, 0, 1, 0, 2]);
        }
        if let Some(restart) = self.graceful_restart {
            let field = u16::from(restart.restarted) << 15 | restart.time.min(0x0fff);
            let length = u8::try_from(2 + 4 * self.families.len()).unwrap_or(2);
            out.extend_from_slice(&[GRACEFUL_RESTART, length]);
            out.extend_from_slice(&field.to_be_bytes());
            for family in &self.families {
                let [high, low] = family.afi.to_be_bytes();
                // The Forwarding State bit: the kernel forwards packets while the speaker restarts.
                out.extend_from_slice(&[high, low, family.safi, 0x80]);
            }
        }
        out
    }
}
