//! Compressed responses of the API server.

use std::io::{self, BufReader, Read};

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use http::header::CONTENT_ENCODING;
use http::response::Parts;

/// Marks a request whose caller decompresses a successful response itself.
#[derive(Clone, Copy)]
pub(in crate::kubernetes) struct KeepCompressed;

/// Decompresses a body while it is read. Returns `None` if the body is not compressed.
pub(in crate::kubernetes) fn reader(parts: &Parts, body: &[u8]) -> Option<BufReader<impl Read>> {
    let encoding = parts.headers.get(CONTENT_ENCODING)?;
    (encoding == "gzip").then(|| BufReader::new(GzDecoder::new(body)))
}

pub(in crate::kubernetes) fn decompressed(parts: &Parts, body: &Bytes) -> io::Result<Bytes> {
    let Some(mut reader) = reader(parts, body) else {
        return Ok(body.clone());
    };
    let mut plain = Vec::new();
    reader.read_to_end(&mut plain)?;
    Ok(plain.into())
}
