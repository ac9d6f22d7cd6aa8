//! A connection's earlier fetches must not affect the response to a fetch without a session.

use kafka_protocol::messages::{delete_records_request::*, fetch_request::*, *};
use milena_test_support::wire::{Process, TEST_TIMEOUT_MS, batch, create, name, produce};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use crate::fetch_waits::{request, sizes};

const TOPICS: [&str; 2] = ["a", "b"];

#[test]
fn used_connection_gets_the_same_response_as_a_new_connection() {
    let broker = Process::start(&[]);
    let (mut admin, mut used, mut random) = (broker.connect(), broker.connect(), StdRng::seed_from_u64(1));
    let mut ids = TOPICS.map(|topic| create(&mut admin, topic, 4));
    let partition = |index| FetchPartition::default().with_partition(index).with_partition_max_bytes(1000);
    let mut listed: Vec<(usize, FetchPartition)> =
        (0..2).flat_map(|topic| (0..4).map(move |index| (topic, partition(index)))).collect();
    let (mut version, mut request) = (16, FetchRequest::default());
    for step in 0..600 {
        let (topic, chosen) = &mut listed[random.random_range(0..8)];
        let (topic, index) = (*topic, chosen.partition);
        match random.random_range(0..16) {
            0..=3 => produce(&mut admin, ids[topic], index, batch(100)),
            4 => chosen.fetch_offset = random.random_range(0..10),
            5 => chosen.current_leader_epoch = [-1, -1, 0, 9][random.random_range(0..4)],
            6 => listed.shuffle(&mut random),
            7 => version = [4, 12, 16][random.random_range(0..3)],
            8 => request.max_bytes = [1, 400, 100_000][random.random_range(0..3)],
            9 => request.isolation_level ^= 1,
            10 => {
                let all = DeleteRecordsPartition::default().with_partition_index(index).with_offset(-1);
                let topic =
                    DeleteRecordsTopic::default().with_name(name(TOPICS[topic])).with_partitions(vec![all]);
                admin.ask(
                    2,
                    &DeleteRecordsRequest::default()
                        .with_topics(vec![topic])
                        .with_timeout_ms(TEST_TIMEOUT_MS),
                );
            }
            11 if step % 8 == 0 => {
                let delete = DeleteTopicsRequest::default().with_topic_names(vec![name(TOPICS[topic])]);
                admin.ask(5, &delete.with_timeout_ms(TEST_TIMEOUT_MS));
                ids[topic] = create(&mut admin, TOPICS[topic], 4);
            }
            _ => listed.rotate_left(1),
        }
        let count = random.random_range(6..=8);
        let topics = listed[..count].iter().map(|(topic, partition)| {
            let named = FetchTopic::default().with_topic(name(TOPICS[*topic])).with_topic_id(ids[*topic]);
            named.with_partitions(vec![partition.clone()])
        });
        request.topics = topics.collect();
        let response = used.ask(version, &request);
        assert_eq!(response, broker.connect().ask(version, &request), "step {step}");
        let returned: Vec<_> = response.responses.iter().flat_map(|topic| &topic.partitions).collect();
        assert_eq!(returned.len(), count);
        for ((_, partition), data) in listed.iter_mut().zip(returned) {
            assert_eq!(data.partition_index, partition.partition);
            if random.random_bool(0.5) {
                partition.fetch_offset =
                    if data.error_code == 0 { data.high_watermark } else { random.random_range(0..5) };
            }
        }
    }
}

#[test]
fn repeated_partition_is_returned_once() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 2);
    (0..3).for_each(|_| produce(&mut client, topic, 0, batch(10_000)));
    let mut request = request(2, 1, 1 << 20);
    let repeated = request.topics[0].partitions[0].clone().with_fetch_offset(1);
    request.topics[0].partitions.push(repeated);
    for _ in 0..2 {
        assert_eq!(sizes(&client.ask(12, &request)), [2, 0]);
    }
}
