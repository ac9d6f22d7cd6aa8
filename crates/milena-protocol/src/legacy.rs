//! Codecs for the API versions that KIP-896 removed from Kafka's schemas. Clients older than Kafka 2.1 need
//! them.
//!
//! Requests are decoded into the `kafka-protocol` structs and responses are encoded from them, so a handler
//! sees one type for all versions. Two features have no equivalent in those structs:
//! - OffsetCommit v1 has a commit timestamp per partition. The arrival time is used instead.
//! - OffsetCommit v0 and OffsetFetch v0 stored offsets in ZooKeeper. They are treated as v1.

mod acls;
mod configs;
mod fetch;
mod list_offsets;
mod log_dirs;
mod offsets;
mod produce;
mod topics;
mod wire;

pub use list_offsets::max_num_offsets;
pub use wire::{Reader, WireError, Writer};

use kafka_protocol::protocol::Request;
use kafka_protocol::protocol::buf::ByteBufMut;

/// Decodes a version whose format is identical to the schema's oldest version.
fn decode_as_oldest<R: Request>(body: &mut Reader) -> Result<R, WireError> {
    body.schema(R::VERSIONS.min)
}

/// Encodes a version whose format is identical to the schema's oldest version.
fn encode_as_oldest<R: Request>(
    response: &R::Response,
    out: &mut Writer<impl ByteBufMut>,
) -> Result<(), WireError> {
    out.schema(response, R::VERSIONS.min)
}

#[cfg(test)]
mod tests;
