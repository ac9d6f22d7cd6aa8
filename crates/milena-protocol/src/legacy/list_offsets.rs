//! ListOffsets v0, which returns up to `max_num_offsets` offsets before a timestamp, newest first.
//!
//! The `kafka-protocol` structs hold only one offset per partition. The request therefore carries
//! `max_num_offsets` in `current_leader_epoch`, which v0 does not use, and the response carries several
//! offsets as consecutive entries for the same partition. An offset of -1 is omitted.

use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::protocol::buf::ByteBufMut;

use super::{Reader, WireError, Writer};
use crate::api::ApiRequest;

/// Returns the maximum number of offsets that a v0 request asks for in this partition.
pub fn max_num_offsets(requested: &ListOffsetsPartition) -> usize {
    usize::try_from(requested.current_leader_epoch).unwrap_or(0)
}

fn is_same_partition(one: &ListOffsetsPartitionResponse, next: &ListOffsetsPartitionResponse) -> bool {
    one.partition_index == next.partition_index && one.error_code == 0 && next.error_code == 0
}

impl ApiRequest for ListOffsetsRequest {
    const FIRST_VERSION: i16 = 0;
    /// Adds version 11, which the `kafka-protocol` crate lacks. It has the same format as version 10, and
    /// only adds a special timestamp value (KIP-1023).
    const LATER_VERSIONS: i16 = 1;

    fn decode_legacy(_version: i16, body: &mut Reader) -> Result<Self, WireError> {
        let partition = |body: &mut Reader| {
            Ok(ListOffsetsPartition::default()
                .with_partition_index(body.int32()?)
                .with_timestamp(body.int64()?)
                .with_current_leader_epoch(body.int32()?))
        };
        let topic = |body: &mut Reader| {
            Ok(ListOffsetsTopic::default()
                .with_name(body.string()?.into())
                .with_partitions(body.array(partition)?))
        };
        Ok(Self::default().with_replica_id(body.int32()?.into()).with_topics(body.array(topic)?))
    }

    fn encode_legacy(
        _version: i16,
        response: &Self::Response,
        out: &mut Writer<impl ByteBufMut>,
    ) -> Result<(), WireError> {
        out.array(&response.topics, |out, topic| {
            out.string(&topic.name)?;
            let partitions: Vec<_> = topic.partitions.chunk_by(is_same_partition).collect();
            out.array(&partitions, |out, responses| {
                let [first, ..] = responses else { return Ok(()) };
                out.int32(first.partition_index);
                out.int16(first.error_code);
                let offsets = responses.iter().map(|reply| reply.offset).filter(|offset| *offset >= 0);
                out.array(&offsets.collect::<Vec<_>>(), |out, offset| {
                    out.int64(*offset);
                    Ok(())
                })
            })
        })
    }
}
