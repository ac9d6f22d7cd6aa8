//! Codecs for API versions that are newer than the `kafka-protocol` schemas and differ from the last version
//! there.

use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::ByteBufMut;

use crate::api::ApiRequest;
use crate::legacy::{Reader, WireError, Writer};
use crate::messages::wire::{Input, Output};
use crate::messages::{
    AddRaftVoterRequest, ApiVersionsRequest, DeleteGroupsRequest, DeleteGroupsResponse,
    DescribeLogDirsResponse, GroupId, InitProducerIdRequest, OffsetCommitRequest, OffsetFetchRequest,
    TopicName, TransactionalId, WriteTxnMarkersRequest,
    add_raft_voter_request::Listener,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics},
    write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
};

/// The version 5 response has the same format as version 4.
impl ApiRequest for ApiVersionsRequest {
    const LATER_VERSIONS: i16 = 1;

    fn decode_later(version: i16, body: &mut Reader) -> Result<Self, WireError> {
        body.schema(version)
    }
}

impl ApiRequest for InitProducerIdRequest {
    const LATER_VERSIONS: i16 = 1;

    /// Version 6 can request two-phase commit (KIP-939).
    fn decode_later(version: i16, body: &mut Reader) -> Result<Self, WireError> {
        body.flexible(version, |input| {
            Ok(Self::default()
                .with_transactional_id(input.value::<Option<StrBytes>>()?.map(TransactionalId))
                .with_transaction_timeout_ms(input.value()?)
                .with_producer_id(input.value::<i64>()?.into())
                .with_producer_epoch(input.value()?)
                .with_enable_2_pc(input.value()?)
                .with_keep_prepared_txn(input.value()?))
        })
    }
}

impl ApiRequest for WriteTxnMarkersRequest {
    const LATER_VERSIONS: i16 = 1;

    /// Version 2 adds the transaction version (KIP-1228). Only Apache Kafka's coordinators set it, so it is
    /// ignored.
    fn decode_later(version: i16, body: &mut Reader) -> Result<Self, WireError> {
        let topic = |input: &mut Input| {
            Ok(WritableTxnMarkerTopic::default()
                .with_name(TopicName(input.value()?))
                .with_partition_indexes(input.value()?))
        };
        let marker = |input: &mut Input| {
            let marker = WritableTxnMarker::default()
                .with_producer_id(input.value::<i64>()?.into())
                .with_producer_epoch(input.value()?)
                .with_transaction_result(input.value()?)
                .with_topics(input.structures(topic)?.unwrap_or_default())
                .with_coordinator_epoch(input.value()?);
            let _transaction_version: i8 = input.value()?;
            Ok(marker)
        };
        body.flexible(version, |input| {
            Ok(Self::default().with_markers(input.structures(marker)?.unwrap_or_default()))
        })
    }
}

impl ApiRequest for AddRaftVoterRequest {
    const LATER_VERSIONS: i16 = 1;

    /// Version 1 adds `AckWhenCommitted` (KIP-1186). The field is ignored, because Milena rejects every
    /// AddRaftVoter request.
    fn decode_later(version: i16, body: &mut Reader) -> Result<Self, WireError> {
        let listener = |input: &mut Input| {
            Ok(Listener::default()
                .with_name(input.value()?)
                .with_host(input.value()?)
                .with_port(input.value()?))
        };
        body.flexible(version, |input| {
            let request = Self::default()
                .with_cluster_id(input.value()?)
                .with_timeout_ms(input.value()?)
                .with_voter_id(input.value()?)
                .with_voter_directory_id(input.value()?)
                .with_listeners(input.structures(listener)?.unwrap_or_default());
            let _ack_when_committed: bool = input.value()?;
            Ok(request)
        })
    }
}

impl ApiRequest for DeleteGroupsRequest {
    const LATER_VERSIONS: i16 = 1;

    /// Version 3 adds an error message. It is always null, because Kafka sets it only when a plugin fails and
    /// Milena has no plugins.
    fn encode_later(
        _version: i16,
        response: &DeleteGroupsResponse,
        out: &mut Writer<impl ByteBufMut>,
    ) -> Result<(), WireError> {
        out.flexible(|output| {
            output.value(&response.throttle_time_ms);
            output.structures(&response.results, |output, result| {
                output.value(&result.group_id.0);
                output.value(&result.error_code);
                output.value(&None::<StrBytes>);
            });
        })
    }
}

