//! The audit log of denied requests and changes, as a log collector reads it.

use std::{fs, path::PathBuf};

use milena_test_support::wire::{Client, Process, create, name, wait_for};

use kafka_protocol::{
    ResponseError,
    messages::{
        create_acls_request::AclCreation, incremental_alter_configs_request::*, metadata_request::*, *,
    },
    protocol::StrBytes,
};
use serde_json::Value;

const CLUSTER: &str = "
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: demo}
spec:
  storage: {size: 1Gi}
  authorization: {}
  config: {allow.everyone.if.no.acl.found: true}
";
const REFUSALS: u64 = 1000;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A broker that writes its audit log to a file.
struct Scene {
    process: Process,
    folder: tempfile::TempDir,
}

impl Scene {
    fn start() -> Scene {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
        fs::write(path("cluster.yaml"), CLUSTER).unwrap();
        let args = ["--apply", &path("cluster.yaml"), "--log-format", "json", "--audit-log", &path("trail")];
        Scene { process: Process::start(&args), folder }
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("trail")
    }

    /// Waits for `count` entries with the given message and returns them.
    fn wait_for_entries(&self, message: &str, count: usize) -> Vec<Value> {
        wait_for("the audit log has the entries", || {
            let all = fs::read_to_string(self.log_path()).unwrap();
            // Skip lines that do not parse, because the broker may still be writing the last line.
            let lines = all.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let entries: Vec<Value> = lines.filter(|line| line["message"] == message).collect();
            if entries.len() >= count { Ok(entries) } else { Err(all) }
        })
    }
}

fn set_retention(client: &mut Client, topic: &str) {
    let setting = AlterableConfig::default().with_name(text("retention.ms")).with_value(Some(text("5000")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_configs(vec![setting]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(client.ask(1, &request).responses[0].error_code, 0);
}

/// Adds an ACL that allows Bob to read the topic. Once the topic has an ACL, all other users are denied
/// access.
fn give_to_bob(client: &mut Client, topic: &str) {
    let rule = AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_resource_pattern_type(3)
        .with_principal(text("User:bob"))
        .with_host(text("*"))
        .with_operation(3)
        .with_permission_type(3);
    let response = client.ask(3, &CreateAclsRequest::default().with_creations(vec![rule]));
    assert_eq!(response.results[0].error_code, 0);
}

#[test]
fn changes_and_denials_are_audited_with_a_rate_limit() {
    let scene = Scene::start();
    let mut client = scene.process.connect();
    create(&mut client, "orders", 3);
    set_retention(&mut client, "orders");
    give_to_bob(&mut client, "orders");
    let requested = MetadataRequestTopic::default().with_name(Some(name("orders")));
    let request = MetadataRequest::default().with_topics(Some(vec![requested]));
    for _ in 0..REFUSALS {
        let refused = client.ask(12, &request).topics[0].error_code;
        assert_eq!(refused, ResponseError::TopicAuthorizationFailed.code());
    }

    let address = client.stream.local_addr().unwrap().to_string();
    let changes = scene.wait_for_entries("changed", 3);
    let fields =
        |line: &Value| ["operation", "object", "change"].map(|key| line[key].as_str().unwrap().to_owned());
    assert_eq!(
        changes.iter().map(fields).collect::<Vec<_>>(),
        [
            ["Create", "topic/orders", "3 partitions"],
            ["AlterConfigs", "topic/orders", "retention.ms=5000"],
            ["Create", "user/bob", "Allow Read on Literal Topic \"orders\" from *"],
        ]
    );
    let refusals = scene.wait_for_entries("refused", 100);
    assert_eq!(
        (&refusals[0]["operation"], &refusals[0]["object"]),
        (&"Describe".into(), &"topic/orders".into())
    );
    for line in changes.iter().chain(&refusals) {
        let known = (&line["principal"], &line["address"], &line["target"]);
        assert_eq!(known, (&"User:ANONYMOUS".into(), &address.as_str().into(), &"audit".into()));
    }
    // The number of suppressed entries is logged a few seconds later.
    wait_for("each denial is logged or counted", || {
        let left_out = scene.wait_for_entries("logins and refusals left out", 1);
        let left_out: u64 = left_out.iter().map(|line| line["left_out"].as_u64().unwrap()).sum();
        let all = left_out + u64::try_from(scene.wait_for_entries("refused", 100).len()).unwrap();
        if all == REFUSALS { Ok(()) } else { Err(all) }
    });
    assert_eq!(scene.process.metric("milena_refused_operations_total"), REFUSALS);
    assert_eq!(scene.process.metric("milena_changes_total"), 3);
}
