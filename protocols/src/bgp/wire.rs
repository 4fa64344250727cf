//! BGP messages: framing, decoding and encoding (RFC 4271 §4).
//!
//! The speaker ignores received routes. It only validates the lengths and prefixes of an UPDATE.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use bytes::Buf as _;

pub mod attributes;
mod notification;
mod open;
pub mod update;

#[cfg(test)]
mod tests;

pub use notification::{Cease, Notification, code};
pub use open::{Capabilities, GracefulRestart, Open};

use super::Families;

/// Length of the header: marker, length, type.
pub const HEADER: usize = 19;

/// The longest message that we send, and the longest OPEN: RFC 4271 §4. Other messages that we receive may have up to 65,535 octets
/// (RFC 8654). We send none of those: FRR before 10.7 rejects them if it has `timers delayopen`, although it offers to receive them.
pub const MAX_MESSAGE: usize = 4096;

const MARKER: [u8; 16] = [0xff; 16];

/// Why a message ends the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("Connection Not Synchronized: peer does not speak BGP, or data was lost")]
    Marker,
    #[error("Bad Message Length: {0}")]
    Length(u16),
    #[error("Bad Message Type: {0}")]
    Type(u8),
    #[error("Unsupported Version Number: {0}")]
    Version(u8),
    #[error("Bad Peer AS: received AS {received}, expected {}", describe_expected_as(*expected))]
    PeerAs { received: u32, expected: u32 },
    #[error("Bad BGP Identifier: {0}")]
    Identifier(Ipv4Addr),
    #[error("Unsupported Optional Parameter: {0}")]
    OptionalParameter(u8),
    #[error("Unacceptable Hold Time: {0} s")]
    HoldTime(u16),
    #[error("OPEN Message Error: malformed optional parameters")]
    Open,
    #[error("Malformed Attribute List")]
    AttributeList,
    #[error("Invalid Network Field")]
    NetworkField,
    #[error("ROUTE-REFRESH Message Error: invalid length")]
    RouteRefreshLength,
}

/// See [`Params::peer_asn`](super::Params::peer_asn).
fn describe_expected_as(asn: u32) -> String {
    match asn {
        0 => "another AS than the node's, because dynamicASN is external".to_owned(),
        _ => format!("AS {asn}"),
    }
}

impl Error {
    /// The NOTIFICATION to send: RFC 4271 §6. `message` is the one with the error.
    pub fn notification(self, message: &[u8]) -> Notification {
        let (code, subcode, data) = match self {
            Self::Marker => (code::MESSAGE_HEADER, 1, Vec::new()),
            Self::Length(length) => (code::MESSAGE_HEADER, 2, length.to_be_bytes().to_vec()),
            Self::Type(kind) => (code::MESSAGE_HEADER, 3, vec![kind]),
            Self::Open => (code::OPEN, 0, Vec::new()),
            // The largest supported version, two octets.
            Self::Version(_) => (code::OPEN, 1, vec![0, 4]),
            // FRR and others add the number, although RFC 4271 defines no data.
            Self::PeerAs { received, .. } => {
                let data = match u16::try_from(received) {
                    Ok(short) => short.to_be_bytes().to_vec(),
                    Err(_) => received.to_be_bytes().to_vec(),
                };
                (code::OPEN, 2, data)
            }
            Self::Identifier(_) => (code::OPEN, 3, Vec::new()),
            Self::OptionalParameter(_) => (code::OPEN, 4, Vec::new()),
            Self::HoldTime(_) => (code::OPEN, 6, Vec::new()),
            Self::AttributeList => (code::UPDATE, 1, Vec::new()),
            Self::NetworkField => (code::UPDATE, 10, Vec::new()),
            // RFC 7313 §5: the complete message.
            Self::RouteRefreshLength => (code::ROUTE_REFRESH, 1, message.to_vec()),
        };
        Notification {
            code,
            subcode,
            data,
        }
    }
}

/// AFI and SAFI: RFC 4760 §3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Family {
    pub afi: u16,
    pub safi: u8,
}

impl Family {
    pub const IPV4_UNICAST: Self = Self { afi: 1, safi: 1 };
    pub const IPV6_UNICAST: Self = Self { afi: 2, safi: 1 };

    /// The unicast family of an address.
    pub const fn unicast(address: &IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::IPV4_UNICAST,
            IpAddr::V6(_) => Self::IPV6_UNICAST,
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::IPV4_UNICAST => f.write_str("IPv4 unicast"),
            Self::IPV6_UNICAST => f.write_str("IPv6 unicast"),
            Self { afi, safi } => write!(f, "AFI {afi} SAFI {safi}"),
        }
    }
}

/// Negotiated capabilities that affect the encoding. The default is used until both OPENs are exchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Context {
    /// An internal peer gets LOCAL_PREF (RFC 4271 §5.1.5).
    pub internal: bool,
    /// AS numbers have four octets in AS_PATH (RFC 6793).
    pub four_octet_as: bool,
    /// The routes sent after a ROUTE-REFRESH are enclosed in BoRR and EoRR (RFC 7313).
    pub enhanced_route_refresh: bool,
    pub families: Families,
    /// IPv4 routes may have IPv6 next hops (RFC 8950).
    pub extended_next_hop: bool,
}

