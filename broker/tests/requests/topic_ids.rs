//! Requests that identify topics by ID instead of by name (KIP-516).

use milena_test_support::wire::{Client, Process, TEST_TIMEOUT_MS, create, name};

use kafka_protocol::{
    ResponseError,
    messages::{
        DeleteTopicsRequest, MetadataRequest, TopicName, delete_topics_request::DeleteTopicState,
        metadata_request::MetadataRequestTopic,
    },
};
use uuid::Uuid;

const UNKNOWN: Uuid = Uuid::from_u128(7);

/// Returns the values that clients put in the topic name field when they identify a topic by ID. The Java
/// client sends an empty name in Metadata and null in DeleteTopics.
fn names_sent_with_id() -> [Option<TopicName>; 2] {
    [Some(name("")), None]
}

#[test]
fn topics_are_described_by_id() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let id = create(&mut client, "sample", 2);
    for version in 10..=13 {
        for beside in names_sent_with_id() {
            let requested = [id, UNKNOWN]
                .map(|id| MetadataRequestTopic::default().with_topic_id(id).with_name(beside.clone()));
            let response =
                client.ask(version, &MetadataRequest::default().with_topics(Some(requested.to_vec())));
            let [found, unknown] = response.topics.as_slice() else { panic!("{response:?}") };
            let context = format!("version {version}, beside the id {beside:?}");
            assert_eq!(
                (found.error_code, found.topic_id, &found.name),
                (0, id, &Some(name("sample"))),
                "{context}"
            );
            assert_eq!(found.partitions.len(), 2, "{context}");
            let code = ResponseError::UnknownTopicId.code();
            assert_eq!((unknown.error_code, unknown.topic_id), (code, UNKNOWN), "{context}");
        }
    }
    let all = client.ask(12, &MetadataRequest::default().with_topics(None));
    assert_eq!(all.topics.len(), 1, "no topic was auto-created");
}

fn delete(client: &mut Client, beside: Option<TopicName>, id: Uuid) -> i16 {
    let topic = DeleteTopicState::default().with_name(beside).with_topic_id(id);
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TEST_TIMEOUT_MS);
    client.ask(6, &request).responses[0].error_code
}

#[test]
fn topics_are_deleted_by_id() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let kept = create(&mut client, "kept", 1);
    for beside in names_sent_with_id() {
        let id = create(&mut client, "sample", 1);
        assert_eq!(delete(&mut client, beside.clone(), id), 0, "{beside:?}");
        assert_eq!(delete(&mut client, beside, id), ResponseError::UnknownTopicId.code());
    }
    let both = delete(&mut client, Some(name("kept")), kept);
    assert_eq!(both, ResponseError::InvalidRequest.code(), "a name together with an ID is ambiguous");
    let all = client.ask(12, &MetadataRequest::default().with_topics(None));
    assert_eq!(all.topics[0].topic_id, kept);
}
