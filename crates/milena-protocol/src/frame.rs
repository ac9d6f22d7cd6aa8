//! Framing: every request and response is prefixed with its length as a big-endian `i32`.

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;

/// Size of a frame's length prefix, in bytes.
pub const LENGTH_BYTES: usize = 4;

/// An error from splitting a byte stream into frames. The connection must be closed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The declared length exceeds the limit.
    #[error("request size of {length} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The declared length in bytes.
        length: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The declared length is negative.
    #[error("invalid request size {length}: must be between 0 and {limit} bytes")]
    Negative {
        /// The declared length in bytes.
        length: i32,
        /// The limit in bytes.
        limit: usize,
    },
    /// The stream starts with an HTTP method.
    #[error(
        "received what looks like an HTTP request, but this port expects the Kafka protocol (request size {length}, limit {limit} bytes)"
    )]
    Http {
        /// The first 4 bytes, interpreted as a length.
        length: i32,
        /// The limit in bytes.
        limit: usize,
    },
    /// The stream starts with a TLS handshake record.
    #[error(
        "received what looks like a TLS hello, but this port expects plaintext; check the client's security.protocol (request size {length}, limit {limit} bytes)"
    )]
    Tls {
        /// The first 4 bytes, interpreted as a length.
        length: i32,
        /// The limit in bytes.
        limit: usize,
    },
}

/// Removes the next complete frame from `buffer` and returns it without its length prefix.
///
/// Returns `None` if more bytes are needed. The frame shares the memory of `buffer`, so nothing is copied.
///
/// # Errors
/// Fails if the declared length is negative or exceeds `max_frame`.
pub fn split_frame(buffer: &mut BytesMut, max_frame: usize) -> Result<Option<Bytes>, FrameError> {
    let Some(length) = announced_length(buffer, max_frame)? else {
        return Ok(None);
    };
    if buffer.len() - LENGTH_BYTES < length {
        return Ok(None);
    }
    buffer.advance(LENGTH_BYTES);
    Ok(Some(buffer.split_to(length).freeze()))
}

fn announced_length(buffer: &[u8], limit: usize) -> Result<Option<usize>, FrameError> {
    let Some(first) = buffer.first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let length = i32::from_be_bytes(*first);
    match usize::try_from(length) {
        Ok(fits) if fits <= limit => Ok(Some(fits)),
        _ => Err(invalid_length_error(first, length, limit)),
    }
}

/// The first 4 bytes of HTTP requests, which are often sent to a Kafka port by mistake.
const HTTP_STARTS: [&[u8; LENGTH_BYTES]; 10] =
    [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"PATC", b"CONN", b"TRAC", b"PRI "];

fn invalid_length_error(first: &[u8; LENGTH_BYTES], length: i32, limit: usize) -> FrameError {
    // A TLS record of type handshake (22), versions 3.0 to 3.4.
    if matches!(first, [22, 3, 0..=4, _]) {
        return FrameError::Tls { length, limit };
    }
    if HTTP_STARTS.contains(&first) {
        return FrameError::Http { length, limit };
    }
    match usize::try_from(length) {
        Ok(length) => FrameError::TooLarge { length, limit },
        Err(_) => FrameError::Negative { length, limit },
    }
}

#[cfg(test)]
mod tests;
