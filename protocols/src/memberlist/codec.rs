//! Framing, compression and encryption of messages.
//!
//! ```text
//! datagram   encrypt?( checksum?( compress?( message, or a compound of messages )))
//! stream     encrypt?( compress?( message ))
//! ```
//!
//! FerroLB sends no checksums and compresses only streams, which memberlist accepts.

use weezl::{BitOrder, LzwStatus};

use super::error::DecodeError;
use super::key::{Key, Nonce, OVERHEAD};
use super::message::{Map, Message, kind};

/// memberlist's budget for a datagram, so that it fits into an Ethernet frame.
pub(super) const MAX_PACKET: usize = 1400 - OVERHEAD;

/// The overhead of a message in a compound.
pub(super) const PART_OVERHEAD: usize = 2;

/// The maximum size of a decompressed datagram. Valid ones are smaller than 2 KiB.
const MAX_DATAGRAM: usize = 64 << 10;

/// Maximum sizes of a stream before and after decompression. 4,000 members need about 500 KiB, compressed a third of that.
pub(super) const MAX_STREAM: usize = 1 << 20;
const MAX_DECOMPRESSED: usize = 4 << 20;

/// The first size of the buffer for a decompressed message, which is enough for 100 members, and the factor by which the buffer grows.
const FIRST_BUFFER: usize = 16 << 10;
const BUFFER_GROWTH: usize = 16;

/// MetalLB always compresses streams. Without a key, uncompressed streams have to be parsed again from the start for each segment.
const MAX_UNCOMPRESSED: usize = 64 << 10;

/// Puts encoded messages into one datagram, not yet encrypted. The caller stays within [`MAX_PACKET`], so there are fewer than 128 parts.
/// memberlist before 0.3 misreads datagrams with more.
pub fn encode_datagram(parts: &[Vec<u8>]) -> Vec<u8> {
    if let [part] = parts {
        return part.clone();
    }
    let mut datagram = vec![kind::COMPOUND, u8::try_from(parts.len()).unwrap_or(u8::MAX)];
    for part in parts {
        let length = u16::try_from(part.len()).unwrap_or(u16::MAX);
        datagram.extend(length.to_be_bytes());
    }
    datagram.extend(parts.concat());
    datagram
}

/// Decodes the messages of a datagram. An invalid message does not affect the other ones.
pub fn decode_datagram(bytes: &[u8], key: Option<&mut Key>) -> Vec<Result<Message, DecodeError>> {
    unwrap_datagram(bytes, key)
        .and_then(|plain| match plain.split_first() {
            Some((&kind::COMPOUND, rest)) => split_compound(rest),
            _ => Ok(vec![Message::decode(&plain)]),
        })
        .unwrap_or_else(|error| vec![Err(error)])
}

fn unwrap_datagram(bytes: &[u8], key: Option<&mut Key>) -> Result<Vec<u8>, DecodeError> {
    let mut plain = match key {
        Some(key) => key.decrypt(&[], bytes)?,
        None => bytes.to_vec(),
    };
    if let Some(([kind::CRC, checksum @ ..], rest)) = plain.split_first_chunk::<5>() {
        if crc32fast::hash(rest).to_be_bytes() != *checksum {
            return Err(DecodeError::Malformed);
        }
        plain = rest.to_vec();
    }
    if let Some((&kind::COMPRESS, body)) = plain.split_first() {
        plain = decompress(body, MAX_DATAGRAM)?;
    }
    Ok(plain)
}

/// Number of parts, their lengths, the parts.
fn split_compound(rest: &[u8]) -> Result<Vec<Result<Message, DecodeError>>, DecodeError> {
    let (count, rest) = rest.split_first().ok_or(DecodeError::Truncated)?;
    let (lengths, mut parts) = rest
        .split_at_checked(2 * usize::from(*count))
        .ok_or(DecodeError::Truncated)?;
    let (lengths, _) = lengths.as_chunks::<2>();
    let mut messages = Vec::new();
    for length in lengths {
        let length = usize::from(u16::from_be_bytes(*length));
        let Some((part, rest)) = parts.split_at_checked(length) else {
            messages.push(Err(DecodeError::Truncated));
            break;
        };
        messages.push(Message::decode(part));
        parts = rest;
    }
    Ok(messages)
}

