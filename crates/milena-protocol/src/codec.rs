//! Decodes request bodies and encodes response frames.

use bytes::Bytes;
use kafka_protocol::protocol::buf::ByteBufMut;
use kafka_protocol::protocol::{Encodable, Message};
use thiserror::Error;

use crate::api::{ApiRequest, last_version, response_header_version};
use crate::gather::{FrameWriter, ResponseFrame};
use crate::legacy::{Reader, Writer};
use crate::shape;

/// An error from decoding a request body.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// Neither the schema nor a codec in this crate supports the version.
    #[error("unsupported version {api_version} of API key {api_key}")]
    UnsupportedVersion {
        /// The API key.
        api_key: i16,
        /// The requested version.
        api_version: i16,
    },
    /// The body is not a valid request of this API and version.
    #[error("malformed request with API key {api_key} version {api_version}: {reason}")]
    Malformed {
        /// The API key.
        api_key: i16,
        /// The version of the request.
        api_version: i16,
        /// The invalid field and the reason.
        reason: String,
    },
}

/// An error from encoding a response. It always indicates a bug in the broker.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// The response does not match the schema of its version. For example, it sets a field that the version
    /// lacks, has a null in a non-nullable field, or has a string that is too long.
    #[error("cannot encode the response for API key {api_key} version {api_version}: {reason}")]
    Unencodable {
        /// The API key.
        api_key: i16,
        /// The version of the response.
        api_version: i16,
        /// The schema violation.
        reason: String,
    },
    /// The response is too large for the frame's length prefix, which is an `i32`.
    #[error("a response of {length} bytes does not fit into a frame")]
    TooLarge {
        /// The response's length in bytes.
        length: usize,
    },
}

/// Decodes a request body, which is what remains of the frame after [`crate::RequestHead::parse`].
///
/// Strings and records in the result keep the whole frame allocated. A handler must copy any that it keeps
/// after the request.
///
/// # Errors
/// Fails if the version is unsupported or the body is malformed.
pub fn decode_request<R: ApiRequest>(api_version: i16, body: &mut Bytes) -> Result<R, DecodeError> {
    decode_request_within(api_version, body, |_| Ok(()))
}

/// Decodes a request like [`decode_request`], but first calls `reserve` with the estimated memory in bytes.
///
/// The estimate covers the decoded request and one response entry per array element. Nothing is allocated
/// before `reserve` succeeds.
///
/// # Errors
/// Fails like [`decode_request`], or with the error from `reserve`.
pub fn decode_request_within<R: ApiRequest, E: From<DecodeError>>(
    api_version: i16,
    body: &mut Bytes,
    reserve: impl FnOnce(usize) -> Result<(), E>,
) -> Result<R, E> {
    let unsupported = DecodeError::UnsupportedVersion { api_key: R::KEY, api_version };
    if api_version < R::FIRST_VERSION || api_version > last_version::<R>() + R::LATER_VERSIONS {
        return Err(unsupported.into());
    }
    let measured = shape::measure(R::KEY, api_version, body).ok_or(unsupported)?;
    reserve(measured.map_err(|error| malformed(R::KEY, api_version, &error))?)?;
    Ok(decode_checked(api_version, body)?)
}

fn decode_checked<R: ApiRequest>(api_version: i16, body: &mut Bytes) -> Result<R, DecodeError> {
    let last = last_version::<R>();
    let decode = match api_version {
        older if older < R::VERSIONS.min => R::decode_legacy,
        newer if newer > last => R::decode_later,
        _ => return R::decode(body, api_version).map_err(|error| malformed(R::KEY, api_version, &error)),
    };
    decode(api_version, &mut Reader::new(std::mem::take(body)))
        .map_err(|error| malformed(R::KEY, api_version, &error))
}

/// Encodes a response header and body, without the length prefix.
///
/// # Errors
/// Returns [`EncodeError::Unencodable`] if the response cannot be represented in that version.
pub(crate) fn encode_response<R: ApiRequest>(
    api_version: i16,
    correlation_id: i32,
    response: &R::Response,
    buffer: &mut impl ByteBufMut,
) -> Result<(), EncodeError> {
    buffer.put_i32(correlation_id);
    if response_header_version(R::KEY, api_version) >= 1 {
        // Write the response header's tagged fields, of which there are none.
        buffer.put_u8(0);
    }
    if api_version < R::VERSIONS.min {
        return R::encode_legacy(api_version, response, &mut Writer::new(buffer))
            .map_err(|error| unencodable::<R>(api_version, &error));
    }
    if api_version > <R::Response as Message>::VERSIONS.max {
        return R::encode_later(api_version, response, &mut Writer::new(buffer))
            .map_err(|error| unencodable::<R>(api_version, &error));
    }
    response.encode(buffer, api_version).map_err(|error| unencodable::<R>(api_version, &error))
}

/// Encodes a response as a frame, including the length prefix.
///
/// # Errors
/// Fails if the response cannot be represented in that version or is too large.
pub fn response_frame<R: ApiRequest>(
    api_version: i16,
    correlation_id: i32,
    response: &R::Response,
) -> Result<ResponseFrame, EncodeError> {
    let mut frame = FrameWriter::default();
    encode_response::<R>(api_version, correlation_id, response, frame.tail())?;
    frame.into_frame()
}

pub(crate) fn malformed(api_key: i16, api_version: i16, reason: &impl ToString) -> DecodeError {
    DecodeError::Malformed { api_key, api_version, reason: reason.to_string() }
}

fn unencodable<R: ApiRequest>(api_version: i16, reason: &impl ToString) -> EncodeError {
    EncodeError::Unencodable { api_key: R::KEY, api_version, reason: reason.to_string() }
}

#[cfg(test)]
mod tests;
