//! Inspects the PVCs of a pool and decides what to change. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use milena_crds::names;

use super::of_pod;
use crate::cluster::pools::Pool;
use crate::cluster::quantity;

/// Time to wait for the kubelet to grow a mounted file system. After that, the broker must restart for the
/// resize to complete.
const ONLINE_RESIZE_TIMEOUT: SignedDuration = SignedDuration::from_secs(120);
/// Minimum number of bytes by which a lowered PVC request must exceed the volume's current capacity.
/// Kubernetes does not allow lowering the request to the capacity itself.
const MIN_GROWTH_BYTES: u128 = 1024 * 1024;

/// The size and class of a claim template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClaimTemplate {
    /// Size as a Kubernetes quantity.
    pub size: String,
    /// StorageClass, or None for the default class.
    pub class: Option<String>,
}

impl ClaimTemplate {
    /// Returns the size in bytes.
    pub(crate) fn bytes(&self) -> Option<u128> {
        quantity::bytes(&self.size)
    }
}

/// A change to a PVC's requested size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resize {
    /// Name of the PVC.
    pub claim: String,
    /// New size as a Kubernetes quantity.
    pub size: String,
    /// Whether the new size is larger than the current request.
    pub is_growth: bool,
}

/// The state of one pool's PVCs.
#[derive(Debug, Default)]
pub(crate) struct PoolClaims {
    /// PVCs whose requested size must change.
    pub resize: Vec<Resize>,
    /// Whether every broker's volumes have reached the size in the live StatefulSet's volume claim template.
    pub have_template_size: bool,
    /// A message about volumes that are still too small, and what they wait for.
    pub growing: Option<String>,
    /// Brokers that must restart for their file systems to grow, and since when they have been waiting.
    pub to_restart: BTreeMap<i32, Timestamp>,
    /// A message about volumes with a different StorageClass than the pool, and how to migrate them.
    pub of_other_class: Option<String>,
}

impl PoolClaims {
    /// Inspects those PVCs in `all` that belong to the pool. `template` is the volume claim template of the
    /// pool's existing StatefulSet.
    pub(crate) fn of(
        pool: &Pool,
        template: Option<&ClaimTemplate>,
        all: &[PersistentVolumeClaim],
        now: Timestamp,
    ) -> Self {
        let (wanted, in_template) =
            (quantity::bytes(&pool.storage.size.0), template.and_then(ClaimTemplate::bytes));
        let mut survey = Self { have_template_size: true, ..Self::default() };
        let (mut small, mut other_class) = (Vec::new(), BTreeSet::new());
        for id in pool.ids.clone() {
            let pod = names::pod(&pool.set, id);
            survey.have_template_size &= of_pod(all, &pod).next().is_some();
            for claim in of_pod(all, &pod) {
                let (requested_size, has) = (requested(claim), capacity(claim));
                survey.have_template_size &= has >= in_template;
                // An unbound PVC cannot be resized, and a terminating PVC does not need to be.
                let Some(bytes) = has.filter(|_| claim.metadata.deletion_timestamp.is_none()) else {
                    continue;
                };
                let resize = |size: String, is_growth| Resize { claim: claim.name_any(), size, is_growth };
                if has < wanted && requested_size < wanted {
                    survey.resize.push(resize(pool.storage.size.0.clone(), true));
                } else if has < requested_size && wanted < requested_size && requested_size == in_template {
                    // The user raised the storage size and then lowered it before the volume was expanded, so
                    // lower the PVC's request too. The request still equals the size in the volume claim
                    // template, which shows that no other controller has raised it.
                    let least = wanted.unwrap_or(0).max(bytes.saturating_add(MIN_GROWTH_BYTES));
                    survey
                        .resize
                        .extend((Some(least) < requested_size).then(|| resize(least.to_string(), false)));
                } else if has < wanted {
                    small.push(claim);
                    let waits = restart_awaited_since(claim)
                        .filter(|since| now.duration_since(*since) >= ONLINE_RESIZE_TIMEOUT);
                    survey.to_restart.extend(waits.map(|since| (id, since)));
                }
                if pool
                    .storage
                    .storage_class_name
                    .as_deref()
                    .is_some_and(|wanted| class(claim) != Some(wanted))
                {
                    other_class.insert(id);
                }
            }
        }
        survey.growing = small.first().map(|first| describe_growth(pool, first, small.len()));
        survey.of_other_class = pool.storage.storage_class_name.as_ref().filter(|_| !other_class.is_empty()).map(|class| {
            let ids = other_class.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            format!(
                "{}.storageClassName is {class}, which only applies to new volumes; the volumes of broker \
                 {ids} have a different class. To replace them one by one, annotate the KafkaCluster with \
                 {}={ids}",
                pool.storage_field,
                names::REPLACE_BROKERS
            )
        });
        survey
    }
}

fn describe_growth(pool: &Pool, first: &PersistentVolumeClaim, count: usize) -> String {
    let mut conditions = first.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let failure =
        conditions.find(|one| one.type_.ends_with("ResizeError")).and_then(|one| one.message.as_deref());
    let (name, field) = (first.name_any(), &pool.storage_field);
    let why = match failure {
        Some(failure) => {
            format!("{name} cannot be expanded: {failure}; lower {field}.size to cancel the request")
        }
        None if restart_awaited_since(first).is_some() => {
            format!(
                "{name} is waiting for its file system to be resized; its broker will restart if necessary"
            )
        }
        None => format!(
            "{name} is waiting for the storage provider (kubectl -n {} describe pvc {name})",
            first.namespace().unwrap_or_default()
        ),
    };
    format!("{count} volumes are smaller than {}: {why}", pool.storage.size.0)
}