/// A message as it is written to a stream.
pub fn encode_stream(message: &Message, key: Option<&Key>, nonce: Nonce) -> Vec<u8> {
    let compressed = weezl::encode::Encoder::new(BitOrder::Lsb, 8)
        .encode(&message.encode())
        .expect("LZW with 8-bit codes encodes all bytes");
    let plain = Map::new(kind::COMPRESS, 2)
        .value("Algo", 0)
        .bytes("Buf", &compressed)
        .0;
    let Some(key) = key else {
        return plain;
    };
    let length = u32::try_from(OVERHEAD + plain.len()).unwrap_or(u32::MAX);
    let mut frame = vec![kind::ENCRYPT];
    frame.extend(length.to_be_bytes());
    let body = key.encrypt(nonce, &frame, &plain);
    frame.extend(body);
    frame
}

/// The message at the start of a stream; `None` if more bytes are needed.
///
/// The sender waits for a response without closing its side, so the end of the message follows from its content alone.
pub fn decode_stream(bytes: &[u8], key: Option<&mut Key>) -> Result<Option<Message>, DecodeError> {
    if bytes.len() > MAX_STREAM {
        return Err(DecodeError::TooLarge);
    }
    match (bytes.first(), key) {
        (None, _) => Ok(None),
        (Some(&kind::ENCRYPT), Some(key)) => decode_encrypted_stream(bytes, key),
        (Some(&kind::ENCRYPT), None) => Err(DecodeError::NoKey),
        (Some(_), Some(_)) => Err(DecodeError::WrongKey),
        (Some(_), None) => match decode_plain_stream(bytes) {
            Err(DecodeError::Truncated) => Ok(None),
            decoded => decoded.map(Some),
        },
    }
}

/// Type byte, length (u32), encrypted message.
fn decode_encrypted_stream(bytes: &[u8], key: &mut Key) -> Result<Option<Message>, DecodeError> {
    let Some((header, body)) = bytes.split_first_chunk::<5>() else {
        return Ok(None);
    };
    let [_, length @ ..] = *header;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > MAX_STREAM - header.len() {
        return Err(DecodeError::TooLarge);
    }
    match body.get(..length) {
        Some(body) => decode_plain_stream(&key.decrypt(header, body)?).map(Some),
        None => Ok(None),
    }
}

fn decode_plain_stream(plain: &[u8]) -> Result<Message, DecodeError> {
    match plain.split_first() {
        Some((&kind::COMPRESS, body)) => Message::decode(&decompress(body, MAX_DECOMPRESSED)?),
        _ if plain.len() > MAX_UNCOMPRESSED => Err(DecodeError::TooLarge),
        _ => Message::decode(plain),
    }
}

/// A compressed message: LZW as in GIF, with 8-bit literals.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Compressed<'a> {
    algo: u8,
    #[serde(borrow)]
    buf: &'a serde_bytes::Bytes,
}

fn decompress(body: &[u8], max: usize) -> Result<Vec<u8>, DecodeError> {
    let Compressed { algo: 0, buf } = rmp_serde::from_slice(body)? else {
        return Err(DecodeError::Malformed);
    };
    let mut decoder = weezl::decode::Decoder::new(BitOrder::Lsb, 8);
    let mut plain = Vec::new();
    let (mut read, mut written) = (0, 0);
    loop {
        if written == plain.len() {
            plain.resize((written * BUFFER_GROWTH).clamp(FIRST_BUFFER, max), 0);
        }
        let progress = decoder.decode_bytes(&buf[read..], &mut plain[written..]);
        read += progress.consumed_in;
        written += progress.consumed_out;
        match progress.status {
            Ok(LzwStatus::Done) => break,
            Ok(LzwStatus::Ok) if progress.consumed_in + progress.consumed_out > 0 => {}
            _ if written == max => return Err(DecodeError::TooLarge),
            _ => return Err(DecodeError::Malformed),
        }
    }
    plain.truncate(written);
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As memberlist 0.5 with a raised `UDPBufferSize`.
    #[test]
    fn decodes_compound_of_255_messages() {
        let message = Message::Error("x".to_owned());
        let datagram = encode_datagram(&vec![message.encode(); 255]);
        assert_eq!(decode_datagram(&datagram, None), vec![Ok(message); 255]);
    }
}
