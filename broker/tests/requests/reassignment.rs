//! Reassignments among three brokers in one process keep all acknowledged records and remove the old
//! replicas' data.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, Ordering},
    },
    thread,
};

use milena_test_support::wire::{
    TEST_TIMEOUT_MS, create,
    three::{Three, Writer, name, read},
    until,
};

use kafka_protocol::messages::{
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    metadata_response::MetadataResponsePartition,
    *,
};

/// Starts a reassignment, or cancels it with `None`, and returns the error code.
fn move_to(three: &Three, partition: i32, replicas: Option<&[i32]>) -> i16 {
    let replicas = replicas.map(|ids| ids.iter().copied().map(BrokerId).collect());
    let partition = ReassignablePartition::default().with_partition_index(partition).with_replicas(replicas);
    let topic = ReassignableTopic::default().with_name(name()).with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(TEST_TIMEOUT_MS)
        .with_topics(vec![topic]);
    let response = three.any().ask(0, &request);
    assert_eq!(response.error_code, 0);
    response.responses[0].partitions[0].error_code
}

/// Returns the number of ongoing reassignments.
fn moving(three: &Three) -> usize {
    let response = three.any().ask(0, &ListPartitionReassignmentsRequest::default());
    response.topics.iter().map(|topic| topic.partitions.len()).sum()
}

fn ids(nodes: &[BrokerId]) -> Vec<i32> {
    nodes.iter().map(|id| id.0).collect()
}

/// Returns whether the partition has exactly these replicas, all in sync, with one of them as leader.
fn settled(partition: &MetadataResponsePartition, replicas: &[i32]) -> bool {
    let mut isr = ids(&partition.isr_nodes);
    isr.sort_unstable();
    let mut wanted = replicas.to_vec();
    wanted.sort_unstable();
    ids(&partition.replica_nodes) == replicas && isr == wanted && replicas.contains(&partition.leader_id.0)
}

/// Returns whether a broker has a log for partition 0.
fn has_log(three: &Three, broker: i32) -> bool {
    let data = three.process.data.path();
    let dir = if broker == 0 { data.to_owned() } else { data.join(format!("broker.{broker}")) };
    dir.join(format!("{}-0", name().as_str())).exists()
}

#[test]
fn a_partition_moves_under_load_and_leaves_nothing_behind() {
    let three = Arc::new(Three::start());
    three.create_with(1, 2);
    let partition = three.partitions().remove(0);
    let before = ids(&partition.replica_nodes);
    let other = (0..3).find(|id| !before.contains(id)).unwrap();
    let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicI32::new(0)));
    let writer = {
        let (three, stop, written) = (three.clone(), stop.clone(), written.clone());
        thread::spawn(move || {
            let mut writer = Writer { id: 1_000, partition: 0, sequence: 0 };
            while !stop.load(Ordering::Relaxed) {
                writer.write(&three);
                written.store(writer.sequence, Ordering::Relaxed);
            }
            writer.sequence
        })
    };
    let goes_on = |what: &str| {
        let now = written.load(Ordering::Relaxed);
        until(what, || written.load(Ordering::Relaxed) > now + 5);
    };
    goes_on("records are accepted");
    // Remove the leader and keep a follower.
    let target = [other, before[1]];
    assert_eq!(move_to(&three, 0, Some(&target)), 0);
    three.until("the partition has moved", |partition| settled(partition, &target));
    until("nothing moves", || moving(&three) == 0);
    until("a broker that has left has no log", || !has_log(&three, before[0]));
    assert!(target.iter().all(|id| has_log(&three, *id)));
    goes_on("records are accepted after the move");
    // Move the partition back to its original replicas.
    assert_eq!(move_to(&three, 0, Some(&before)), 0);
    three.until("the partition has moved back", |partition| settled(partition, &before));
    until("a broker that has left has no log", || !has_log(&three, other));
    goes_on("records are accepted after moving back");
    stop.store(true, Ordering::Relaxed);
    let count = writer.join().unwrap();
    let expected: Vec<String> = (0..count).map(|number| format!("0-{number}")).collect();
    assert_eq!(read(&three, 0), expected);
    // Make each replica the leader in turn to check that it has all records.
    for gone in &before {
        three.done(&["stop", &gone.to_string()]);
        three.until("the other leads", |partition| {
            partition.leader_id.0 >= 0 && partition.leader_id.0 != *gone
        });
        three.done(&["start", &gone.to_string()]);
        three.until("it is in sync", |partition| settled(partition, &before));
        assert_eq!(read(&three, 0), expected);
    }
}

#[test]
fn reassignment_to_a_stopped_broker_waits_and_can_be_canceled() {
    let three = Three::start();
    three.create_with(1, 2);
    let before = ids(&three.partitions()[0].replica_nodes);
    let other = (0..3).find(|id| !before.contains(id)).unwrap();
    let mut writer = Writer { id: 1, partition: 0, sequence: 0 };
    writer.write(&three);
    // NO_REASSIGNMENT_IN_PROGRESS, INVALID_REPLICA_ASSIGNMENT, UNKNOWN_TOPIC_OR_PARTITION
    assert_eq!(move_to(&three, 0, None), 85);
    for wrong in [&[][..], &[0, 0], &[9], &[-1]] {
        assert_eq!(move_to(&three, 0, Some(wrong)), 39, "{wrong:?}");
    }
    assert_eq!(move_to(&three, 1, Some(&before)), 3);
    three.done(&["stop", &other.to_string()]);
    let target = [before[0], other];
    assert_eq!(move_to(&three, 0, Some(&target)), 0);
    let response = three.any().ask(0, &ListPartitionReassignmentsRequest::default());
    let listed = &response.topics[0].partitions[0];
    assert_eq!(ids(&listed.replicas), [before[0], other, before[1]]);
    assert_eq!(
        (ids(&listed.adding_replicas), ids(&listed.removing_replicas)),
        (vec![other], vec![before[1]])
    );
    writer.write(&three);
    assert_eq!(move_to(&three, 0, None), 0);
    three.until("the original replicas are restored", |partition| settled(partition, &before));
    assert_eq!(moving(&three), 0);
    three.done(&["start", &other.to_string()]);
    writer.write(&three);
    assert_eq!(read(&three, 0), ["0-0", "0-1", "0-2"]);
    assert!(!has_log(&three, other));
    // A broker that was down during the reassignment deletes its replica when it starts.
    three.done(&["stop", &before[1].to_string()]);
    three.until("one replica is left in the ISR", |partition| partition.isr_nodes.len() == 1);
    assert_eq!(move_to(&three, 0, Some(&target)), 0);
    three.until("the partition has moved", |partition| settled(partition, &target));
    assert!(has_log(&three, before[1]));
    three.done(&["start", &before[1].to_string()]);
    until("a broker that has left has no log", || !has_log(&three, before[1]));
}

