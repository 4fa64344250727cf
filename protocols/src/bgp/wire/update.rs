//! UPDATE: RFC 4271 §4.3, RFC 4760.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

use super::attributes::{MP_REACH_NLRI, MP_UNREACH_NLRI, OPTIONAL, put};
use super::{Error, Family, HEADER, MAX_MESSAGE, encode, kind, take_with_u16_length};

/// Checks an UPDATE from a peer. Path attributes cannot do harm, because the routes are not used.
pub(super) fn check(mut body: &[u8]) -> Result<(), Error> {
    let withdrawn = take_with_u16_length(&mut body).ok_or(Error::AttributeList)?;
    let _attributes = take_with_u16_length(&mut body).ok_or(Error::AttributeList)?;
    for mut prefixes in [withdrawn, body] {
        while let Some(length) = prefixes.split_off_first() {
            let octets = usize::from(length.div_ceil(8));
            if *length > 32 || prefixes.split_off(..octets).is_none() {
                return Err(Error::NetworkField);
            }
        }
    }
    Ok(())
}

/// The next hop in MP_REACH_NLRI: RFC 2545 §3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextHopV6 {
    pub global: Ipv6Addr,
    /// Present if the peer is on the same link.
    pub link_local: Option<Ipv6Addr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Announce,
    Withdraw,
    /// The attribute that contains the prefixes.
    MultiProtocol(u8),
}

/// Builds one UPDATE that announces prefixes with equal attributes, or withdraws prefixes, of one family.
#[derive(Debug, Clone)]
pub struct Builder {
    kind: Kind,
    attributes: Vec<u8>,
    /// The prefixes; in an MP attribute, what is before them as well.
    prefixes: Vec<u8>,
}

impl Builder {
    /// IPv4 prefixes with NEXT_HOP in `attributes`.
    pub const fn announce(attributes: Vec<u8>) -> Self {
        Self::new(Kind::Announce, attributes, Vec::new())
    }

    /// Prefixes in MP_REACH_NLRI: IPv6 (RFC 2545), or IPv4 with an IPv6 next hop (RFC 8950).
    pub fn announce_mp(family: Family, next_hop: &NextHopV6, attributes: Vec<u8>) -> Self {
        let [high, low] = family.afi.to_be_bytes();
        let mut prefixes = vec![high, low, family.safi, 16];
        prefixes.extend(next_hop.global.octets());
        if let Some(link_local) = next_hop.link_local {
            prefixes[3] = 32;
            prefixes.extend(link_local.octets());
        }
        prefixes.push(0);
        Self::new(Kind::MultiProtocol(MP_REACH_NLRI), attributes, prefixes)
    }

    /// `is_mp`: withdraws what was announced in MP_REACH_NLRI.
    pub fn withdraw(family: Family, is_mp: bool) -> Self {
        if !is_mp {
            return Self::new(Kind::Withdraw, Vec::new(), Vec::new());
        }
        let [high, low] = family.afi.to_be_bytes();
        let prefixes = vec![high, low, family.safi];
        Self::new(Kind::MultiProtocol(MP_UNREACH_NLRI), Vec::new(), prefixes)
    }

    const fn new(kind: Kind, attributes: Vec<u8>, prefixes: Vec<u8>) -> Self {
        Self {
            kind,
            attributes,
            prefixes,
        }
    }

    /// Adds a prefix; `false` if the message is full.
    pub fn push(&mut self, prefix: &IpNet) -> bool {
        // Header, two lengths, and the header of an MP attribute.
        const FIXED: usize = HEADER + 4 + 4;
        let octets = usize::from(prefix.prefix_len().div_ceil(8));
        if FIXED + self.attributes.len() + self.prefixes.len() + 1 + octets > MAX_MESSAGE {
            return false;
        }
        self.prefixes.push(prefix.prefix_len());
        match prefix.network() {
            IpAddr::V4(address) => self.prefixes.extend(address.octets().iter().take(octets)),
            IpAddr::V6(address) => self.prefixes.extend(address.octets().iter().take(octets)),
        }
        true
    }

    pub fn finish(self) -> Vec<u8> {
        let (mut withdrawn, mut attributes, mut announced) = (Vec::new(), Vec::new(), Vec::new());
        match self.kind {
            Kind::Announce => announced = self.prefixes,
            Kind::Withdraw => withdrawn = self.prefixes,
            // RFC 7606 §5.1: the first attribute.
            Kind::MultiProtocol(kind) => put(&mut attributes, OPTIONAL, kind, &self.prefixes),
        }
        attributes.extend(self.attributes);
        let mut body = Vec::new();
        for field in [withdrawn, attributes] {
            let length = u16::try_from(field.len()).unwrap_or(u16::MAX);
            body.extend(length.to_be_bytes());
            body.extend(field);
        }
        body.extend(announced);
        encode(kind::UPDATE, &body)
    }
}

/// RFC 4724 §2.
pub fn end_of_rib(family: Family) -> Vec<u8> {
    Builder::withdraw(family, family != Family::IPV4_UNICAST).finish()
}
