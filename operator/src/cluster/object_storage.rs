//! Passes the object storage config to the pods and builds the `ObjectStorage` condition. The operator never
//! accesses the bucket, so it needs no credentials.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{SecretVolumeSource, Volume, VolumeMount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use milena_crds::v1alpha1::{KafkaCluster, KafkaClusterSpec};
use milena_reasons::condition_type::OBJECT_STORAGE;
use milena_reasons::{Reason, Relayed, bucket_report};

use super::status;

/// Name of the credentials volume. Unlike environment variables, its files are updated while the pod runs.
const CREDENTIALS: &str = "object-storage-credentials";
const CREDENTIALS_DIR: &str = "/etc/milena-object-storage";
/// Maximum number of characters of a broker's message in the condition.
const MAX_MESSAGE: usize = 2000;

/// Validates the parts of the object storage configuration that the CRD schema cannot.
///
/// # Errors
/// A message with the invalid field and how to fix it.
pub(crate) fn check(spec: &KafkaClusterSpec) -> Result<(), String> {
    let (Some(own), Some(origin)) = (&spec.object_storage, spec.origin()) else { return Ok(()) };
    let field = if spec.copy_of.is_some() { "spec.copyOf" } else { "spec.restoreFrom" };
    if let Some(Err(error)) = origin.moment.as_ref().map(|moment| moment.parse::<Timestamp>()) {
        return Err(format!("{field}.moment is not a valid timestamp: {error}"));
    }
    let [own, other] = [&own.url, &origin.url].map(|url| format!("{}/", url.trim_end_matches('/')));
    if own.starts_with(&other) || other.starts_with(&own) {
        return Err(format!(
            "spec.objectStorage.url and {field}.url overlap: neither may be a prefix of the other"
        ));
    }
    Ok(())
}

