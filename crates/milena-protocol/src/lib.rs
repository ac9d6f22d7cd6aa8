//! The Kafka wire protocol: frames, versions old and new. No I/O.
//!
//! The way of a request: [`frame::split_frame`] cuts it out of the stream,
//! [`RequestHead::parse`] says which API and version it is, and
//! [`decode_request`] makes the `kafka-protocol` crate's struct of it, whatever
//! the version. The way back is [`response_frame`]. Produce and the answer to Fetch, which carry records, have codecs of
//! their own: [`ProduceRequest`], [`ProduceAnswer`] and [`FetchAnswer`].

mod api;
mod codec;
mod fetch_response;
mod form;
pub mod frame;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gather;
mod head;
mod later;
pub mod legacy;
pub mod messages;
mod produce_request;
mod produce_response;
mod shape;

pub use api::{API_COUNT, ApiRequest, request_header_version, response_header_version, supported_versions};
pub use codec::{
    DecodeError, EncodeError, decode_request, decode_request_within, encode_response, response_frame,
};
pub use fetch_response::{FetchAnswer, FetchedPartition, FetchedTopic, Records};
pub use form::LeaderEndpoint;
pub use frame::{FrameError, split_frame};
pub use gather::{FileRange, FramePiece, FrameWriter, ResponseFrame};
pub use head::{HeadError, RequestHead};
pub use kafka_protocol::messages::ApiKey;
pub use kafka_protocol::protocol::{StrBytes, VersionRange};
pub use produce_request::{ProduceRequest, ProducedPartition, ProducedTopic, ProducedTopics};
pub use produce_response::{PartitionAnswer, ProduceAnswer};
pub use shape::{MAX_ELEMENTS, Problem, ShapeError};
