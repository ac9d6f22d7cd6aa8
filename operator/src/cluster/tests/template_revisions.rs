//! Checks that upgrading the operator restarts no broker. `operator/tests/releases` has one file per earlier
//! operator version. Each file has the objects that this version created for a KafkaCluster, as the API
//! server stored them.

use super::*;
use crate::args::PullPolicy;
use crate::cluster::diff::contains;
use crate::cluster::rollout_record::Record;
use crate::cluster::template_revisions::{LOCAL_IMAGE_REVISION, choose};

const RELEASES: [(&str, &str); 5] = [
    ("0.1.0-a8ec6f4", include_str!("../../../tests/releases/0.1.0-a8ec6f4.json")),
    ("0.1.0-90a49e8", include_str!("../../../tests/releases/0.1.0-90a49e8.json")),
    ("0.2.0", include_str!("../../../tests/releases/0.2.0.json")),
    ("0.2.1", include_str!("../../../tests/releases/0.2.1.json")),
    ("0.2.2", include_str!("../../../tests/releases/0.2.2.json")),
];
const LOCAL_IMAGE: &str = "milena.dev/broker:dev";

/// A cluster's spec and the two objects that define its pods.
#[derive(Clone, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClusterObjects {
    spec: Value,
    config_map: DynamicObject,
    stateful_set: DynamicObject,
}

impl ClusterObjects {
    fn by(release: &str) -> Self {
        serde_json::from_str(release).unwrap()
    }

    /// Applies `change` to the cluster, and returns the objects that the current operator version would then
    /// apply.
    fn after(&self, change: impl FnOnce(&mut ResolvedCluster)) -> Self {
        let sets = live([self.stateful_set.clone()]);
        let mut cluster =
            validate(&cluster(self.spec.clone()), &defaults(), &sets, &BTreeSet::new()).unwrap();
        // The current operator copies its own image pull Secrets to broker pods, and earlier versions did
        // not. Give it such a Secret, to check that this difference causes no broker restart.
        cluster.defaults.pull_secrets = vec!["registry".to_owned()];
        let before = Record::read(&cluster, Some(&self.config_map), &sets).unwrap();
        cluster.record.images = before.images.clone();
        change(&mut cluster);
        choose(&mut cluster, &before, &sets).unwrap();
        let all = build(&cluster, Evictable::Any, None).unwrap();
        let spec = serde_json::to_value(&cluster.spec).unwrap();
        Self {
            spec,
            config_map: find(&all, "ConfigMap", "demo"),
            stateful_set: find(&all, "StatefulSet", "demo"),
        }
    }

    fn template(&self) -> &Value {
        &self.stateful_set.data["spec"]["template"]
    }

    fn pull_policy(&self) -> &Value {
        &self.template()["spec"]["containers"][0]["imagePullPolicy"]
    }

    fn without_record(mut self) -> Self {
        self.config_map.metadata.annotations = None;
        self
    }

    fn is_newest(&self) -> bool {
        self.template()["spec"]["containers"][0]["resources"]["requests"]["memory"] == "128Mi"
    }
}

/// Removes the defaults that the API server fills in.
fn without_defaults(value: &mut Value) {
    const DEFAULTS: [&str; 10] = [
        "creationTimestamp",
        "defaultMode",
        "dnsPolicy",
        "restartPolicy",
        "schedulerName",
        "scheme",
        "serviceAccount",
        "successThreshold",
        "terminationMessagePath",
        "terminationMessagePolicy",
    ];
    match value {
        Value::Object(fields) => {
            fields.retain(|name, value| !DEFAULTS.contains(&name.as_str()) && *value != json!({}));
            fields.values_mut().for_each(without_defaults);
        }
        Value::Array(all) => all.iter_mut().for_each(without_defaults),
        _ => {}
    }
}

