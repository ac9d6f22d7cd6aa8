//! Records that are not in the page cache are read from disk, by the read-ahead threads where possible.

use std::{fs::File, io::IoSliceMut, path::PathBuf};

use milena_test_support::{
    platform::uses_fallbacks,
    wire::{Client, Process, create, produce, until},
};

use kafka_protocol::messages::{FetchRequest, fetch_request::*};
use rustix::{
    fs::{Advice, fadvise},
    io::{Errno, ReadWriteFlags, preadv2},
};
use uuid::Uuid;

const BATCHES: u32 = 64;
const BATCH_BYTES: usize = 500_000;
const PARTITIONS: i32 = 24;

/// Builds a batch with unique content.
fn batch(number: u32) -> bytes::Bytes {
    let mut builder = milena_records::BatchBuilder::new(0);
    let mut value = vec![u8::try_from(number % 251).unwrap(); BATCH_BYTES];
    value[..4].copy_from_slice(&number.to_be_bytes());
    builder.append(1_000, None, Some(&value), &[]).unwrap();
    builder.build().unwrap()
}

/// Appends `count` batches to a partition, and returns them as they are stored.
fn fill(client: &mut Client, topic: Uuid, partition: i32, count: u32) -> Vec<Vec<u8>> {
    let append = |offset: u32| {
        let batch = batch(offset + partition.unsigned_abs() * count);
        let mut stored = batch.to_vec();
        produce(client, topic, partition, batch);
        stored[..8].copy_from_slice(&i64::from(offset).to_be_bytes());
        stored[12..16].copy_from_slice(&0_i32.to_be_bytes());
        stored
    };
    (0..count).map(append).collect()
}

fn segment(partition: i32) -> PathBuf {
    format!("t-{partition}/00000000000000000000.log").into()
}

/// Flushes a partition and evicts it from the page cache. Returns false if the file system keeps it cached.
fn make_cold(broker: &Process, partition: i32) -> bool {
    let file = File::open(broker.data.path().join(segment(partition))).unwrap();
    file.sync_all().unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    is_cold(&file, file.metadata().unwrap().len() - 1)
}

fn is_cold(file: &File, position: u64) -> bool {
    preadv2(file, &mut [IoSliceMut::new(&mut [0])], position, ReadWriteFlags::NOWAIT) == Err(Errno::AGAIN)
}

/// Returns whether the broker has a read-ahead thread.
fn has_loader(broker: &Process) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
    threads
        .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("comm")).ok())
        .any(|name| name.trim() == "milena-reads")
}

/// Fetches from each partition at its offset, and returns the records in the order of the response.
fn fetch(client: &mut Client, topic: Uuid, offsets: &[usize]) -> Vec<bytes::Bytes> {
    fetch_up_to(client, topic, offsets, i32::MAX)
}

fn fetch_up_to(client: &mut Client, topic: Uuid, offsets: &[usize], max_bytes: i32) -> Vec<bytes::Bytes> {
    let partitions = (0..).zip(offsets).map(|(partition, offset)| {
        FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(i64::try_from(*offset).unwrap())
            .with_partition_max_bytes(i32::MAX)
    });
    let topics = vec![FetchTopic::default().with_topic_id(topic).with_partitions(partitions.collect())];
    let request =
        FetchRequest::default().with_max_bytes(max_bytes).with_session_epoch(-1).with_topics(topics);
    let response = client.ask(16, &request);
    response.responses[0].partitions.iter().map(|it| it.records.clone().unwrap_or_default()).collect()
}

#[test]
fn cold_records_come_from_the_disk() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    let expected = fill(&mut client, topic, 0, BATCHES);
    for first in [0, expected.len() / 2, expected.len() - 1, 0] {
        println!("from batch {first}: cold {}", make_cold(&broker, 0));
        let records = fetch(&mut client, topic, &[first]).remove(0);
        assert!(records == expected[first..].concat(), "from batch {first}");
    }
}

#[test]
fn cold_fetch_starts_the_read_ahead_and_returns_all_partitions() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", PARTITIONS);
    let expected: Vec<_> =
        (0..PARTITIONS).map(|partition| fill(&mut client, topic, partition, 1).concat()).collect();
    let offsets = vec![0; expected.len()];
    // A fast disk can complete a read before the broker sees that it is cold, so this may take several attempts.
    until("a cold fetch starts the read-ahead", || {
        let evicted = (0..PARTITIONS).filter(|partition| make_cold(&broker, *partition)).count();
        println!("{evicted} partitions are cold");
        assert!(fetch(&mut client, topic, &offsets) == expected, "the response is incomplete");
        evicted == 0 || uses_fallbacks() || has_loader(&broker)
    });
}

#[test]
fn memory_limit_flag_does_not_limit_the_page_cache() {
    let broker = Process::start(&["--memory-limit", "32Mi"]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    let batches = fill(&mut client, topic, 0, 4 * BATCHES);
    let file = File::open(broker.data.path().join(segment(0))).unwrap();
    // The kernel may reclaim a page at any time, so this may take several attempts.
    until("a replay leaves its records in the page cache", || {
        println!("cold {}", make_cold(&broker, 0));
        for (offset, batch) in batches.iter().enumerate() {
            assert!(fetch_up_to(&mut client, topic, &[offset], 1)[0] == batch, "batch {offset}");
        }
        !(0..file.metadata().unwrap().len()).step_by(BATCH_BYTES).any(|position| is_cold(&file, position))
    });
}
