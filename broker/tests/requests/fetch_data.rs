//! Fetch returns exactly what was produced, from disk and from memory, for all size limits and versions.

use milena_test_support::wire::{Client, Process, TEST_TIMEOUT_MS, batch, create, name, produce};

use bytes::Bytes;
use kafka_protocol::messages::{FetchRequest, fetch_request::*};
use rand::{Rng, SeedableRng, rngs::StdRng};
use uuid::Uuid;

const PARTITIONS: i32 = 3;

/// A partition's batches as stored in the log. Each batch has one record.
struct Expected(Vec<Vec<u8>>);

impl Expected {
    fn push(&mut self, sent: &Bytes) {
        let mut stored = sent.to_vec();
        let offset = i64::try_from(self.0.len()).unwrap();
        stored[..8].copy_from_slice(&offset.to_be_bytes());
        // The broker sets the leader epoch, which is 0 for a new topic.
        stored[12..16].copy_from_slice(&0_i32.to_be_bytes());
        self.0.push(stored);
    }
}

fn fill(client: &mut Client, topic: Uuid, random: &mut StdRng) -> Vec<Expected> {
    let mut all: Vec<Expected> = (0..PARTITIONS).map(|_| Expected(Vec::new())).collect();
    for _ in 0..60 {
        let partition = random.random_range(0..PARTITIONS);
        let size = match random.random_range(0..3) {
            0 => random.random_range(1..500),
            1 => random.random_range(500..40_000),
            _ => random.random_range(40_000..400_000),
        };
        let batch = batch(size);
        all[usize::try_from(partition).unwrap()].push(&batch);
        produce(client, topic, partition, batch);
    }
    all
}

fn check_one_fetch(client: &mut Client, topic: Uuid, expected: &[Expected], random: &mut StdRng) {
    let version = random.random_range(4..=18);
    let max_bytes = random.random_range(1..3_000_000);
    let requested: Vec<FetchPartition> = (0..PARTITIONS)
        .zip(expected)
        .map(|(partition, batches)| {
            FetchPartition::default()
                .with_partition(partition)
                .with_fetch_offset(random.random_range(0..=i64::try_from(batches.0.len()).unwrap()))
                .with_partition_max_bytes(random.random_range(1..2_000_000))
        })
        .collect();
    let named = match version {
        13.. => FetchTopic::default().with_topic_id(topic),
        _ => FetchTopic::default().with_topic(name("t")),
    };
    let request = FetchRequest::default()
        .with_max_bytes(max_bytes)
        .with_session_epoch(-1)
        .with_topics(vec![named.with_partitions(requested.clone())]);
    let response = client.ask(version, &request);
    let mut left = usize::try_from(max_bytes).unwrap();
    let mut is_first = true;
    for ((requested, source_response), batches) in
        requested.iter().zip(&response.responses[0].partitions).zip(expected)
    {
        assert_eq!(
            (source_response.error_code, source_response.high_watermark),
            (0, i64::try_from(batches.0.len()).unwrap())
        );
        let limit = left.min(usize::try_from(requested.partition_max_bytes).unwrap());
        let mut wanted: Vec<u8> = Vec::new();
        for batch in &batches.0[usize::try_from(requested.fetch_offset).unwrap()..] {
            if wanted.len() + batch.len() > limit && !(is_first && wanted.is_empty()) {
                break;
            }
            wanted.extend_from_slice(batch);
        }
        let records = source_response.records.clone().unwrap();
        assert_eq!(records.len(), wanted.len(), "{requested:?} in version {version}, {left} bytes left");
        assert!(records == wanted);
        is_first &= wanted.is_empty();
        left = left.saturating_sub(wanted.len());
    }
}

#[test]
fn whole_batches_within_the_limits() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    for seed in 0..8 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut named = broker.connect();
        let topic = create(&mut client, "t", PARTITIONS);
        let expected = fill(&mut client, topic, &mut random);
        for fetch in 0..40 {
            let context = format!("seed {seed}, fetch {fetch}");
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                check_one_fetch(&mut named, topic, &expected, &mut random);
            }))
            .unwrap_or_else(|_| panic!("{context}"));
        }
        delete(&mut client);
    }
}

fn delete(client: &mut Client) {
    use kafka_protocol::messages::{DeleteTopicsRequest, delete_topics_request::DeleteTopicState};
    let state = DeleteTopicState::default().with_name(Some(name("t")));
    client.ask(6, &DeleteTopicsRequest::default().with_topics(vec![state]).with_timeout_ms(TEST_TIMEOUT_MS));
}

#[test]
fn an_offset_within_a_batch_gives_the_whole_batch() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    for _ in 0..3 {
        let mut builder = milena_records::BatchBuilder::new(0);
        for _ in 0..10 {
            builder.append(1_000, None, Some(&[7; 5_000]), &[]).unwrap();
        }
        produce(&mut client, topic, 0, builder.build().unwrap());
    }
    let requested = FetchPartition::default().with_fetch_offset(15).with_partition_max_bytes(1);
    let request = FetchRequest::default()
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![FetchTopic::default().with_topic_id(topic).with_partitions(vec![requested])]);
    let records = client.ask(16, &request).responses[0].partitions[0].records.clone().unwrap();
    assert_eq!(i64::from_be_bytes(records[..8].try_into().unwrap()), 10);
    assert!(records.len() > 50_000 && records.len() < 60_000, "one batch: {} bytes", records.len());
}

#[test]
fn recent_appends_are_returned_as_stored() {
    let broker = Process::start(&[]);
    let (mut producer, mut consumer) = (broker.connect(), broker.connect());
    let topic = create(&mut producer, "t", 1);
    let mut random = StdRng::seed_from_u64(7);
    let mut expected = Expected(Vec::new());
    for round in 0..150 {
        let from = expected.0.len();
        for _ in 0..random.random_range(1..4) {
            let sent = batch(random.random_range(1..120_000));
            expected.push(&sent);
            produce(&mut producer, topic, 0, sent);
        }
        let version = random.random_range(4..=18);
        let requested = FetchPartition::default()
            .with_fetch_offset(i64::try_from(from).unwrap())
            .with_partition_max_bytes(i32::MAX);
        let named = match version {
            13.. => FetchTopic::default().with_topic_id(topic),
            _ => FetchTopic::default().with_topic(name("t")),
        };
        let request = FetchRequest::default()
            .with_max_bytes(i32::MAX)
            .with_session_epoch(-1)
            .with_topics(vec![named.with_partitions(vec![requested])]);
        let response = consumer.ask(version, &request);
        let records = response.responses[0].partitions[0].records.clone().unwrap();
        assert!(records == expected.0[from..].concat(), "round {round}, version {version}");
    }
}
