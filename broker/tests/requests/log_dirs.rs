//! Placement of partitions in a broker's log directories.

use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use kafka_protocol::{
    ResponseError,
    messages::{
        AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, BrokerId, CreateTopicsRequest,
        DescribeLogDirsRequest, DescribeTopicPartitionsRequest, MetadataRequest,
        alter_partition_reassignments_request::*, alter_replica_log_dirs_request::*,
        create_topics_request::CreatableTopic, describe_topic_partitions_request::TopicRequest,
        metadata_request::MetadataRequestTopic,
    },
    protocol::StrBytes,
};
use milena_test_support::wire::{Client, Process, TEST_TIMEOUT_MS, create, name, three, until, wait_for};

/// Sends AlterReplicaLogDirs for partition 0 and returns the error code.
fn alter_dir(client: &mut Client, dir: &Path) -> i16 {
    let topic = AlterReplicaLogDirTopic::default().with_name(name("t")).with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default()
        .with_path(StrBytes::from_string(dir.display().to_string()))
        .with_topics(vec![topic]);
    let response = client.ask(2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]));
    response.results[0].partitions[0].error_code
}

fn move_to(client: &mut Client, broker: i32) {
    let partition = ReassignablePartition::default().with_replicas(Some(vec![BrokerId(broker)]));
    let topic = ReassignableTopic::default().with_name(name("t")).with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(TEST_TIMEOUT_MS)
        .with_topics(vec![topic]);
    let response = client.ask(0, &request);
    assert_eq!(response.responses[0].partitions[0].error_code, 0, "{response:?}");
}

/// `kafka-reassign-partitions` sends AlterReplicaLogDirs before it starts the reassignment, so the broker
/// must remember the requested log directory for a replica that it does not have yet.
#[test]
fn new_replica_uses_the_requested_directory() {
    let second = tempfile::tempdir().unwrap();
    let args = ["--brokers", "2", "--data-dir", second.path().to_str().unwrap()];
    let process = Process::start_several(2, &args);
    create(&mut process.connect(), "t", 1);
    let dirs = |broker: u16| {
        let of = |dir: &Path| if broker == 0 { dir.to_owned() } else { dir.join(format!("broker.{broker}")) };
        [of(process.data.path()), of(second.path())]
    };
    let has_log = |dir: &PathBuf| dir.join("t-0").exists();
    let other = (0..2).find(|broker| !dirs(*broker).iter().any(has_log)).unwrap();
    // Request the second log directory, because a broker without logs would choose the first by default.
    let [first, second] = dirs(other);
    let not_here = ResponseError::ReplicaNotAvailable.code();
    let mut client = Client::connect(process.port + other).unwrap();
    until("the broker knows the topic", || alter_dir(&mut client, &second) == not_here);
    move_to(&mut process.connect(), other.into());
    until("the replica is created", || has_log(&first) || has_log(&second));
    assert!(has_log(&second) && !has_log(&first));
}

/// Custom resources such as KafkaTopics are stored in the data directory that was listed first. Starting
/// without that directory would give all topics the default configs.
#[test]
fn startup_fails_without_the_resource_directory() {
    let second = tempfile::tempdir().unwrap();
    let second = second.path().to_str().unwrap();
    let mut process = Process::start(&["--data-dir", second]);
    create(&mut process.connect(), "t", 2);
    assert!(process.terminate());
    let listen = format!("127.0.0.1:{}", process.port);
    // Starts a broker on `dirs`. Returns its startup message, or its exit code and stderr if it fails.
    let start = |dirs: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena-broker"));
        command.args(["--listen", &listen, "--http-listen", "127.0.0.1:0", "--data-dir", dirs]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut said = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let greeting = said.find(|line| line.contains("topics)"));
        if greeting.is_some() {
            child.kill().unwrap();
        }
        let ended = child.wait_with_output().unwrap();
        greeting.ok_or((ended.status.code(), String::from_utf8(ended.stderr).unwrap()))
    };
    let (code, why) = start(second).unwrap_err();
    assert!(code == Some(1) && why.contains("list all directories in --data-dir"), "{code:?}: {why}");
    // The order of the directories does not matter.
    let greeting = start(&format!("{second},{}", process.data.path().display())).unwrap();
    assert!(greeting.contains("(1 topics)"), "{greeting}");
}

