use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    BrokerId, ProduceRequest, ProduceResponse, TopicName,
    produce_response::{
        BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
        TopicProduceResponse,
    },
};
use kafka_protocol::protocol::StrBytes;

use super::*;
use crate::{FramePiece, response_frame};

const ID: Uuid = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

/// Builds a partition that uses every field of `version`, both as our type and as the `kafka-protocol` type.
fn partition(
    version: i16,
    index: i32,
    refused: &[(i32, String)],
) -> (ProducePartitionResult<'_>, PartitionProduceResponse) {
    let (messages, leaders) = (version >= MESSAGES, version >= LEADERS);
    let ours = ProducePartitionResult {
        index,
        error_code: 87,
        base_offset: 1 << 40,
        log_append_time_ms: 1_700_000_000_000,
        log_start_offset: 7,
        refused_records: refused,
        error_message: (index > 0).then_some("why"),
        leader: (index > 1).then_some((3, 9)),
    };
    let records = refused.iter().map(|(index, why)| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(*index)
            .with_batch_index_error_message(Some(StrBytes::from_string(why.clone())))
    });
    let mut theirs = PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(87)
        .with_base_offset(1 << 40)
        .with_log_append_time_ms(1_700_000_000_000)
        .with_log_start_offset(7);
    if messages {
        theirs =
            theirs.with_record_errors(records.collect()).with_error_message((index > 0).then(|| text("why")));
    }
    if let Some((id, epoch)) = ours.leader.filter(|_| leaders) {
        let leader = LeaderIdAndEpoch::default().with_leader_id(BrokerId(id)).with_leader_epoch(epoch);
        theirs = theirs.with_current_leader(leader);
    }
    (ours, theirs)
}

fn theirs(version: i16, topics: Vec<TopicProduceResponse>, endpoints: &[LeaderEndpoint]) -> Vec<u8> {
    let mut response = ProduceResponse::default().with_responses(topics);
    if version >= LEADERS {
        let endpoints = endpoints.iter().map(|endpoint| {
            NodeEndpoint::default()
                .with_node_id(BrokerId(endpoint.node_id))
                .with_host(StrBytes::from_string(endpoint.host.clone()))
                .with_port(endpoint.port)
                .with_rack(endpoint.rack.clone().map(StrBytes::from_string))
        });
        response = response.with_node_endpoints(endpoints.collect());
    }
    let mut frame = response_frame::<ProduceRequest>(version, 5, &response).unwrap();
    let mut bytes = Vec::new();
    while let Some(FramePiece::Memory(piece)) = frame.pop_piece() {
        bytes.extend_from_slice(&piece);
    }
    bytes
}

#[test]
fn every_version_matches_the_schema_encoder() {
    let refused = [(2, "no key".to_owned()), (300, "too old".to_owned())];
    let endpoints = [None, Some("zone-a".to_owned())].map(|rack| LeaderEndpoint {
        node_id: 3,
        host: "host".to_owned(),
        port: 9092,
        rack,
    });
    // Previous contents of the buffer must not appear in the response.
    let mut ours = vec![1; 100];
    for version in 0..=TOPIC_IDS {
        for counts in [&[][..], &[0], &[1], &[3, 0, 2]] {
            let mut response = ProduceResponseWriter::begin(&mut ours, version, 5, counts.len());
            let mut topics = Vec::new();
            for count in counts {
                response.topic(b"orders", ID, *count).unwrap();
                let partitions = (0..*count).map(|index| {
                    let (ours, theirs) = partition(version, i32::try_from(index).unwrap(), &refused);
                    response.partition(&ours).unwrap();
                    theirs
                });
                let topic = TopicProduceResponse::default().with_partition_responses(partitions.collect());
                topics.push(match version {
                    TOPIC_IDS.. => topic.with_topic_id(ID),
                    _ => topic.with_name(TopicName(text("orders"))),
                });
            }
            let endpoints = &endpoints[..counts.len().min(2)];
            response.end(endpoints, 0).unwrap();
            assert_eq!(ours, theirs(version, topics, endpoints), "version {version}, partitions {counts:?}");
            assert_eq!(usize::try_from(Bytes::copy_from_slice(&ours).get_i32()).unwrap(), ours.len() - 4);
        }
    }
}
