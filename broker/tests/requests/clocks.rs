//! Tests of a broker that starts with its clock set several days into the future. The tests cannot set the
//! system clock, so they make the broker's files look older instead.

use std::{
    fs::{self, File},
    path::Path,
    time::{Duration, SystemTime},
};

use kafka_protocol::messages::ListTransactionsRequest;
use milena_records::{BatchBuilder, Batches};
use milena_test_support::wire::{Process, produce, until};

use crate::{
    alter_configs::{SET, done},
    retention::{create, now_ms, record, span, until_span},
    transactions::client::{Producer, fetch},
};

const TOPIC: i8 = 2;
const DAY: i64 = 86_400_000;
const AHEAD: i64 = 8 * DAY;
const NOTE: &str = "last-known-time";

fn make_older(data: &Path, topics: &[&str]) {
    let then = SystemTime::now() - Duration::from_millis(AHEAD.unsigned_abs());
    for topic in topics {
        let segment = data.join(format!("{topic}-0/00000000000000000000.log"));
        File::options().write(true).open(segment).unwrap().set_modified(then).unwrap();
    }
    let noted: i64 = fs::read_to_string(data.join(NOTE)).unwrap().trim().parse().unwrap();
    fs::write(data.join(NOTE), format!("{}\n", noted - AHEAD)).unwrap();
}

#[test]
fn clock_jump_delays_retention_for_a_day() {
    let mut broker = Process::start(&["--config", "log.retention.check.interval.ms=100"]);
    let mut client = broker.connect();
    let topics = ["week", "short"].map(|topic| create(&mut client, topic, &[("retention.ms", "-1")]));
    topics.into_iter().for_each(|topic| produce(&mut client, topic, 0, record(now_ms() - AHEAD, 10)));
    until("the time is noted", || broker.data.path().join(NOTE).exists());
    broker.kill_change_restart(|data| make_older(data, &["week", "short"]));

    let mut client = broker.connect();
    done(&mut client, TOPIC, "week", &[("retention.ms", SET, "604800000")]);
    done(&mut client, TOPIC, "short", &[("retention.ms", SET, "1")]);
    until_span(&mut client, "short", (1, 1));
    // The broker suspects that its clock has jumped, but retention must still delete newly written records,
    // whatever their timestamps, so that the disk does not fill up. Their deletion also proves that retention
    // has checked every log, including that of `week`.
    for (time_ms, end) in [(now_ms(), 2), (now_ms() - AHEAD, 3)] {
        produce(&mut client, topics[1], 0, record(time_ms, 10));
        until_span(&mut client, "short", (end, end));
    }
    assert_eq!(span(&mut client, "week"), (0, 1));
    assert!(broker.metric("milena_clock_doubted_seconds") >= 8 * 86_400);

    // Edit the broker's record of the clock jump to simulate a day of uptime since the jump. The broker then
    // trusts the new time.
    broker.kill_change_restart(|data| {
        let noted = fs::read_to_string(data.join(NOTE)).unwrap();
        assert_eq!(noted.lines().count(), 2, "the jump outlasts a restart: {noted}");
        let (jump, _run_ms) = noted.rsplit_once(' ').unwrap();
        fs::write(data.join(NOTE), format!("{jump} {DAY}\n")).unwrap();
    });
    until_span(&mut broker.connect(), "week", (1, 1));
}

fn start_after_jump(args: &[&str]) -> Process {
    let mut broker = Process::start(args);
    until("the time is noted", || broker.data.path().join(NOTE).exists());
    broker.kill_change_restart(|data| make_older(data, &[]));
    broker
}

#[test]
fn records_written_after_a_jump_are_compacted() {
    let broker = start_after_jump(&["--config", "log.cleaner.backoff.ms=100"]);
    let mut client = broker.connect();
    let config = [
        ("cleanup.policy", "compact"),
        ("min.compaction.lag.ms", "100"),
        ("max.compaction.lag.ms", "200"),
        ("delete.retention.ms", "100"),
    ];
    let topic = create(&mut client, "t", &config);
    let mut tombstone = BatchBuilder::new(0);
    tombstone.append(now_ms(), Some(b"gone"), None, &[]).unwrap();
    produce(&mut client, topic, 0, tombstone.build().unwrap());
    until("the tombstone and the superseded record are removed", || {
        produce(&mut client, topic, 0, record(now_ms(), 10));
        let records = fetch("t", 0, 0, &|| broker.connect()).records.unwrap_or_default();
        let mut headers = Batches::new(&records).map(|batch| batch.unwrap().header);
        headers.find(|header| header.record_count > 0).is_some_and(|first| first.base_offset > 1)
    });
}

#[test]
fn records_written_after_a_jump_are_tiered() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let broker =
        start_after_jump(&["--object-storage", &url, "--config", "log.retention.check.interval.ms=100"]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", &[("remote.storage.enable", "true"), ("local.retention.ms", "100")]);
    until_span(&mut client, "t", (0, 0));
    produce(&mut client, topic, 0, record(now_ms(), 10));
    until("the local segment is deleted", || {
        !broker.data.path().join("t-0/00000000000000000000.log").exists()
    });
    done(&mut client, TOPIC, "t", &[("retention.ms", SET, "100")]);
    until_span(&mut client, "t", (1, 1));
}

#[test]
fn transactional_id_used_after_a_jump_expires() {
    let configs = ["transaction.state.log.num.partitions=1", "transactional.id.expiration.ms=100"];
    let broker = start_after_jump(configs.map(|config| ["--config", config]).as_flattened());
    Producer::begin(&broker, "one");
    until("the ID expires", || {
        broker.connect().ask(0, &ListTransactionsRequest::default()).transaction_states.is_empty()
    });
}