/// kafka-python 2 uses version 0, which has the same format as version 1.
#[test]
fn describe_and_alter_log_dirs_in_every_version() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    for version in 0..=4 {
        let response = client.ask(version, &DescribeLogDirsRequest::default().with_topics(None));
        assert_eq!(response.results[0].topics.len(), 1, "version {version}");
    }
    for version in 0..=2 {
        let topic = AlterReplicaLogDirTopic::default().with_name(name("t")).with_partitions(vec![0]);
        let dir = AlterReplicaLogDir::default().with_path(StrBytes::from_static_str("/nowhere"));
        let dirs = vec![dir.with_topics(vec![topic])];
        let response = client.ask(version, &AlterReplicaLogDirsRequest::default().with_dirs(dirs));
        let code = response.results[0].partitions[0].error_code;
        assert_eq!(code, ResponseError::LogDirNotFound.code(), "version {version}");
    }
}

/// Returns each partition's offline replicas, as reported by Metadata and by DescribeTopicPartitions.
fn offline(client: &mut Client) -> [Vec<Vec<BrokerId>>; 2] {
    let requested = MetadataRequestTopic::default().with_name(Some(name("t")));
    let mut by_metadata = client.ask(9, &MetadataRequest::default().with_topics(Some(vec![requested])));
    by_metadata.topics[0].partitions.sort_by_key(|partition| partition.partition_index);
    let requested = TopicRequest::default().with_name(name("t"));
    let described = client.ask(0, &DescribeTopicPartitionsRequest::default().with_topics(vec![requested]));
    [
        by_metadata.topics[0].partitions.iter().map(|one| one.offline_replicas.clone()).collect(),
        described.topics[0].partitions.iter().map(|one| one.offline_replicas.clone()).collect(),
    ]
}

#[test]
fn replicas_in_a_failed_directory_are_offline() {
    const PARTITIONS: i32 = 12;
    let second = tempfile::tempdir().unwrap();
    let args = [&three::PATIENT[..], &["--data-dir", second.path().to_str().unwrap()]].concat();
    let mut process = Process::start_several(3, &args);
    let topic = CreatableTopic::default().with_name(name("t")).with_num_partitions(PARTITIONS);
    let request = CreateTopicsRequest::default()
        // Use a replication factor of 1. If a partition had an in-sync replica elsewhere, the broker would
        // re-create its lost replica in the remaining log directory instead of reporting it as offline.
        .with_topics(vec![topic.with_replication_factor(1)])
        .with_timeout_ms(TEST_TIMEOUT_MS);
    assert_eq!(process.connect().ask(7, &request).topics[0].error_code, 0);
    assert!(offline(&mut process.connect()).iter().flatten().all(Vec::is_empty));
    let (mut owner, all) =
        (Client::connect(process.port + 1).unwrap(), MetadataRequest::default().with_topics(None));
    until("broker 1 has opened its logs", || !owner.ask(9, &all).topics.is_empty());
    let lost = second.path().join("broker.1");
    let expected: Vec<Vec<BrokerId>> = (0..PARTITIONS)
        .map(|index| if lost.join(format!("t-{index}")).exists() { vec![BrokerId(1)] } else { vec![] })
        .collect();
    assert!(expected.contains(&vec![]) && expected.contains(&vec![BrokerId(1)]), "{expected:?}");
    process.kill_change_restart(|_| {
        std::fs::remove_dir_all(&lost).unwrap();
        std::fs::write(&lost, "the disk is away").unwrap();
    });
    wait_for("one broker has offline replicas", || {
        let reported = offline(&mut process.connect());
        if reported.iter().all(|reported| *reported == expected) { Ok(()) } else { Err(reported) }
    });
}

/// CI reruns these tests with `MILENA_PORTABLE` set, which replaces Linux-specific system calls with portable
/// fallbacks. Checks that the variable really has that effect.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[test]
fn milena_portable_selects_the_portable_fallbacks() {
    assert_eq!(
        milena_test_support::platform::uses_fallbacks(),
        std::env::var_os("MILENA_PORTABLE").is_some()
    );
}
