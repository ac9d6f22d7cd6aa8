//! The shapes of requests, and the check of a request's bytes against them.
//!
//! Why: the schema crate's decoders reserve memory for as many array elements as the wire
//! announces, before they check whether these can be there, and abort the process on a hostile
//! number. So every request is walked along its shape first: all lengths fit, nothing is null that
//! may not be, nothing is left over, and the number of elements is bounded. What passes can be
//! decoded in memory proportional to its length.
//!
//! Nothing shorter does it: the decoders read a count by the same call of the buffer as any other number, so no buffer can check
//! counts alone, and an allocator that refuses aborts the process, too.

mod cluster;
mod data;
mod groups;
mod notation;
mod settings;
mod topics;
mod transactions;
mod walk;

use kafka_protocol::protocol::Request;
use thiserror::Error;

use crate::api::for_each_request;
use crate::messages::*;
pub(crate) use notation::{Shape, WireType, field};
use walk::Walk;

/// The most array elements and tagged fields that a request may have, over all arrays together.
///
/// An element takes up to some 200 bytes when decoded but may take one on the wire, so that this
/// bounds what a request costs beyond its own length. Kafka's largest legitimate requests, commits
/// and fetches of every partition of a cluster, stay well below.
pub const MAX_ELEMENTS: usize = 1 << 18;

/// Why bytes are no request of an API and version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{field}: {problem}")]
pub struct ShapeError {
    /// The field, by Kafka's name.
    pub field: &'static str,
    /// What is wrong with it.
    pub problem: Problem,
}

/// What can be wrong with a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Problem {
    /// More is announced than is there.
    #[error("{wanted} bytes or elements are announced, {left} bytes are left")]
    Short {
        /// The announced length in bytes, or the announced number of elements.
        wanted: usize,
        /// The bytes that are left.
        left: usize,
    },
    /// A length below -1.
    #[error("the length {0} is negative")]
    Negative(i32),
    /// Null where the version has no null.
    #[error("is null, which this version does not allow")]
    Null,
    /// A structure that may be null is preceded by neither 1 nor -1.
    #[error("is neither null nor present")]
    Presence,
    /// A variable-length number of more than 32 bits.
    #[error("a variable-length number is longer than 32 bits")]
    Varint,
    /// More than [`MAX_ELEMENTS`] array elements and tagged fields in all.
    #[error("the request has more than {MAX_ELEMENTS} array elements")]
    TooManyElements,
    /// Bytes after the end.
    #[error("{0} bytes are left over")]
    LeftOver(usize),
}

impl Problem {
    fn at(self, field: &'static str) -> ShapeError {
        ShapeError { field, problem: self }
    }
}

/// Checks a request like [`measure`], without the estimate.
#[cfg(test)]
pub(crate) fn check(api_key: i16, version: i16, body: &[u8]) -> Option<Result<(), ShapeError>> {
    measure(api_key, version, body).map(|measured| measured.map(drop))
}

/// Checks that `body` is exactly one request of the API and version, as far as lengths go. Returns the estimated
/// bytes of memory needed to decode it and to respond to each of its elements.
///
/// `None` where the API has no shape here.
pub(crate) fn measure(api_key: i16, version: i16, body: &[u8]) -> Option<Result<usize, ShapeError>> {
    let shape = shape_of(api_key)?;
    Some(Walk::new(shape, version, body).run(shape))
}

macro_rules! shapes {
    ($($request:ident $shape:path $(, $own:ident)?;)*) => {
        /// The shape of an API's requests.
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
