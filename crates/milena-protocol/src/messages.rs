//! Request and response types. Re-exports those of the `kafka-protocol` crate, and defines the messages that
//! it lacks or has only in older versions.
//!
//! The types defined here have public fields and Kafka's defaults, but no `with_` methods: write `Name {
//! field, ..Default::default() }`. Unknown tagged fields are skipped.

mod extended;
mod notation;
mod share_fetch;
mod share_groups;
mod share_state;
mod streams_groups;
pub(crate) mod wire;

pub use extended::{
    api_versions_request::{self, ApiVersionsRequest},
    txn_offset_commit_request::{self, TxnOffsetCommitRequest},
    txn_offset_commit_response::{self, TxnOffsetCommitResponse},
};
pub use kafka_protocol::messages::*;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
pub use share_fetch::{
    share_acknowledge_request::{self, ShareAcknowledgeRequest},
    share_acknowledge_response::{self, ShareAcknowledgeResponse},
    share_fetch_request::{self, ShareFetchRequest},
    share_fetch_response::{self, ShareFetchResponse},
};
pub use share_groups::{
    alter_share_group_offsets_request::{self, AlterShareGroupOffsetsRequest},
    alter_share_group_offsets_response::{self, AlterShareGroupOffsetsResponse},
    delete_share_group_offsets_request::{self, DeleteShareGroupOffsetsRequest},
    delete_share_group_offsets_response::{self, DeleteShareGroupOffsetsResponse},
    describe_share_group_offsets_request::{self, DescribeShareGroupOffsetsRequest},
    describe_share_group_offsets_response::{self, DescribeShareGroupOffsetsResponse},
    share_group_describe_request::{self, ShareGroupDescribeRequest},
    share_group_describe_response::{self, ShareGroupDescribeResponse},
    share_group_heartbeat_request::{self, ShareGroupHeartbeatRequest},
    share_group_heartbeat_response::{self, ShareGroupHeartbeatResponse},
};
pub use share_state::{
    delete_share_group_state_request::{self, DeleteShareGroupStateRequest},
    delete_share_group_state_response::{self, DeleteShareGroupStateResponse},
    initialize_share_group_state_request::{self, InitializeShareGroupStateRequest},
    initialize_share_group_state_response::{self, InitializeShareGroupStateResponse},
    read_share_group_state_request::{self, ReadShareGroupStateRequest},
    read_share_group_state_response::{self, ReadShareGroupStateResponse},
    read_share_group_state_summary_request::{self, ReadShareGroupStateSummaryRequest},
    read_share_group_state_summary_response::{self, ReadShareGroupStateSummaryResponse},
    write_share_group_state_request::{self, WriteShareGroupStateRequest},
    write_share_group_state_response::{self, WriteShareGroupStateResponse},
};
pub use streams_groups::{
    streams_group_describe_request::{self, StreamsGroupDescribeRequest},
    streams_group_describe_response::{self, StreamsGroupDescribeResponse},
    streams_group_heartbeat_request::{self, StreamsGroupHeartbeatRequest},
    streams_group_heartbeat_response::{self, StreamsGroupHeartbeatResponse},
    streams_group_topology_description_update_request::{self, StreamsGroupTopologyDescriptionUpdateRequest},
    streams_group_topology_description_update_response::{
        self, StreamsGroupTopologyDescriptionUpdateResponse,
    },
};
pub use wire::RecordPieces;
use wire::{Input, Output, Wire};

use crate::codec::EncodeError;
use crate::gather::ResponseFrame;
use crate::shape::Shape;

/// Implements the `kafka-protocol` message traits for a struct, so that clients and the broker can treat all
/// messages alike.
macro_rules! message {
    ($name:ty, $min:literal, $max:literal, flexible $flexible:literal, header $header:literal) => {
        impl Message for $name {
            const VERSIONS: VersionRange = VersionRange { min: $min, max: $max };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $name {
            fn header_version(version: i16) -> i16 {
                $header + i16::from(version >= $flexible)
            }
        }

        impl Encodable for $name {
            fn encode<B: ByteBufMut>(&self, buffer: &mut B, version: i16) -> anyhow::Result<()> {
                check_version(Self::VERSIONS, version)?;
                let mut output = Output::new(version, version >= $flexible);
                self.write(&mut output);
                output.copy_to(buffer)
            }

            fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                let mut bytes = Vec::<u8>::new();
                self.encode(&mut bytes, version)?;
                Ok(bytes.len())
            }
        }

        impl Decodable for $name {
            fn decode<B: ByteBuf>(buffer: &mut B, version: i16) -> anyhow::Result<Self> {
                check_version(Self::VERSIONS, version)?;
                let length = buffer.remaining();
                let mut input =
                    Input { rest: buffer.peek_bytes(0..length), version, is_flexible: version >= $flexible };
                let mut message = Self::default();
                message.read(&mut input)?;
                buffer.advance(length - input.rest.len());
                Ok(message)
            }
        }
    };
}