#[test]
fn one_replica_becomes_three_and_then_two() {
    let three = Three::start();
    three.create_with(2, 1);
    let mut writers = [0, 1].map(|partition| Writer { id: 7, partition, sequence: 0 });
    let mut write = || writers.iter_mut().for_each(|writer| writer.write(&three));
    write();
    let first: Vec<i32> = (0..2).map(|partition| three.leader(partition)).collect();
    let move_all = |replicas: &dyn Fn(usize) -> Vec<i32>| {
        let partition = |index: usize| {
            let replicas = replicas(index).into_iter().map(BrokerId).collect();
            let index = i32::try_from(index).unwrap();
            ReassignablePartition::default().with_partition_index(index).with_replicas(Some(replicas))
        };
        let partitions = (0..2).map(partition).collect();
        let topic = ReassignableTopic::default().with_name(name()).with_partitions(partitions);
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(TEST_TIMEOUT_MS)
            .with_topics(vec![topic]);
        let response = three.any().ask(1, &request.clone().with_allow_replication_factor_change(false));
        // INVALID_REPLICATION_FACTOR
        assert!(response.responses[0].partitions.iter().all(|partition| partition.error_code == 38));
        let response = three.any().ask(1, &request.with_allow_replication_factor_change(true));
        assert!(
            response.responses[0].partitions.iter().all(|partition| partition.error_code == 0),
            "{response:?}"
        );
    };
    let all =
        |index: usize| [&[first[index]][..], &[(first[index] + 1) % 3, (first[index] + 2) % 3]].concat();
    move_all(&all);
    three.until("three are in sync", |partition| partition.isr_nodes.len() == 3);
    write();
    // Shrink partition 0 to 2 replicas, then grow it back to 3. Partition 1 must keep its 3 replicas
    // throughout.
    for count in [2, 3] {
        assert_eq!(move_to(&three, 0, Some(&all(0)[..count])), 0);
        three.until("each partition has its replica count", |partition| {
            let wanted = if partition.partition_index == 0 { count } else { 3 };
            partition.replica_nodes.len() == wanted && partition.isr_nodes.len() == wanted
        });
    }
    move_all(&|index| all(index)[1..].to_vec());
    three.until("two are left", |partition| {
        partition.replica_nodes.len() == 2 && partition.isr_nodes.len() == 2
    });
    write();
    for partition in 0..2 {
        let expected: Vec<String> = (0..3).map(|number| format!("{partition}-{number}")).collect();
        assert_eq!(read(&three, partition), expected);
        let index = usize::try_from(partition).unwrap();
        assert_ne!(three.leader(index), first[index]);
    }
}

#[test]
fn replica_count_change_can_be_canceled_per_partition() {
    let three = Three::start();
    three.create_with(3, 1);
    let first: Vec<i32> = (0..3).map(|partition| three.leader(partition)).collect();
    // Stop a broker that holds neither partition, so that reassignments to it cannot complete.
    let away = first[2];
    three.done(&["stop", &away.to_string()]);
    for partition in 0..2 {
        let target = [first[usize::try_from(partition).unwrap()], away];
        assert_eq!(move_to(&three, partition, Some(&target)), 0);
    }
    until("two reassignments are running", || moving(&three) == 2);
    for partition in 0..2 {
        assert_eq!(move_to(&three, partition, None), 0);
        let left = usize::try_from(1 - partition).unwrap();
        until("the other reassignments continue", || moving(&three) == left);
    }
    assert!(three.partitions().iter().all(|partition| partition.replica_nodes.len() == 1));
    three.done(&["start", &away.to_string()]);
    // Reassign all three partitions and cancel one. That partition must keep its replica count after the
    // others complete.
    three.done(&["stop", &away.to_string()]);
    for (index, own) in (0..).zip(&first) {
        let other = if *own == away { first[0] } else { away };
        assert_eq!(move_to(&three, index, Some(&[*own, other])), 0);
    }
    assert_eq!(move_to(&three, 0, None), 0);
    three.done(&["start", &away.to_string()]);
    let own_number = |partition: &MetadataResponsePartition| {
        let wanted = if partition.partition_index == 0 { 1 } else { 2 };
        partition.replica_nodes.len() == wanted && partition.isr_nodes.len() == wanted
    };
    three.until("each partition has its replica count", own_number);
    until("nothing moves", || moving(&three) == 0);
    // Create an unrelated topic to make the controller run, so that any unwanted reassignment would have
    // started by now.
    create(&mut three.any(), "another", 1);
    assert_eq!(moving(&three), 0);
    assert!(three.partitions().iter().all(own_number));
}
