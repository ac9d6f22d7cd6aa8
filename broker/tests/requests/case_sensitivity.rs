//! A case-insensitive data directory, simulated with links so that the tests need no privileges.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use kafka_protocol::{
    ResponseError,
    messages::{CreateTopicsRequest, DeleteTopicsRequest, create_topics_request::CreatableTopic},
};
use milena_test_support::{
    skip::report_skipped,
    wire::{Client, Process, TEST_TIMEOUT_MS, create, free_ports, name, produce, until},
};

use crate::retention::{now_ms, record, span, until_span};

/// Simulates a case-insensitive file system with symlinks such as `orders-0` to `Orders-0`. The broker
/// detects such a file system by looking for `.LOCK`. Creates no links if the file system is already
/// case-insensitive.
fn ignore_case(data: &Path) {
    let names =
        [(".lock", ".LOCK"), ("__cluster_metadata-1", "__CLUSTER_METADATA-1"), ("Orders-0", "orders-0")];
    for (name, other) in names.into_iter().filter(|(_, other)| !data.join(other).exists()) {
        symlink(name, data.join(other)).unwrap();
    }
}

/// Creates the topics in one request and returns each error code and message.
fn try_create(client: &mut Client, topics: &[&str]) -> Vec<(i16, String)> {
    let topic = |topic: &&str| {
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(1).with_replication_factor(1)
    };
    let request = CreateTopicsRequest::default().with_topics(topics.iter().map(topic).collect());
    let responses = client.ask(7, &request.with_timeout_ms(TEST_TIMEOUT_MS)).topics.into_iter();
    responses.map(|one| (one.error_code, one.error_message.unwrap_or_default().to_string())).collect()
}

#[test]
fn a_name_that_differs_by_case_alone_is_refused() {
    let mut broker = Process::start(&[]);
    let first = create(&mut broker.connect(), "Orders", 1);
    produce(&mut broker.connect(), first, 0, record(now_ms(), 10));
    broker.kill_change_restart(ignore_case);
    let mut client = broker.connect();
    let invalid = ResponseError::InvalidTopicException.code();
    let (code, message) = try_create(&mut client, &["orders"]).remove(0);
    assert!(code == invalid && message.contains("Orders") && message.contains("ignores case"), "{message}");
    let mut codes: Vec<i16> = try_create(&mut client, &["twin", "TWIN"]).iter().map(|one| one.0).collect();
    codes.sort_unstable();
    assert_eq!(codes, [0, invalid]);
    assert_eq!(span(&mut client, "Orders"), (0, 1));

    assert!(broker.terminate());
    let manifest = tempfile::NamedTempFile::new().unwrap();
    let text = "apiVersion: milena.dev/v1alpha1\nkind: KafkaTopic\nmetadata: {name: orders}\nspec: {cluster: demo, partitions: 1}\n";
    fs::write(&manifest, text).unwrap();
    let mut applying = Command::new(env!("CARGO_BIN_EXE_milena-broker"));
    applying
        .args([
            "--listen",
            &format!("127.0.0.1:{}", free_ports(1)),
            "--http-listen",
            "127.0.0.1:0",
            "--data-dir",
        ])
        .arg(broker.data.path());
    let said = applying.arg("--apply").arg(manifest.path()).output().unwrap();
    assert!(String::from_utf8_lossy(&said.stderr).contains("ignores case"), "{said:?}");
}

/// In Kubernetes, topic names that differ only in case can occur, because a KafkaTopic is created without
/// asking a broker.
#[test]
fn conflicting_topic_does_not_affect_the_existing_one() {
    let mut broker = Process::start(&[]);
    let mut client = broker.connect();
    if broker.data.path().join(".LOCK").exists() {
        return report_skipped("no second topic can be made here");
    }
    let first = create(&mut client, "Orders", 1);
    create(&mut client, "orders", 1);
    produce(&mut client, first, 0, record(now_ms(), 10));
    broker.kill_change_restart(|data| {
        fs::remove_dir_all(data.join("orders-0")).unwrap();
        ignore_case(data);
    });
    let mut client = broker.connect();
    until_span(&mut client, "Orders", (0, 1));
    until("the second is not served", || broker.metric("milena_failed_replicas") == 1);
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name("orders")]);
    assert_eq!(client.ask(5, &request.with_timeout_ms(TEST_TIMEOUT_MS)).responses[0].error_code, 0);
    assert!(broker.data.path().join("orders-0").exists(), "the directory was deleted through its other name");
    broker.kill_and_restart();
    until_span(&mut broker.connect(), "Orders", (0, 1));
}
