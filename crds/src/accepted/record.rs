//! Tells the operator's record of an accepted spec from an annotation that a user wrote or copied.
//!
//! Users cannot write the status, so the operator lists the annotation's digest in the `Recorded` condition.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt as _};
use milena_reasons::Reason;
use milena_reasons::condition_type::{READY, RECORDED};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{ACCEPTED_SPEC, Accepted, MAX_BYTES, TopicSettings};
use crate::restore::VELERO;
use crate::{KafkaCluster, KafkaClusterSpec, KafkaConnect, KafkaConnectSpec, KafkaTopic};

/// Field of the annotation that ties it to the spec that the resource requested. Stored records may lack it.
const CHECKSUM: &str = "checksum";
/// Number of bytes of SHA-256 that a digest keeps.
const DIGEST_BYTES: usize = 16;

/// A kind of resource whose accepted spec is recorded in [`ACCEPTED_SPEC`].
pub trait Recorded: Resource + Sized {
    /// The part of the spec that needs acceptance.
    type Settings: Serialize + DeserializeOwned;

    /// The top-level fields of the requested settings that the annotation's checksum covers. Never add a field:
    /// a release that does not know it must compute the same checksum, or it would apply a refused spec after a
    /// restore.
    const CHECKSUMMED_FIELDS: &[&str];

    /// Returns the settings as the user wrote them.
    fn requested_settings(&self) -> Self::Settings;

    /// Returns the observed generation and the conditions.
    fn reported(&self) -> (Option<i64>, &[Condition]);

    /// Returns whether this release would have put a `Recorded` condition into the current status. If that
    /// condition is missing, an earlier release wrote the status.
    fn expects_digests(&self) -> bool {
        self.reported().1.iter().any(|condition| condition.type_ == READY)
    }

    /// Returns the value of the annotation, or `None` if it would be too large.
    fn annotation_for(&self, accepted: &Accepted<Self::Settings>) -> Option<String> {
        let mut record = serde_json::to_value(accepted).ok()?;
        let checksum = checksum(self, record.get("spec")?);
        record.as_object_mut()?.insert(CHECKSUM.to_owned(), checksum.into());
        Some(record.to_string()).filter(|text| text.len() <= MAX_BYTES)
    }

    /// Returns whether the `Recorded` condition lists an annotation, or `None` if there is no such condition.
    fn lists_digest_of(&self, annotation: &str) -> Option<bool> {
        let condition = self.reported().1.iter().find(|condition| condition.type_ == RECORDED)?;
        Some(condition.message.contains(&digest(annotation)))
    }

    /// Returns the message of the `Recorded` condition. It covers the current annotation and the `next`, so that
    /// the operator can stop between the two writes.
    fn digests(&self, next: Option<&str>) -> String {
        let current = trusted_annotation(self).filter(|current| Some(*current) != next);
        let digests: Vec<String> = current.into_iter().chain(next).map(digest).collect();
        if digests.is_empty() { "none".to_owned() } else { digests.join(" ") }
    }
}

/// Returns the digest by which the `Recorded` condition refers to an annotation.
#[must_use]
pub fn digest(annotation: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, annotation.as_bytes());
    digest.as_ref().iter().take(DIGEST_BYTES).map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the accepted spec in the annotation, if the operator wrote it.
pub(super) fn read<K: Recorded>(object: &K) -> Option<Accepted<K::Settings>> {
    Accepted::parse(object.meta(), trusted_annotation(object)?)
}

fn trusted_annotation<K: Recorded>(object: &K) -> Option<&str> {
    let text = object.annotations().get(ACCEPTED_SPEC)?.as_str();
    if let Some(is_listed) = object.lists_digest_of(text) {
        return is_listed.then_some(text);
    }
    let record: Value = serde_json::from_str(text).ok()?;
    if record.get("uid")?.as_str() == object.meta().uid.as_deref() {
        return object.expects_digests().then_some(text);
    }
    // A restore creates the resource with a new UID and no status. Unlike a user, it does not edit the spec.
    let is_restored = match record.get(CHECKSUM) {
        Some(found) => *found == checksum(object, record.get("spec")?),
        None => object.labels().contains_key(VELERO),
    };
    (is_restored && object.reported().0 < Some(1)).then_some(text)
}

fn checksum<K: Recorded>(object: &K, accepted: &Value) -> String {
    let mut requested = json!(object.requested_settings());
    if let Some(fields) = requested.as_object_mut() {
        fields.retain(|name, _| K::CHECKSUMMED_FIELDS.contains(&name.as_str()));
    }
    let mut specs = json!([requested, accepted]);
    specs.sort_all_objects();
    digest(&specs.to_string())
}

impl Recorded for KafkaCluster {
    type Settings = KafkaClusterSpec;

    #[rustfmt::skip]
    const CHECKSUMMED_FIELDS: &[&str] = &[
        "authorization", "balance", "brokers", "config", "configByBroker", "copyOf", "image", "listeners",
        "namespaces", "objectStorage", "pod", "pools", "resources", "restApi", "restoreFrom",
        "schemaRegistry", "serviceAccountAnnotations", "storage", "upgrade", "zones", "zookeeper",
    ];

    fn requested_settings(&self) -> KafkaClusterSpec {
        self.spec_to_accept()
    }

    fn reported(&self) -> (Option<i64>, &[Condition]) {
        self.status.as_ref().map(|it| (it.observed_generation, it.conditions.as_slice())).unwrap_or_default()
    }
}

impl Recorded for KafkaConnect {
    type Settings = KafkaConnectSpec;

    #[rustfmt::skip]
    const CHECKSUMMED_FIELDS: &[&str] = &[
        "acls", "bootstrapServers", "cluster", "config", "configStorageTopic", "groupId", "image",
        "jvmOptions", "listener", "loggers", "networkPolicyPeers", "offsetStorageTopic", "plugins", "pod",
        "replicas", "resources", "statusStorageTopic", "user",
    ];

    fn requested_settings(&self) -> KafkaConnectSpec {
        self.spec.clone()
    }

    fn reported(&self) -> (Option<i64>, &[Condition]) {
        self.status.as_ref().map(|it| (it.observed_generation, it.conditions.as_slice())).unwrap_or_default()
    }
}

impl Recorded for KafkaTopic {
    type Settings = TopicSettings;

    const CHECKSUMMED_FIELDS: &[&str] = &["config", "replicas"];

    fn requested_settings(&self) -> TopicSettings {
        TopicSettings::new(self.spec.replicas, &self.spec.config)
    }

    fn reported(&self) -> (Option<i64>, &[Condition]) {
        self.status.as_ref().map(|it| (it.observed_generation, it.conditions.as_slice())).unwrap_or_default()
    }

    /// A topic has digests only while its spec is refused, and only then is its annotation read. The status must
    /// therefore describe the current spec, or an earlier refusal.
    fn expects_digests(&self) -> bool {
        let (observed, conditions) = self.reported();
        let mut reasons = conditions.iter().filter_map(|condition| Reason::parse(&condition.reason));
        observed == self.metadata.generation
            || reasons.any(|reason| matches!(reason, Reason::InvalidConfig | Reason::TooFewBrokers))
    }
}