#[test]
fn released_templates_are_unchanged() {
    for (name, release) in RELEASES {
        let released = ClusterObjects::by(release);
        let mut template = released.template().clone();
        without_defaults(&mut template);
        let once = released.after(|_| ());
        assert_eq!(*once.template(), template, "{name}");
        assert_eq!(*once.after(|_| ()).template(), template, "{name}, with a rollout record");
        let running =
            once.after(|cluster| drop(cluster.spec.config.insert("log.retention.ms".to_owned(), "1".into())));
        assert_eq!(*running.template(), template, "{name}, with a dynamic config key");
    }
}

#[test]
fn new_template_matches_latest_release() {
    let last = ClusterObjects::by(RELEASES[RELEASES.len() - 1].1);
    let mut cluster = resolved(last.spec.clone());
    cluster.defaults.pull_secrets = vec!["registry".to_owned()];
    let new = find(&build(&cluster, Evictable::Any, None).unwrap(), "StatefulSet", "demo");
    assert!(
        contains(last.template(), &new.data["spec"]["template"]),
        "add this release: see docs/internals/releasing.md"
    );
}

/// Covers the parts of the template that the specs in `operator/tests/releases` do not enable. A new hash
/// would restart every such broker, so if this test fails, add a revision instead of changing the hash.
#[test]
fn template_hashes_of_optional_features_are_unchanged() {
    let secured = json!({
        "brokers": 3,
        "image": "example.com/broker:1",
        "storage": { "size": "1Gi", "volumes": 2 },
        "config": { "offsets.topic.num.partitions": 5, "log.retention.ms": 1000 },
        "listeners": [
            { "name": "tls", "port": 9093, "tls": true, "authentication": { "type": "scram-sha-512" } },
            { "name": "external", "port": 9094, "type": "nodeport", "tls": true, "authentication": { "type": "tls" } },
        ],
        "authorization": { "superUsers": ["admin"] },
        "schemaRegistry": {},
        "restApi": {},
        "serviceAccountAnnotations": { "role": "mirror" },
        "resources": { "limits": { "memory": "1Gi" } },
        "pod": { "labels": { "team": "a" }, "env": [{ "name": "A", "value": "b" }] },
        "pools": [{ "name": "large", "firstId": 100, "brokers": 2, "storage": { "size": "1Ti" } }],
        "objectStorage": { "url": "s3://bucket/demo", "credentialsSecret": "keys", "region": "eu" },
        "restoreFrom": { "url": "s3://bucket/old", "moment": "2026-01-01T00:00:00Z", "topics": ["orders"] },
    });
    let copy = json!({
        "image": "example.com/broker:1",
        "storage": { "size": "1Gi" },
        "zookeeper": {},
        "objectStorage": { "url": "s3://bucket/demo", "endpoint": "https://s3.example" },
        "copyOf": { "url": "s3://bucket/old", "excludeTopics": ["logs"] },
    });
    let mut hashes = Vec::new();
    for mut cluster in [secured, copy].map(resolved) {
        cluster.pools.wanted.iter_mut().for_each(|pool| pool.basis.revision = LOCAL_IMAGE_REVISION);
        choose(&mut cluster, &Record::default(), &StatefulSets::default()).unwrap();
        hashes.extend(cluster.record.templates.values().map(|template| json!(template)["hash"].clone()));
    }
    assert_eq!(hashes, ["94e01f591aeea263", "21798810a23a3cdb", "e875fb3ab44ca42c"]);
}