/// Returns the environment variables that configure object storage in broker pods. A cluster without a bucket
/// gets none, so that upgrading the operator does not change its pod template and restart its brokers.
pub(crate) fn variables(spec: &KafkaClusterSpec) -> impl Iterator<Item = (&'static str, String)> {
    let (own, origin) = (spec.object_storage.as_ref(), spec.origin());
    let names = |names: &[String]| (!names.is_empty()).then(|| names.join(","));
    let all = [
        ("MILENA_OBJECT_STORAGE", own.map(|own| own.url.clone())),
        ("MILENA_OBJECT_STORAGE_ENDPOINT", own.and_then(|own| own.endpoint.clone())),
        ("MILENA_OBJECT_STORAGE_REGION", own.and_then(|own| own.region.clone())),
        ("MILENA_OBJECT_STORAGE_CREDENTIALS", credentials(spec).map(|(_, mount)| mount.mount_path)),
        ("MILENA_RESTORE_FROM", spec.restore_from.as_ref().map(|origin| origin.url.clone())),
        ("MILENA_COPY_OF", spec.copy_of.as_ref().map(|origin| origin.url.clone())),
        (
            "MILENA_MOMENT",
            origin.and_then(|origin| Some(origin.moment.as_ref()?.parse::<Timestamp>().ok()?.to_string())),
        ),
        ("MILENA_TOPICS", origin.and_then(|origin| names(&origin.topics))),
        ("MILENA_EXCLUDE_TOPICS", origin.and_then(|origin| names(&origin.exclude_topics))),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

/// Returns the volume and mount of the credentials Secret.
pub(crate) fn credentials(spec: &KafkaClusterSpec) -> Option<(Volume, VolumeMount)> {
    let secret_name = Some(spec.object_storage.as_ref()?.credentials_secret.clone()?);
    let (name, secret) =
        (CREDENTIALS.to_owned(), Some(SecretVolumeSource { secret_name, ..SecretVolumeSource::default() }));
    let mount_path = CREDENTIALS_DIR.to_owned();
    let mount =
        VolumeMount { name: name.clone(), mount_path, read_only: Some(true), ..VolumeMount::default() };
    Some((Volume { name, secret, ..Volume::default() }, mount))
}

/// Returns the annotations of the brokers' ServiceAccount.
pub(crate) fn identity(spec: &KafkaClusterSpec) -> BTreeMap<String, String> {
    let for_bucket = spec.object_storage.iter().flat_map(|own| own.service_account_annotations.clone());
    for_bucket.chain(spec.service_account_annotations.clone()).collect()
}

/// Adds the pod labels and annotations for workload identity. Clouds inject the identity at pod creation, so
/// a change must restart the pods.
pub(crate) fn add_workload_identity(
    spec: &KafkaClusterSpec,
    labels: &mut BTreeMap<String, String>,
    annotations: &mut BTreeMap<String, String>,
) {
    let identity = identity(spec);
    if identity.contains_key("azure.workload.identity/client-id") {
        labels.insert("azure.workload.identity/use".to_owned(), true.to_string());
    }
    if !identity.is_empty() {
        let pairs: Vec<String> = identity.iter().map(|(name, value)| format!("{name}={value}")).collect();
        annotations.insert("milena.dev/identity".to_owned(), pairs.join(","));
    }
}

/// Builds the `ObjectStorage` condition from the [`bucket_report`] in each broker's Lease.
pub(crate) fn condition(cluster: &KafkaCluster, reported: &BTreeMap<i32, String>) -> Option<Condition> {
    // The cluster may have no bucket (`spec.objectStorage`). It then has this condition only while a broker
    // reports that it needs one.
    let url = || cluster.spec.object_storage.as_ref().map(|storage| &storage.url);
    let brokers = cluster.spec.broker_ids();
    let mut failing_brokers = reported
        .iter()
        .filter(|(id, _)| brokers.contains(id))
        .filter_map(|(id, report)| Some((id, bucket_report::parse_problem(report)?)));
    let (value, reason, message) = if let Some((id, (Relayed(reason), message))) = failing_brokers.next() {
        let others = match failing_brokers.count() {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        (
            "False",
            reason,
            format!("broker {id}{others}: {}", message.chars().take(MAX_MESSAGE).collect::<String>()),
        )
    } else if brokers.iter().any(|id| reported.contains_key(id)) {
        ("True", Reason::Ready.as_str(), format!("brokers write to {}", url()?))
    } else {
        url()?;
        ("Unknown", Reason::Waiting.as_str(), "no broker has reported its status yet".to_owned())
    };
    Some(status::condition(cluster, OBJECT_STORAGE, value, Relayed(reason), message))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(mut more: Value) -> KafkaClusterSpec {
        more["storage"] = json!({ "size": "1Gi" });
        more["brokers"] = json!(3);
        serde_json::from_value(more).unwrap()
    }

    #[test]
    fn condition_reports_first_failing_broker() {
        let cluster = KafkaCluster::new("demo", spec(json!({ "objectStorage": { "url": "s3://b/p" } })));
        let response = |reported: &[(i32, &str)]| {
            let reported = reported.iter().map(|(id, text)| (*id, (*text).to_owned())).collect();
            let Condition { status, reason, message, .. } = condition(&cluster, &reported).unwrap();
            format!("{status} {reason} {message}")
        };
        assert!(response(&[]).starts_with("Unknown Waiting"));
        assert_eq!(
            response(&[(0, "Ready"), (7, "Denied: of a broker that has left")]),
            "True Ready brokers write to s3://b/p"
        );
        let two = [(0, "Ready"), (1, "Denied: 403: no"), (2, "Behind: 1 GiB")];
        assert_eq!(response(&two), "False Denied broker 1 (and 1 more): 403: no");
        assert_eq!(response(&[(0, "no reason: at all")]), "False Failing broker 0: no reason: at all");
        assert_eq!(condition(&KafkaCluster::new("demo", spec(json!({}))), &BTreeMap::new()), None);
    }

    #[test]
    fn origin_needs_distinct_prefix_and_valid_timestamp() {
        let of = |url: &str, moment: &str| {
            check(&spec(
                json!({ "objectStorage": { "url": url }, "copyOf": { "url": "s3://b/prod", "moment": moment } }),
            ))
        };
        assert_eq!(of("s3://b/prod-2", "2026-03-01 12:00+01:00"), Ok(()));
        assert!(of("s3://b/prod/pr", "2026-03-01T12:00Z").unwrap_err().contains("overlap"));
        assert!(of("s3://b/pr", "2026-02-30T12:00Z").unwrap_err().starts_with("spec.copyOf.moment"));
    }
}