/// Returns since when a file system resize has been pending.
fn restart_awaited_since(claim: &PersistentVolumeClaim) -> Option<Timestamp> {
    let mut conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let pending = conditions.find(|one| one.type_ == "FileSystemResizePending" && one.status == "True")?;
    Some(pending.last_transition_time.as_ref()?.0)
}

/// Returns whether a PVC matches the template, is unbound, and asks for no particular volume or data source.
pub(crate) fn is_unbound_copy(claim: &PersistentVolumeClaim, template: &ClaimTemplate) -> bool {
    claim.spec.as_ref().is_some_and(|spec| {
        spec.volume_name.as_deref().is_none_or(str::is_empty)
            && (spec.selector.is_none() && spec.data_source.is_none() && spec.data_source_ref.is_none())
            && requested(claim) == template.bytes()
            && template.class.as_deref().is_none_or(|wanted| class(claim) == Some(wanted))
    })
}

fn requested(claim: &PersistentVolumeClaim) -> Option<u128> {
    quantity::bytes(&claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?.0)
}

fn capacity(claim: &PersistentVolumeClaim) -> Option<u128> {
    quantity::bytes(&claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0)
}

fn class(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.storage_class_name.as_deref()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::tests::resolved;

    const NOW: &str = "2026-01-01T00:10:00Z";

    fn claim(requested_size: &str, has: Option<&str>, conditions: Value) -> PersistentVolumeClaim {
        serde_json::from_value(json!({
            "metadata": { "name": "data-demo-0" },
            "spec": { "resources": { "requests": { "storage": requested_size } }, "storageClassName": "fast", "volumeName": has.map(|_| "pv") },
            "status": { "capacity": has.map(|has| json!({ "storage": has })), "conditions": conditions },
        }))
        .unwrap()
    }

    fn like(size: &str) -> ClaimTemplate {
        ClaimTemplate { size: size.to_owned(), class: Some("fast".to_owned()) }
    }

    fn survey(storage: Value, template: &str, claim: PersistentVolumeClaim) -> PoolClaims {
        let cluster = resolved(json!({ "brokers": 1, "storage": storage }));
        PoolClaims::of(&cluster.pools.wanted[0], Some(&like(template)), &[claim], NOW.parse().unwrap())
    }

    #[test]
    fn claims_expand_and_pending_expansion_can_shrink() {
        for (wanted, template, requested_size, has, resize, is_reached, why) in [
            ("2Gi", "1Gi", "1Gi", Some("1Gi"), Some(("2Gi", true)), true, "it grows"),
            ("2Gi", "1Gi", "1Gi", Some("5Gi"), None, true, "its volume is larger than requested"),
            ("2Gi", "1Gi", "1Gi", None, None, false, "it has no volume"),
            ("1Gi", "2Gi", "2Gi", Some("2Gi"), None, true, "volumes do not shrink"),
            ("2Gi", "9Ti", "9Ti", Some("1Gi"), Some(("2147483648", false)), false, "less growth"),
            (
                "1Gi",
                "9Ti",
                "9Ti",
                Some("1Gi"),
                Some(("1074790400", false)),
                false,
                "smallest allowed request",
            ),
            ("1Gi", "1Gi", "3Gi", Some("1Gi"), None, true, "another controller is expanding it"),
        ] {
            let survey = survey(json!({ "size": wanted }), template, claim(requested_size, has, json!([])));
            let found = survey.resize.first().map(|resize| (resize.size.as_str(), resize.is_growth));
            assert_eq!((found, survey.have_template_size), (resize, is_reached), "{why}");
        }
    }

    #[test]
    fn offline_resize_requires_restart() {
        let with = |type_: &str, since: &str| {
            let condition = json!([{ "type": type_, "status": "True", "lastTransitionTime": since, "message": "too large" }]);
            survey(json!({ "size": "2Gi" }), "2Gi", claim("2Gi", Some("1Gi"), condition))
        };
        let long_ago = "2026-01-01T00:00:00Z";
        assert_eq!(
            with("FileSystemResizePending", long_ago).to_restart,
            [(0, long_ago.parse().unwrap())].into()
        );
        assert!(
            with("FileSystemResizePending", NOW).to_restart.is_empty(),
            "online expansion may still finish"
        );
        let failed = with("ControllerResizeError", long_ago);
        assert!(
            failed.to_restart.is_empty() && failed.growing.unwrap().contains("cannot be expanded: too large")
        );
    }

    #[test]
    fn volumes_of_another_class_are_reported() {
        let with = |class: Value| {
            survey(
                json!({ "size": "1Gi", "storageClassName": class }),
                "1Gi",
                claim("1Gi", Some("1Gi"), json!([])),
            )
        };
        assert!(with(json!("slow")).of_other_class.unwrap().contains("milena.dev/replace-brokers=0"));
        assert_eq!((with(json!("fast")).of_other_class, with(Value::Null).of_other_class), (None, None));
    }

    #[test]
    fn only_unbound_template_claims_may_be_deleted() {
        let unbound = claim("1Gi", None, json!([]));
        assert!(is_unbound_copy(&unbound, &like("1024Mi")));
        assert!(!is_unbound_copy(&unbound, &like("2Gi")), "a user created it");
        assert!(!is_unbound_copy(&claim("1Gi", Some("1Gi"), json!([])), &like("1Gi")));
        let mut restored = unbound;
        let snapshot = json!({ "kind": "VolumeSnapshot", "name": "yesterday" });
        restored.spec.as_mut().unwrap().data_source = serde_json::from_value(snapshot).unwrap();
        assert!(!is_unbound_copy(&restored, &like("1Gi")));
    }
}
