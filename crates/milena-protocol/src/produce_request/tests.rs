use kafka_protocol::messages::ProduceRequest as Reference;

use super::*;
use crate::decode_request;
use crate::shape::tests::{any_body, entropy, run};

type Topic = (ProducedTopic, Vec<ProducedPartition>);

fn read_all(request: &ProduceRequest) -> Vec<Topic> {
    let mut topics = request.topics();
    std::iter::from_fn(|| {
        let topic = topics.topic()?;
        Some((topic, std::iter::from_fn(|| topics.partition()).collect()))
    })
    .collect()
}

fn as_read(reference: &Reference) -> Vec<Topic> {
    let topics = reference.topic_data.iter().map(|topic| {
        let partitions = topic.partition_data.iter();
        let partitions = partitions.map(|partition| ProducedPartition {
            index: partition.index,
            records: partition.records.clone().unwrap_or_default(),
        });
        let named = ProducedTopic {
            name: Bytes::copy_from_slice(topic.name.as_bytes()),
            id: topic.topic_id,
            partition_count: topic.partition_data.len(),
        };
        (named, partitions.collect())
    });
    topics.collect()
}

#[test]
fn every_version_matches_the_schema_decoder() {
    for version in 0..=TOPIC_IDS {
        run(500, &entropy(), |entropy| {
            let body = any_body(ApiKey::Produce, version, &entropy);
            let request = ProduceRequest::read(version, body.clone()).unwrap();
            let reference: Reference = decode_request(version, &mut body.clone()).unwrap();
            assert_eq!((request.acks, request.timeout_ms), (reference.acks, reference.timeout_ms));
            assert_eq!(read_all(&request), as_read(&reference), "version {version}: {body:?}");
            // Unread partitions are skipped when the next topic is read.
            let mut topics = request.topics();
            assert_eq!(std::iter::from_fn(|| topics.topic()).count(), request.topic_count);
        });
    }
}

#[test]
fn truncated_or_unsupported_request_is_rejected() {
    let whole = any_body(ApiKey::Produce, 9, &[1; 40]);
    assert!(ProduceRequest::read(9, whole.clone()).is_ok());
    for length in 0..whole.len() {
        let cut = ProduceRequest::read(9, whole.slice(..length));
        assert!(matches!(cut, Err(DecodeError::Malformed { .. })), "{length} of {} bytes", whole.len());
    }
    let later = ProduceRequest::read(14, whole);
    assert!(matches!(later, Err(DecodeError::UnsupportedVersion { api_version: 14, .. })));
}
