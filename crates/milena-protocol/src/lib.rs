//! The Kafka wire protocol: framing and codecs for old and current API versions. This crate does no I/O.
//!
//! A request is handled in four steps:
//!
//! 1. [`frame::split_frame`] splits it off the byte stream.
//! 2. [`RequestHead::parse`] reads its API key and version.
//! 3. [`decode_request`] decodes the body into one struct per API, whatever the version.
//! 4. [`response_frame`] encodes the response as a [`ResponseFrame`].
//!
//! Produce requests, Produce responses and Fetch responses are on the data path and have dedicated codecs
//! that do not copy large record batches: [`ProduceRequest`], [`ProduceResponseWriter`] and
//! [`FetchResponseData`].
//!
//! Every length and count in a request is checked against the available bytes before anything is allocated,
//! so decoding takes memory proportional to the size of the request.

mod api;
pub mod client;
mod codec;
mod encoding;
mod fetch_response;
pub mod frame;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gather;
mod head;
pub mod legacy;
pub mod messages;
mod newer_versions;
mod produce_request;
mod produce_response;
mod shape;
pub mod tags;

pub use api::{API_COUNT, ApiRequest, request_header_version, response_header_version, supported_versions};
pub use codec::{DecodeError, EncodeError, decode_request, decode_request_within, response_frame};
pub use encoding::LeaderEndpoint;
pub use fetch_response::{FetchResponseData, FetchedPartition, FetchedTopic, Records};
pub use frame::{FrameError, split_frame};
pub use gather::{FileRange, FramePiece, FrameWriter, ResponseFrame};
pub use head::{HeadError, RequestHead};
pub use kafka_protocol::messages::ApiKey;
pub use kafka_protocol::protocol::{StrBytes, VersionRange};
pub use produce_request::{ProduceRequest, ProducedPartition, ProducedTopic, ProducedTopics};
pub use produce_response::{ProducePartitionResult, ProduceResponseWriter};
pub use shape::ShapeErrorKind;