#[test]
fn newest_revision_is_adopted_on_next_restart() {
    let released = ClusterObjects::by(RELEASES[0].1).after(|_| ());
    assert!(!released.is_newest());
    let changes: [fn(&mut ResolvedCluster); 4] = [
        |cluster| cluster.record.images.current = "broker:2".to_owned(),
        |cluster| cluster.pools.wanted[0].pod.node_selector.clear(),
        |cluster| drop(cluster.spec.config.insert("offsets.topic.num.partitions".to_owned(), "7".into())),
        |cluster| cluster.defaults.log = "debug".to_owned(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        assert!(released.after(change).is_newest(), "{number}");
    }
}

#[test]
fn rollback_restarts_no_other_broker() {
    let released = ClusterObjects::by(RELEASES[0].1)
        .after(|cluster| cluster.record.images.good = Some("broker:1".to_owned()));
    let upgrading =
        released.after(|cluster| cluster.record.images.current = "broker:2".to_owned()).after(|_| ());
    let back = upgrading.after(|cluster| cluster.record.images.current = "broker:1".to_owned());
    assert_eq!(back.template(), released.template());
}

#[test]
fn pods_rejected_by_openshift_lose_fixed_user() {
    let has_user = |pods: i32| {
        let mut released = ClusterObjects::by(RELEASES[0].1);
        released.stateful_set.data["status"] = json!({ "observedGeneration": 1, "replicas": pods });
        released.after(|cluster| cluster.assigns_users = true).template().to_string().contains("65532")
    };
    assert_eq!((has_user(3), has_user(0)), (true, false));
}

#[test]
fn pull_policy_follows_cluster_image_unless_configured() {
    let published = "example.com/milena.dev/broker:1";
    for (default, image, pull_policy, expected) in [
        (LOCAL_IMAGE, None, None, "Never"),
        (published, None, None, "IfNotPresent"),
        (published, Some(LOCAL_IMAGE), None, "Never"),
        (LOCAL_IMAGE, Some(published), None, "IfNotPresent"),
        ("milena.dev.example.com/broker:1", None, None, "IfNotPresent"),
        (LOCAL_IMAGE, None, Some(PullPolicy::IfNotPresent), "IfNotPresent"),
        (published, None, Some(PullPolicy::Never), "Never"),
    ] {
        let defaults = Defaults { image: default.to_owned(), pull_policy, ..defaults() };
        let cluster = cluster(json!({ "brokers": 3, "storage": { "size": "1Gi" }, "image": image }));
        let cluster = validate(&cluster, &defaults, &StatefulSets::default(), &BTreeSet::new()).unwrap();
        let set = find(&build(&cluster, Evictable::Any, None).unwrap(), "StatefulSet", "demo");
        let broker = &set.data["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(broker["imagePullPolicy"], expected, "{default} {image:?} {pull_policy:?}");
    }
}

#[test]
fn local_image_keeps_pull_policy_until_next_restart() {
    for (name, release) in &RELEASES[..4] {
        // The record has the hash of the template with the original image.
        let released = ClusterObjects::by(&release.replace("broker:1", LOCAL_IMAGE)).without_record();
        let mut template = released.template().clone();
        without_defaults(&mut template);
        let kept = released.after(|cluster| cluster.record.images.good = Some(LOCAL_IMAGE.to_owned()));
        assert_eq!(*kept.after(|_| ()).template(), template, "{name}");

        let upgrading =
            kept.after(|cluster| cluster.record.images.current = "milena.dev/broker:2".to_owned());
        assert_eq!(upgrading.pull_policy(), "Never", "{name}");
        let back = upgrading.after(|cluster| cluster.record.images.current = LOCAL_IMAGE.to_owned());
        assert_eq!(*back.template(), template, "{name}, rolled back");
    }
}

#[test]
fn lost_record_keeps_pull_policy() {
    let local = ClusterObjects::by(RELEASES[0].1)
        .after(|cluster| cluster.record.images.current = LOCAL_IMAGE.to_owned());
    assert_eq!(local.without_record().after(|_| ()).pull_policy(), "Never");
}

#[test]
fn dropping_reused_pull_policy_restarts_no_broker() {
    let reused = ClusterObjects::by(RELEASES[0].1).after(|cluster| {
        cluster.record.images.current = LOCAL_IMAGE.to_owned();
        cluster.defaults.pull_policy = Some(PullPolicy::IfNotPresent);
    });
    assert_eq!(reused.after(|_| ()).template(), reused.template());
}