impl Context {
    pub fn negotiate(ours: &Open, theirs: &Open) -> Self {
        let both = |supports: fn(&Capabilities) -> bool| {
            supports(&ours.capabilities) && supports(&theirs.capabilities)
        };
        Self {
            internal: ours.asn() == theirs.asn(),
            four_octet_as: both(|side| side.four_octet_as.is_some()),
            enhanced_route_refresh: both(|side| side.enhanced_route_refresh),
            families: Families {
                ipv4: both(|side| side.supports(Family::IPV4_UNICAST)),
                ipv6: both(|side| side.supports(Family::IPV6_UNICAST)),
            },
            extended_next_hop: both(|side| side.extended_next_hop),
        }
    }

    pub fn supports(&self, family: Family) -> bool {
        match family {
            Family::IPV4_UNICAST => self.families.ipv4,
            Family::IPV6_UNICAST => self.families.ipv6,
            _ => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    Open(Open),
    Update,
    Notification(Notification),
    Keepalive,
    RouteRefresh(RouteRefresh),
}

/// Values of the Type field.
pub mod kind {
    pub const OPEN: u8 = 1;
    pub const UPDATE: u8 = 2;
    pub const NOTIFICATION: u8 = 3;
    pub const KEEPALIVE: u8 = 4;
    pub const ROUTE_REFRESH: u8 = 5;
}

/// The Type field of a message.
pub fn kind_of(message: &[u8]) -> Option<u8> {
    message.get(HEADER - 1).copied()
}

/// Length of the first message in `buffer`; `None` if it is not complete yet.
///
/// # Errors
///
/// RFC 4271 §6.1: marker, length or type is invalid.
pub fn frame(buffer: &[u8]) -> Result<Option<usize>, Error> {
    if buffer.iter().zip(&MARKER).any(|(a, b)| a != b) {
        return Err(Error::Marker);
    }
    let Some([high, low, kind]) = buffer.get(16..).and_then(<[u8]>::first_chunk) else {
        return Ok(None);
    };
    let field = u16::from_be_bytes([*high, *low]);
    let length = usize::from(field);
    let valid = match *kind {
        kind::OPEN => (29..=MAX_MESSAGE).contains(&length),
        kind::UPDATE => length >= 23,
        kind::NOTIFICATION => length >= 21,
        kind::KEEPALIVE => length == HEADER,
        // RFC 7313 §5 defines a separate error for an invalid length.
        kind::ROUTE_REFRESH => length >= HEADER,
        unknown => return Err(Error::Type(unknown)),
    };
    if !valid {
        return Err(Error::Length(field));
    }
    Ok((buffer.len() >= length).then_some(length))
}

/// Decodes one message whose length [`frame`] has found.
///
/// # Errors
///
/// The message is malformed. After a malformed NOTIFICATION no NOTIFICATION may be sent (RFC 4271 §6.4).
pub fn decode(message: &[u8], context: &Context) -> Result<Message, Error> {
    let length = u16::try_from(message.len()).unwrap_or(u16::MAX);
    let (header, body) = message
        .split_first_chunk::<HEADER>()
        .ok_or(Error::Length(length))?;
    let [.., kind] = *header;
    Ok(match kind {
        kind::OPEN => Message::Open(Open::decode(body)?),
        kind::UPDATE => {
            update::check(body)?;
            Message::Update
        }
        kind::NOTIFICATION => {
            Message::Notification(Notification::decode(body).ok_or(Error::Length(length))?)
        }
        kind::KEEPALIVE => Message::Keepalive,
        kind::ROUTE_REFRESH => match RouteRefresh::decode(body) {
            Some(refresh) => Message::RouteRefresh(refresh),
            None if context.enhanced_route_refresh => return Err(Error::RouteRefreshLength),
            None => return Err(Error::Length(length)),
        },
        unknown => return Err(Error::Type(unknown)),
    })
}

fn encode(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(HEADER + body.len()).unwrap_or(u16::MAX);
    let [high, low] = length.to_be_bytes();
    [&MARKER[..], &[high, low, kind], body].concat()
}

/// Takes a field that follows its length in one octet. `None`: it is longer than what is left.
fn take_with_u8_length<'a>(octets: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = octets.split_off_first()?;
    octets.split_off(..usize::from(*length))
}

/// Like `take_with_u8_length`, with a length in two octets.
fn take_with_u16_length<'a>(octets: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = octets.try_get_u16().ok()?;
    octets.split_off(..usize::from(length))
}

pub fn keepalive() -> Vec<u8> {
    encode(kind::KEEPALIVE, &[])
}

/// ROUTE-REFRESH: RFC 2918, RFC 7313.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteRefresh {
    pub family: Family,
    pub subtype: u8,
}

impl RouteRefresh {
    /// Requests all routes.
    pub const REQUEST: u8 = 0;
    /// BoRR: the routes follow.
    pub const BEGIN: u8 = 1;
    /// EoRR: all routes were sent.
    pub const END: u8 = 2;

    fn decode(body: &[u8]) -> Option<Self> {
        let [high, low, subtype, safi] = *body.as_array()?;
        let afi = u16::from_be_bytes([high, low]);
        let family = Family { afi, safi };
        Some(Self { family, subtype })
    }

    pub fn encode(&self) -> Vec<u8> {
        let Family { afi, safi } = self.family;
        let [high, low] = afi.to_be_bytes();
        encode(kind::ROUTE_REFRESH, &[high, low, self.subtype, safi])
    }
}
