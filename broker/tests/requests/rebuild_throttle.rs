//! Replication to a broker that restarts with an empty disk is throttled.

use std::{fs, path::PathBuf};

use kafka_protocol::messages::BrokerId;
use milena_test_support::wire::{produce, three::Three, until, wait_for};

use crate::{
    alter_configs::{SET, done},
    retention::{now_ms, record},
};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const RATE: &str = "milena.reassignment.max.bytes.per.second";
const BATCH: usize = 50_000;

fn is_in_sync(three: &Three, broker: i32) -> bool {
    three.partitions()[0].isr_nodes.contains(&BrokerId(broker))
}

fn stop(three: &Three, broker: i32) {
    three.done(&["stop", &broker.to_string()]);
    until("it is out of sync", || !is_in_sync(three, broker));
}

#[test]
fn empty_replica_is_throttled_but_catches_up_with_faster_producers() {
    let three = Three::start();
    three.create(1);
    three.until("all replicas are in sync", |partition| partition.isr_nodes.len() == 3);
    let leader = three.leader(0);
    // Choose the follower whose disk is lost. It must not be broker 0, whose directory also holds the cluster
    // metadata.
    let lost = if leader == 1 { 2 } else { 1 };
    let other = 3 - leader - lost;
    let mut client = three.connect(leader).unwrap();
    done(&mut client, TOPIC, "replicated", &[("min.insync.replicas", SET, "1")]);
    done(&mut client, BROKER, "", &[(RATE, SET, "1")]);
    let dir: PathBuf = three.process.data.path().join(format!("broker.{lost}"));
    let id = wait_for("its log is made", || {
        let text = fs::read_to_string(dir.join("replicated-0/partition.metadata")).unwrap_or_default();
        text.split_whitespace().last().and_then(milena_storage::ids::decode).ok_or("no topic id")
    });
    let mut write = |batches| (0..batches).for_each(|_| produce(&mut client, id, 0, record(now_ms(), BATCH)));
    let copied = || {
        let segment = fs::metadata(dir.join("replicated-0/00000000000000000000.log"));
        usize::try_from(segment.map_or(0, |segment| segment.len())).unwrap() / BATCH
    };
    write(20);
    until("all replicas have the records", || copied() == 20);

    stop(&three, lost);
    fs::remove_dir_all(&dir).unwrap();
    three.done(&["start", &lost.to_string()]);
    until("the copy begins", || copied() > 0);
    three.done(&["stop", &lost.to_string()]);
    three.done(&["start", &lost.to_string()]);

    // Copying records to the broker with the empty disk has used up the throttle's quota for hours. A broker
    // that restarts with its data intact must still catch up, because it is not throttled.
    stop(&three, other);
    write(5);
    three.done(&["start", &other.to_string()]);
    until("an ordinary restart is in sync", || is_in_sync(&three, other));
    assert!(copied() <= 6 && !is_in_sync(&three, lost), "{} batches", copied());

    // The replica must catch up even while records are produced at 5 times the throttle rate, or as close to
    // that as the machine manages.
    done(&mut three.any(), BROKER, "", &[(RATE, SET, "1000000")]);
    let (begun, mut written) = (std::time::Instant::now(), 0);
    until("it catches up", || {
        let due = begun.elapsed().as_millis() / 10 + 1;
        write((due - written).min(20));
        written = due.min(written + 20);
        is_in_sync(&three, lost)
    });
    until("the re-created replica's marker is removed", || !dir.join("replicated-0/copied-anew").exists());
}
