//! Fetch sessions (KIP-227) from a client's point of view.

use std::{thread, time::Duration};

use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT, TEST_TIMEOUT_MS, batch, create, name, produce, until, wait_for,
};

use kafka_protocol::{
    ResponseError,
    messages::{delete_topics_request::DeleteTopicState, fetch_request::*, fetch_response::PartitionData, *},
};
use uuid::Uuid;

const VERSION: i16 = 16;
/// A wait time longer than the client's timeout, so that a response proves that the fetch was woken.
const UNTIL_WOKEN: Duration = TEST_TIMEOUT.saturating_mul(10);

/// One client's session.
struct Session {
    client: Client,
    id: i32,
    epoch: i32,
    max_bytes: i32,
    min_bytes: i32,
    wait: Duration,
}

impl Session {
    fn new(client: Client) -> Session {
        let wait = Duration::from_millis(20);
        Session { client, id: 0, epoch: 0, max_bytes: 1 << 20, min_bytes: 1, wait }
    }

    fn request(&self, topic: Uuid, offsets: &[(i32, i64)], forgotten: &[i32]) -> FetchRequest {
        let partitions: Vec<FetchPartition> = offsets
            .iter()
            .map(|(partition, offset)| {
                FetchPartition::default()
                    .with_partition(*partition)
                    .with_fetch_offset(*offset)
                    .with_partition_max_bytes(1 << 20)
            })
            .collect();
        let mut request = FetchRequest::default()
            .with_max_wait_ms(i32::try_from(self.wait.as_millis()).unwrap())
            .with_min_bytes(self.min_bytes)
            .with_max_bytes(self.max_bytes)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch);
        if !partitions.is_empty() {
            request = request
                .with_topics(vec![FetchTopic::default().with_topic_id(topic).with_partitions(partitions)]);
        }
        if !forgotten.is_empty() {
            let topic = ForgottenTopic::default().with_topic_id(topic).with_partitions(forgotten.to_vec());
            request = request.with_forgotten_topics_data(vec![topic]);
        }
        request
    }

    /// Sends the session's next request and returns the partitions in the response.
    fn fetch(&mut self, topic: Uuid, offsets: &[(i32, i64)], forgotten: &[i32]) -> Vec<PartitionData> {
        let request = self.request(topic, offsets, forgotten);
        let response = self.client.ask(VERSION, &request);
        assert_eq!(response.error_code, 0);
        self.id = response.session_id;
        self.epoch += 1;
        response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    fn fails_with(&mut self, request: &FetchRequest, error: ResponseError) {
        let response = self.client.ask(VERSION, request);
        assert_eq!((response.error_code, response.session_id), (error.code(), 0));
        assert!(response.responses.is_empty());
    }
}

/// Runs `fetch`, and runs `act` once the broker has received the request.
fn while_it_waits<T: Send>(broker: &Process, fetch: impl FnOnce() -> T + Send, act: impl FnOnce()) -> T {
    let before = broker.asked("Fetch");
    thread::scope(|scope| {
        let fetching = scope.spawn(fetch);
        until("the fetch has arrived", || broker.asked("Fetch") > before);
        act();
        fetching.join().unwrap()
    })
}

fn partition_indexes(partitions: &[PartitionData]) -> Vec<i32> {
    partitions.iter().map(|data| data.partition_index).collect()
}

fn bytes(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, bytes::Bytes::len)
}

