//! Checks a request against its *shape*, the wire layout of its fields, before it is decoded.
//!
//! The `kafka-protocol` decoders allocate for as many array elements as a request declares, without checking
//! that the elements are present, so a hostile count aborts the process. The shape check verifies that every
//! length fits, that only nullable fields are null, that known tagged fields have no trailing bytes, and that
//! the number of elements is bounded. A request that passes can be decoded in memory proportional to its
//! size.
//!
//! Simpler defenses do not work. A wrapper around the buffer cannot check counts, because the decoders read
//! them like any other integer. An allocator that rejects the allocation also aborts the process.

mod cluster;
mod configs;
mod data;
mod groups;
mod notation;
mod topics;
mod transactions;
mod walk;

use kafka_protocol::protocol::Request;
use thiserror::Error;

use crate::api::for_each_request;
use crate::messages::*;
pub(crate) use notation::{Shape, WireType, field};
use walk::Walk;

/// Maximum total number of array elements and tagged fields in a request.
///
/// An element may take 1 byte on the wire but about 200 bytes when decoded, so this bounds the memory that a
/// request costs beyond its own size. The largest legitimate requests, which commit or fetch every partition
/// of a cluster, stay well below the limit.
pub(crate) const MAX_ELEMENTS: usize = 1 << 18;

/// A mismatch between a request body and the shape of its API and version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{field}: {problem}")]
pub(crate) struct ShapeError {
    /// Kafka's name for the invalid field.
    pub field: &'static str,
    /// The reason why the field is invalid.
    pub problem: ShapeErrorKind,
}

/// The reason why a field is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ShapeErrorKind {
    /// The declared length exceeds the remaining bytes.
    #[error("expected {wanted} bytes or elements, but only {left} bytes remain")]
    Short {
        /// The declared length in bytes, or the declared number of elements.
        wanted: usize,
        /// Number of remaining bytes.
        left: usize,
    },
    /// The length is less than -1.
    #[error("invalid negative length {0}")]
    Negative(i32),
    /// The field is null, but is not nullable in this version.
    #[error("must not be null in this version")]
    Null,
    /// The presence byte of a nullable structure is neither 1 nor -1.
    #[error("presence byte must be 1 or -1")]
    Presence,
    /// A varint has more than 32 bits.
    #[error("varint is longer than 32 bits")]
    Varint,
    /// The request has more than [`MAX_ELEMENTS`] array elements and tagged fields in total.
    #[error("the request has more than {MAX_ELEMENTS} array elements")]
    TooManyElements,
    /// A tagged field has bytes after its value.
    #[error("{0} unexpected trailing bytes")]
    LeftOver(usize),
}

impl ShapeErrorKind {
    fn at(self, field: &'static str) -> ShapeError {
        ShapeError { field, problem: self }
    }
}

/// Checks a request's lengths and counts like [`measure`], without returning the memory estimate.
#[cfg(test)]
pub(crate) fn check(api_key: i16, version: i16, body: &[u8]) -> Option<Result<(), ShapeError>> {
    measure(api_key, version, body).map(|measured| measured.map(drop))
}

/// Checks the lengths and counts in `body` against the shape of the API and version. Returns the estimated
/// memory, in bytes, to decode the request and respond to each of its elements.
///
/// Returns `None` if the API has no shape.
pub(crate) fn measure(api_key: i16, version: i16, body: &[u8]) -> Option<Result<usize, ShapeError>> {
    let shape = shape_of(api_key)?;
    Some(Walk::new(shape, version, body).run(shape))
}

macro_rules! shapes {
    ($($request:ident $shape:path $(, $own:ident)?;)*) => {
        /// Returns the shape of an API's requests: the wire layout of their fields.
        fn shape_of(api_key: i16) -> Option<&'static Shape> {
            match api_key {
                $(<$request as Request>::KEY => Some(&$shape),)*
                _ => None,
            }
        }
    };
}
for_each_request!(shapes);

#[cfg(test)]
pub(crate) mod tests;
