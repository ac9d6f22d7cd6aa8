//! Parses request headers. Parsing succeeds for unknown APIs and versions too, so that the broker can
//! respond.

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::StrBytes;
use milena_records::varint::{self, VarintError};
use thiserror::Error;

use crate::api::request_header_version;

/// A request header of version 0 to 2 (`RequestHeader.json`), without its tagged fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHead {
    /// The API key, which may be unknown.
    pub api_key: i16,
    /// The API version, which may be unsupported.
    pub api_version: i16,
    /// The correlation ID to echo in the response.
    pub correlation_id: i32,
    /// The client ID. `None` if it is null or the header version has no such field.
    pub client_id: Option<StrBytes>,
}

/// An error from parsing a request header. Without a header, no response can be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum HeadError {
    /// The frame ends within the header.
    #[error("request header is truncated at {0}")]
    Short(&'static str),
    /// The length of the client ID is less than -1.
    #[error("request header has an invalid client ID length of {0}")]
    ClientIdLength(i16),
    /// A varint is longer than 5 bytes.
    #[error("request header has a varint longer than 5 bytes in {0}")]
    Varint(&'static str),
}

impl RequestHead {
    /// Parses the header and leaves the request body in `frame`.
    ///
    /// An unknown API key is assumed to use header version 1, which all APIs but one started with.
    ///
    /// # Errors
    /// Fails if the header is truncated or malformed.
    pub fn parse(frame: &mut Bytes) -> Result<Self, HeadError> {
        let short = HeadError::Short;
        let api_key = frame.try_get_i16().map_err(|_| short("the API key"))?;
        let api_version = frame.try_get_i16().map_err(|_| short("the API version"))?;
        let correlation_id = frame.try_get_i32().map_err(|_| short("the correlation id"))?;
        let header_version = request_header_version(api_key, api_version);
        let client_id = if header_version >= 1 { client_id(frame)? } else { None };
        if header_version >= 2 {
            skip_tagged_fields(frame)?;
        }
        Ok(Self { api_key, api_version, correlation_id, client_id })
    }
}

fn client_id(frame: &mut Bytes) -> Result<Option<StrBytes>, HeadError> {
    let short = HeadError::Short("the client id");
    let length = frame.try_get_i16().map_err(|_| short)?;
    if length == -1 {
        return Ok(None);
    }
    let length = usize::try_from(length).map_err(|_| HeadError::ClientIdLength(length))?;
    let text = take_bytes(frame, length).ok_or(short)?;
    // Accept invalid UTF-8, because the client ID is only used for logs and quotas.
    let text = StrBytes::from_utf8(text.clone())
        .unwrap_or_else(|_| StrBytes::from_string(String::from_utf8_lossy(&text).into_owned()));
    Ok(Some(text))
}

/// Skips the tagged fields at the end of a structure that has no known tags (KIP-482).
pub(crate) fn skip_tagged_fields(frame: &mut Bytes) -> Result<(), HeadError> {
    const AT: &str = "the tagged fields";
    let count = varint(frame, AT)?;
    // Each field takes at least 2 bytes, so the frame size bounds this loop even if the count is huge.
    for _ in 0..count {
        varint(frame, AT)?;
        let size = varint(frame, AT)?;
        let size = usize::try_from(size).map_err(|_| HeadError::Short(AT))?;
        take_bytes(frame, size).ok_or(HeadError::Short(AT))?;
    }
    Ok(())
}

/// Reads an unsigned 32-bit varint. `at` names the field in errors.
pub(crate) fn varint(frame: &mut Bytes, at: &'static str) -> Result<u32, HeadError> {
    let mut rest = frame.chunk();
    let value = varint::read_u32(&mut rest);
    let consumed = frame.len() - rest.len();
    frame.advance(consumed);
    value.map_err(|error| match error {
        VarintError::Truncated => HeadError::Short(at),
        VarintError::Overlong => HeadError::Varint(at),
    })
}

fn take_bytes(frame: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= frame.len()).then(|| frame.split_to(length))
}

#[cfg(test)]
mod tests;