#[test]
fn incremental_response_has_only_changes() {
    let broker = Process::start(&[]);
    let mut other = broker.connect();
    let topic = create(&mut other, "t", 5);
    let mut session = Session::new(broker.connect());
    let all: Vec<(i32, i64)> = (0..5).map(|partition| (partition, 0)).collect();
    assert_eq!(
        partition_indexes(&session.fetch(topic, &all, &[])),
        [0, 1, 2, 3, 4],
        "a full response has all partitions"
    );
    assert!(session.id > 0);
    assert!(session.fetch(topic, &[], &[]).is_empty());
    produce(&mut other, topic, 3, batch(100));
    let changed = session.fetch(topic, &[], &[]);
    assert_eq!(partition_indexes(&changed), [3]);
    assert!(bytes(&changed[0]) > 100 && changed[0].high_watermark == 1);
    // The client did not advance its offset, so it gets the records again.
    assert_eq!(partition_indexes(&session.fetch(topic, &[], &[])), [3]);
    assert!(session.fetch(topic, &[(3, 1)], &[]).is_empty());
    // A new log start offset also counts as a change.
    let partition =
        delete_records_request::DeleteRecordsPartition::default().with_partition_index(3).with_offset(1);
    let delete = delete_records_request::DeleteRecordsTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    other.ask(2, &DeleteRecordsRequest::default().with_topics(vec![delete]).with_timeout_ms(TEST_TIMEOUT_MS));
    let changed = session.fetch(topic, &[], &[]);
    assert_eq!((partition_indexes(&changed), changed[0].log_start_offset), (vec![3], 1));
    // A forgotten partition is omitted. When it is added again, it is returned in full.
    produce(&mut other, topic, 2, batch(100));
    assert!(session.fetch(topic, &[], &[2]).is_empty());
    produce(&mut other, topic, 2, batch(100));
    assert!(session.fetch(topic, &[], &[]).is_empty());
    assert_eq!(partition_indexes(&session.fetch(topic, &[(2, 0)], &[])), [2]);
}

#[test]
fn a_waiting_fetch_is_woken_by_the_partition_that_changed() {
    let broker = Process::start(&[]);
    let mut other = broker.connect();
    let topic = create(&mut other, "t", 100);
    let mut session = Session::new(broker.connect());
    let all: Vec<(i32, i64)> = (0..100).map(|partition| (partition, 0)).collect();
    session.fetch(topic, &all, &[]);
    session.wait = UNTIL_WOKEN;
    for round in 0..3 {
        let fetch = || session.fetch(topic, &[(57, round)], &[]);
        let changed = while_it_waits(&broker, fetch, || produce(&mut other, topic, 57, batch(10)));
        assert_eq!(partition_indexes(&changed), [57]);
    }
    // The fetch wakes only once `min_bytes` are available.
    session.min_bytes = 3_000;
    let changed = while_it_waits(
        &broker,
        || session.fetch(topic, &[(57, 3)], &[]),
        || [1, 2, 1, 57].iter().for_each(|partition| produce(&mut other, topic, *partition, batch(900))),
    );
    assert_eq!(changed.iter().map(bytes).sum::<usize>() / 900, 4);
}

#[test]
fn each_partition_has_its_turn() {
    let broker = Process::start(&[]);
    let mut other = broker.connect();
    let topic = create(&mut other, "t", 4);
    for partition in 0..4 {
        produce(&mut other, topic, partition, batch(3_000));
        produce(&mut other, topic, partition, batch(3_000));
    }
    let mut session = Session::new(broker.connect());
    session.max_bytes = 3_500;
    let all: Vec<(i32, i64)> = (0..4).map(|partition| (partition, 0)).collect();
    let mut served = vec![];
    let mut offsets = all;
    for _ in 0..8 {
        let changed = session.fetch(topic, &offsets, &[]);
        let with_records: Vec<&PartitionData> = changed.iter().filter(|data| bytes(data) > 0).collect();
        assert_eq!(with_records.len(), 1);
        let partition = with_records[0].partition_index;
        served.push(partition);
        let times = i64::try_from(served.iter().filter(|one| **one == partition).count()).unwrap();
        offsets = vec![(partition, times)];
    }
    assert_eq!(served, [0, 1, 2, 3, 0, 1, 2, 3]);
}

#[test]
fn session_lifecycle_and_epochs() {
    let broker = Process::start(&[]);
    let mut other = broker.connect();
    let topic = create(&mut other, "t", 2);
    let mut session = Session::new(broker.connect());
    session.fetch(topic, &[(0, 0), (1, 0)], &[]);
    let mut wrong = session.request(topic, &[], &[]);
    wrong.session_epoch = 7;
    session.fails_with(&wrong, ResponseError::InvalidFetchSessionEpoch);
    wrong.session_id += 8;
    session.fails_with(&wrong, ResponseError::FetchSessionIdNotFound);
    assert!(session.fetch(topic, &[], &[]).is_empty(), "errors change nothing");
    // A session cannot mix topic names and topic IDs.
    let older = session.client.ask(12, &session.request(Uuid::nil(), &[], &[]));
    assert_eq!(older.error_code, ResponseError::FetchSessionTopicIdError.code());
    // The final epoch closes the session.
    let (id, mut last) = (session.id, session.request(topic, &[(0, 0)], &[]));
    last.session_epoch = -1;
    let response = session.client.ask(VERSION, &last);
    assert_eq!((response.error_code, response.session_id), (0, 0));
    let mut gone = session.request(topic, &[], &[]);
    gone.session_id = id;
    session.fails_with(&gone, ResponseError::FetchSessionIdNotFound);
    // A session is also closed when its client opens a new session, or removes the last partition from it.
    (session.id, session.epoch) = (0, 0);
    session.fetch(topic, &[(0, 0)], &[]);
    let first = session.id;
    session.epoch = 0;
    session.fetch(topic, &[(0, 0)], &[]);
    assert_ne!(session.id, first);
    let mut old = session.request(topic, &[], &[]);
    old.session_id = first;
    session.fails_with(&old, ResponseError::FetchSessionIdNotFound);
    assert!(session.fetch(topic, &[], &[0]).is_empty());
    assert_eq!(session.id, 0);
}