/// Decodes OffsetCommit version 10, which identifies topics by ID (KIP-848).
pub(crate) fn offset_commit(input: &mut Input) -> Result<OffsetCommitRequest, WireError> {
    let partition = |input: &mut Input| {
        Ok(OffsetCommitRequestPartition::default()
            .with_partition_index(input.value()?)
            .with_committed_offset(input.value()?)
            .with_committed_leader_epoch(input.value()?)
            .with_committed_metadata(input.value()?))
    };
    let topic = |input: &mut Input| {
        Ok(OffsetCommitRequestTopic::default()
            .with_topic_id(input.value()?)
            .with_partitions(input.structures(partition)?.unwrap_or_default()))
    };
    Ok(OffsetCommitRequest::default()
        .with_group_id(GroupId(input.value()?))
        .with_generation_id_or_member_epoch(input.value()?)
        .with_member_id(input.value()?)
        .with_group_instance_id(input.value()?)
        .with_topics(input.structures(topic)?.unwrap_or_default()))
}

/// Decodes OffsetFetch version 10, which identifies topics by ID (KIP-848).
pub(crate) fn offset_fetch(input: &mut Input) -> Result<OffsetFetchRequest, WireError> {
    let topic = |input: &mut Input| {
        Ok(OffsetFetchRequestTopics::default()
            .with_topic_id(input.value()?)
            .with_partition_indexes(input.value()?))
    };
    let group = |input: &mut Input| {
        Ok(OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(input.value()?))
            .with_member_id(input.value()?)
            .with_member_epoch(input.value()?)
            .with_topics(input.structures(topic)?))
    };
    Ok(OffsetFetchRequest::default()
        .with_groups(input.structures(group)?.unwrap_or_default())
        .with_require_stable(input.value()?))
}

/// Encodes DescribeLogDirs version 5, which reports whether a directory is cordoned (KIP-1066). Milena never
/// cordons a directory.
pub(crate) fn describe_log_dirs(response: &DescribeLogDirsResponse, output: &mut Output) {
    output.value(&response.throttle_time_ms);
    output.value(&response.error_code);
    output.structures(&response.results, |output, directory| {
        output.value(&directory.error_code);
        output.value(&directory.log_dir);
        output.structures(&directory.topics, |output, topic| {
            output.value(&topic.name.0);
            output.structures(&topic.partitions, |output, partition| {
                output.value(&partition.partition_index);
                output.value(&partition.partition_size);
                output.value(&partition.offset_lag);
                output.value(&partition.is_future_key);
            });
        });
        output.value(&directory.total_bytes);
        output.value(&directory.usable_bytes);
        output.value(&false);
    });
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::decode_request;

    #[test]
    fn init_producer_id_v6_decodes_two_phase_commit_fields() {
        let mut body = vec![4, b'o', b'n', b'e', 0, 0, 0, 9];
        body.extend_from_slice(&7_i64.to_be_bytes());
        body.extend_from_slice(&[0, 5, 1, 0]);
        // An unknown tagged field, as a newer client might send.
        body.extend_from_slice(&[1, 3, 2, 0, 0]);
        let decode =
            |body: &[u8]| decode_request::<InitProducerIdRequest>(6, &mut Bytes::copy_from_slice(body));
        let expected = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(
                kafka_protocol::protocol::StrBytes::from_static_str("one"),
            )))
            .with_transaction_timeout_ms(9)
            .with_producer_id(7.into())
            .with_producer_epoch(5)
            .with_enable_2_pc(true);
        assert_eq!(decode(&body), Ok(expected));
        body.truncate(body.len() - 6);
        assert!(decode(&body).is_err(), "keepPreparedTxn is missing");
        let nameless = [&[0], &[0; 14][..], &[0, 1, 0]].concat();
        let decoded = decode(&nameless).unwrap();
        assert!(decoded.transactional_id.is_none() && decoded.keep_prepared_txn && !decoded.enable_2_pc);
    }
}
