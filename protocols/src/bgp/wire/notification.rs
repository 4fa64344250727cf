//! NOTIFICATION: RFC 4271 §4.5.

use std::fmt;

use super::{HEADER, MAX_MESSAGE, encode, kind, take_with_u8_length};

/// Error codes.
pub mod code {
    pub const MESSAGE_HEADER: u8 = 1;
    pub const OPEN: u8 = 2;
    pub const UPDATE: u8 = 3;
    pub const HOLD_TIMER_EXPIRED: u8 = 4;
    pub const FINITE_STATE_MACHINE: u8 = 5;
    pub const CEASE: u8 = 6;
    /// RFC 7313.
    pub const ROUTE_REFRESH: u8 = 7;
    /// RFC 9687.
    pub const SEND_HOLD_TIMER_EXPIRED: u8 = 8;
}

/// The subcodes of Cease that this speaker sends or reads: RFC 4486, RFC 8538.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cease {
    AdministrativeShutdown = 2,
    PeerDeconfigured = 3,
    OtherConfigurationChange = 6,
    HardReset = 9,
}

/// Longest text from a peer that is logged, in characters.
const MAX_TEXT: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    pub code: u8,
    pub subcode: u8,
    pub data: Vec<u8>,
}

impl Notification {
    pub const fn new(code: u8, subcode: u8) -> Self {
        Self {
            code,
            subcode,
            data: Vec::new(),
        }
    }

    pub const fn cease(subcode: Cease) -> Self {
        Self::new(code::CEASE, subcode as u8)
    }

    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        let (&[code, subcode], data) = body.split_first_chunk()?;
        let data = data.to_vec();
        Some(Self {
            code,
            subcode,
            data,
        })
    }

    /// Truncates the data to [`MAX_MESSAGE`].
    pub fn encode(&self) -> Vec<u8> {
        let mut body = vec![self.code, self.subcode];
        body.extend(self.data.iter().take(MAX_MESSAGE - HEADER - 2));
        encode(kind::NOTIFICATION, &body)
    }

    /// The shutdown communication of the peer's operator: RFC 9003.
    fn text(&self) -> Option<&str> {
        if !matches!((self.code, self.subcode), (code::CEASE, 2 | 4)) {
            return None;
        }
        let text = std::str::from_utf8(take_with_u8_length(&mut &*self.data)?).ok();
        text.filter(|text| !text.is_empty())
    }
}

/// As in `Cease/Administrative Shutdown: "maintenance"`.
impl fmt::Display for Notification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = std::iter::once("").chain(NAMES.lines());
        let names = names.nth(self.code.into()).unwrap_or_default();
        let (code, subcode) = (self.code, self.subcode);
        let (name, subcodes) = names.split_once('/').unwrap_or((names, ""));
        let index = usize::from(subcode).wrapping_sub(1);
        match subcodes.split('/').nth(index) {
            _ if name.is_empty() => write!(f, "error code {code}/{subcode}")?,
            _ if subcode == 0 => f.write_str(name)?,
            None | Some("") => write!(f, "{name}/{subcode}")?,
            Some(subcode) => write!(f, "{name}/{subcode}")?,
        }
        if let Some(text) = self.text() {
            // Debug escapes control characters, so that a peer cannot write to an operator's terminal.
            let text: String = text.chars().take(MAX_TEXT).collect();
            write!(f, ": {text:?}")?;
        }
        if (self.code, self.subcode) == (code::CEASE, Cease::HardReset as u8)
            && let Some(inner) = Self::decode(&self.data)
            && inner.subcode != self.subcode
        {
            write!(f, ": {inner}")?;
        }
        Ok(())
    }
}

/// IANA's names of the error codes from 1 on, each with those of its subcodes from 1 on.
const NAMES: &str = "\
Message Header Error/Connection Not Synchronized/Bad Message Length/Bad Message Type
OPEN Message Error/Unsupported Version Number/Bad Peer AS/Bad BGP Identifier/\
Unsupported Optional Parameter/Authentication Failure/Unacceptable Hold Time/\
Unsupported Capability////Role Mismatch
UPDATE Message Error/Malformed Attribute List/Unrecognized Well-known Attribute/\
Missing Well-known Attribute/Attribute Flags Error/Attribute Length Error/\
Invalid ORIGIN Attribute/AS Routing Loop/Invalid NEXT_HOP Attribute/\
Optional Attribute Error/Invalid Network Field/Malformed AS_PATH
Hold Timer Expired
Finite State Machine Error/Receive Unexpected Message in OpenSent State/\
Receive Unexpected Message in OpenConfirm State/\
Receive Unexpected Message in Established State
Cease/Maximum Number of Prefixes Reached/Administrative Shutdown/Peer De-configured/\
Administrative Reset/Connection Rejected/Other Configuration Change/\
Connection Collision Resolution/Out of Resources/Hard Reset/BFD Down
ROUTE-REFRESH Message Error/Invalid Message Length
Send Hold Timer Expired";