#[test]
fn a_newer_request_takes_over() {
    let broker = Process::start(&[]);
    let mut other = broker.connect();
    let topic = create(&mut other, "t", 2);
    let mut session = Session::new(broker.connect());
    session.fetch(topic, &[(0, 0), (1, 0)], &[]);
    let mut second = Session::new(broker.connect());
    (second.id, second.epoch) = (session.id, session.epoch + 1);
    (session.wait, second.wait) = (UNTIL_WOKEN, UNTIL_WOKEN);
    let request = session.request(topic, &[], &[]);
    thread::scope(|scope| {
        let first = || session.client.ask(VERSION, &request).error_code;
        let mut newer = None;
        let superseded = while_it_waits(&broker, first, || {
            newer = Some(scope.spawn(|| {
                let request = second.request(topic, &[], &[]);
                // This code runs as soon as the broker's metrics count the first fetch, which is slightly
                // before that fetch advances the session's epoch. The second fetch fails until the epoch has
                // advanced, so retry it.
                wait_for("the first is in the session", || match second.client.ask(VERSION, &request) {
                    response if response.error_code == 0 => Ok(response.responses),
                    response => Err(response.error_code),
                })
            }));
        });
        assert_eq!(superseded, ResponseError::InvalidFetchSessionEpoch.code());
        produce(&mut other, topic, 1, batch(10));
        let topics = newer.unwrap().join().unwrap();
        assert_eq!(
            topics.iter().map(|topic| partition_indexes(&topic.partitions)).collect::<Vec<_>>(),
            [[1]]
        );
    });
}

#[test]
fn deleted_topic_is_reported_immediately_and_repeatedly() {
    let broker = Process::start(&[]);
    let mut other = broker.connect();
    let topic = create(&mut other, "t", 3);
    let mut session = Session::new(broker.connect());
    session.fetch(topic, &[(0, 0), (1, 0), (2, 0)], &[]);
    session.wait = UNTIL_WOKEN;
    let state = DeleteTopicState::default().with_name(Some(name("t")));
    let delete = DeleteTopicsRequest::default().with_topics(vec![state]).with_timeout_ms(TEST_TIMEOUT_MS);
    let fetch = || session.fetch(topic, &[], &[]);
    let mut changed = while_it_waits(&broker, fetch, || drop(other.ask(6, &delete)));
    until("all three partitions are reported", || {
        let codes: Vec<i16> = changed.iter().map(|data| data.error_code).collect();
        assert!(codes.iter().all(|code| *code == ResponseError::UnknownTopicId.code()), "{codes:?}");
        let is_whole = changed.len() == 3;
        if !is_whole {
            changed = session.fetch(topic, &[], &[]);
        }
        is_whole
    });
}

#[test]
fn full_session_cache_falls_back_to_sessionless_fetches() {
    let broker = Process::start(&["--config", "max.incremental.fetch.session.cache.slots=2"]);
    let mut other = broker.connect();
    let topic = create(&mut other, "t", 1);
    let ids: Vec<i32> = (0..4)
        .map(|_| {
            let mut session = Session::new(broker.connect());
            assert_eq!(partition_indexes(&session.fetch(topic, &[(0, 0)], &[])), [0]);
            session.id
        })
        .collect();
    assert_eq!(ids.iter().filter(|id| **id > 0).count(), 2);
    assert_eq!(ids[2..], [0, 0]);
}
