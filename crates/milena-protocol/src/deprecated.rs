//! Deprecated aliases for renamed items.

use crate::{FetchResponseData, ProducePartitionResult, ProduceResponseWriter};

/// The former name of [`FetchResponseData`].
#[deprecated(note = "renamed to `FetchResponseData`")]
pub type FetchAnswer = FetchResponseData;

/// The former name of [`ProduceResponseWriter`].
#[deprecated(note = "renamed to `ProduceResponseWriter`")]
pub type ProduceAnswer<'a> = ProduceResponseWriter<'a>;

/// The former name of [`ProducePartitionResult`].
#[deprecated(note = "renamed to `ProducePartitionResult`")]
pub type PartitionAnswer<'a> = ProducePartitionResult<'a>;

/// Former name of `ShapeErrorKind`.
#[deprecated(note = "renamed to `ShapeErrorKind`")]
pub use crate::ShapeErrorKind as Problem;