/// Applies `message!` to a response type. Skips a type that is marked `as theirs` in `apis!`, which means
/// that the `kafka-protocol` crate defines it.
macro_rules! response {
    (theirs; $($arguments:tt)*) => {};
    (; $($arguments:tt)*) => { message!($($arguments)*); };
}

macro_rules! apis {
    ($($key:literal, $min:literal ..= $max:literal, flexible $flexible:literal: $request:ident => $response:ident $(as $whose:ident)?;)*) => {
        $(
            message!($request, $min, $max, flexible $flexible, header 1);
            response!($($whose)?; $response, $min, $max, flexible $flexible, header 0);

            impl Request for $request {
                const KEY: i16 = $key;
                type Response = $response;
            }

            impl $request {
                pub(crate) const SHAPE: Shape = Shape::of_structure($flexible, <Self as Wire>::KIND);
            }
        )*

        /// Returns whether this module defines the messages of the API. If it does and `kafka-protocol` does
        /// not know the API, callers can rely on all of its versions using the flexible encoding.
        pub(crate) fn is_defined_here(api_key: i16) -> bool {
            [$($key),*].contains(&api_key)
        }
    };
}

apis! {
    18, 0..=5, flexible 3: ApiVersionsRequest => ApiVersionsResponse as theirs;
    28, 0..=6, flexible 3: TxnOffsetCommitRequest => TxnOffsetCommitResponse;
    76, 1..=1, flexible 0: ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse;
    77, 1..=1, flexible 0: ShareGroupDescribeRequest => ShareGroupDescribeResponse;
    90, 0..=1, flexible 0: DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse;
    91, 0..=0, flexible 0: AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse;
    92, 0..=0, flexible 0: DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse;
    78, 1..=2, flexible 0: ShareFetchRequest => ShareFetchResponse;
    79, 1..=2, flexible 0: ShareAcknowledgeRequest => ShareAcknowledgeResponse;
    83, 0..=0, flexible 0: InitializeShareGroupStateRequest => InitializeShareGroupStateResponse;
    84, 0..=0, flexible 0: ReadShareGroupStateRequest => ReadShareGroupStateResponse;
    85, 0..=1, flexible 0: WriteShareGroupStateRequest => WriteShareGroupStateResponse;
    86, 0..=0, flexible 0: DeleteShareGroupStateRequest => DeleteShareGroupStateResponse;
    87, 0..=1, flexible 0: ReadShareGroupStateSummaryRequest => ReadShareGroupStateSummaryResponse;
    88, 0..=1, flexible 0: StreamsGroupHeartbeatRequest => StreamsGroupHeartbeatResponse;
    89, 0..=1, flexible 0: StreamsGroupDescribeRequest => StreamsGroupDescribeResponse;
    93, 0..=0, flexible 0: StreamsGroupTopologyDescriptionUpdateRequest => StreamsGroupTopologyDescriptionUpdateResponse;
}

fn check_version(known: VersionRange, version: i16) -> anyhow::Result<()> {
    anyhow::ensure!((known.min..=known.max).contains(&version), "unsupported version {version}");
    Ok(())
}

impl ShareFetchResponse {
    /// Encodes the response in the given version. Records in files and large buffers are referenced, not
    /// copied.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLarge`] if a value is too long for its length field.
    pub fn into_frame(self, version: i16, correlation_id: i32) -> Result<ResponseFrame, EncodeError> {
        let mut output = Output::for_response(version, correlation_id);
        self.write(&mut output);
        output.into_frame()
    }
}

#[cfg(test)]
mod tests;
