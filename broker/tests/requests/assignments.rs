//! Manual replica assignments in CreateTopics and CreatePartitions.

use milena_test_support::wire::{
    TEST_TIMEOUT_MS,
    three::{Three, Writer, name, read},
};

use kafka_protocol::messages::{
    create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic},
    create_topics_request::{CreatableReplicaAssignment, CreatableTopic},
    create_topics_response::CreatableTopicResult,
    *,
};

fn ids(nodes: &[i32]) -> Vec<BrokerId> {
    nodes.iter().copied().map(BrokerId).collect()
}

/// Sends CreateTopics with an assignment and, optionally, partition and replica counts.
fn create(
    three: &Three,
    assignment: &[(i32, &[i32])],
    numbers: (i32, i16),
    only: bool,
) -> CreatableTopicResult {
    let one = |(index, replicas): &(i32, &[i32])| {
        CreatableReplicaAssignment::default().with_partition_index(*index).with_broker_ids(ids(replicas))
    };
    let topic = CreatableTopic::default()
        .with_name(name())
        .with_num_partitions(numbers.0)
        .with_replication_factor(numbers.1)
        .with_assignments(assignment.iter().map(one).collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TEST_TIMEOUT_MS);
    three.any().ask(7, &request.with_validate_only(only)).topics.remove(0)
}

/// Sends CreatePartitions and returns the error code.
fn grow(three: &Three, count: i32, assignment: &[&[i32]], only: bool) -> i16 {
    let one = |replicas: &&[i32]| CreatePartitionsAssignment::default().with_broker_ids(ids(replicas));
    let topic = CreatePartitionsTopic::default()
        .with_name(name())
        .with_count(count)
        .with_assignments(Some(assignment.iter().map(one).collect()));
    let request =
        CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(TEST_TIMEOUT_MS);
    three.any().ask(3, &request.with_validate_only(only)).results[0].error_code
}

/// Returns the replicas of each partition.
fn replicas(three: &Three) -> Vec<Vec<i32>> {
    let mut all = three.partitions();
    all.sort_by_key(|partition| partition.partition_index);
    all.iter().map(|partition| partition.replica_nodes.iter().map(|id| id.0).collect()).collect()
}

#[test]
fn manual_assignment_is_applied() {
    let three = Three::start();
    let wanted: &[(i32, &[i32])] = &[(1, &[1, 2]), (0, &[2, 0])];
    // An assignment combined with a partition count or replication factor gets INVALID_REQUEST (42). A
    // malformed assignment gets INVALID_REPLICA_ASSIGNMENT (39).
    for numbers in [(2, -1), (-1, 2)] {
        assert_eq!(create(&three, wanted, numbers, false).error_code, 42);
    }
    let wrong: [&[(i32, &[i32])]; 7] = [
        &[(0, &[])],
        &[(0, &[0, 0])],
        &[(0, &[0, 9])],
        &[(0, &[0]), (0, &[1])],
        &[(0, &[0]), (2, &[1])],
        &[(1, &[0])],
        &[(0, &[0]), (1, &[1, 2])],
    ];
    for wrong in wrong {
        assert_eq!(create(&three, wrong, (-1, -1), false).error_code, 39, "{wrong:?}");
    }
    for only in [true, false] {
        let response = create(&three, wanted, (-1, -1), only);
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        assert_eq!((response.num_partitions, response.replication_factor), (2, 2));
    }
    assert_eq!(replicas(&three), [[2, 0], [1, 2]]);
    assert_eq!((three.leader(0), three.leader(1)), (2, 1));

    // INVALID_PARTITIONS, INVALID_REPLICA_ASSIGNMENT
    assert_eq!(grow(&three, 2, &[], false), 37);
    let wrong: [&[&[i32]]; 6] =
        [&[], &[&[0, 1]], &[&[0, 1], &[1]], &[&[0, 1], &[1, 1]], &[&[0, 1], &[1, 9]], &[&[], &[]]];
    for wrong in wrong {
        assert_eq!(grow(&three, 4, wrong, false), 39, "{wrong:?}");
    }
    assert_eq!(grow(&three, 4, &[&[0, 1], &[0, 2]], true), 0);
    assert_eq!(replicas(&three).len(), 2);
    assert_eq!(grow(&three, 4, &[&[0, 1], &[0, 2]], false), 0);
    assert_eq!(replicas(&three), [[2, 0], [1, 2], [0, 1], [0, 2]]);
    Writer { id: 1, partition: 3, sequence: 0 }.write(&three);
    assert_eq!(read(&three, 3), ["3-0"]);
    // An assignment may include a broker that is down, but is rejected if all of its brokers are down.
    three.done(&["stop", "1"]);
    assert_eq!(grow(&three, 5, &[&[1, 0]], true), 0);
    three.done(&["stop", "2"]);
    assert_eq!(grow(&three, 5, &[&[1, 2]], false), 39);
}
