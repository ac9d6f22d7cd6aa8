//! Applies Kafka clients' changes of broker and group configs to the KafkaCluster.

use std::{
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use kafka_protocol::ResponseError;
use kube::{
    Api, Client, ResourceExt as _,
    api::{Patch, PatchParams, ValidationDirective},
};
use milena_control::{ConfigChanges, Refusal, cluster, cluster::Entity};
use milena_crds::{KafkaCluster, KafkaClusterSpec, accepted::ACCEPTED_CONFIG};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    BrokerIdentity, MANAGER,
    api_error::Failure,
    topics::{Retry, with_retries},
};

/// Maximum number of retries after a conflict. All brokers may write at once, for example when a tool sets a
/// throttle on each.
const MAX_CONFLICTS: u64 = 64;
/// Maximum delay before a retry, in milliseconds. The delay is random, so that brokers do not conflict again.
const MAX_RETRY_DELAY_MS: u64 = 100;

/// Writes dynamic configs to one KafkaCluster.
pub(crate) struct Settings {
    api: Api<KafkaCluster>,
    cluster: String,
}

impl Settings {
    /// Creates a writer for this broker's cluster.
    pub(crate) fn new(client: Client, place: &BrokerIdentity) -> Settings {
        Settings { api: Api::namespaced(client, &place.namespace), cluster: place.cluster.clone() }
    }

    /// Sets and deletes configs of one broker, one group or all brokers, with a compare-and-swap on the
    /// current KafkaCluster.
    ///
    /// # Errors
    /// A rejection by the API server, or `NOT_CONTROLLER` or `REQUEST_TIMED_OUT` if it does not respond.
    pub(crate) async fn alter(&self, entity: Entity<'_>, changes: &ConfigChanges) -> Result<(), Refusal> {
        // Without strict validation, a field that the CRD lacks would be dropped silently.
        let parameters = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            field_validation: Some(ValidationDirective::Strict),
            ..PatchParams::default()
        };
        let mut attempts = 0;
        loop {
            let found = with_retries(Retry::Always, || self.api.get_opt(&self.cluster)).await?;
            let found = found.ok_or_else(|| {
                let message = format!("KafkaCluster {} no longer exists.", self.cluster);
                Refusal::new(ResponseError::InvalidRequest, message)
            })?;
            let (spec, annotations) = (merge(&found.spec, entity, changes), accept(&found, entity, changes));
            if spec.is_none() && annotations.is_none() {
                return Ok(());
            }
            let [spec, annotations] = [spec, annotations].map(|patch| patch.unwrap_or_else(|| json!({})));
            let metadata = json!({ "resourceVersion": found.resource_version(), "annotations": annotations });
            let patch = Patch::Merge(json!({ "metadata": metadata, "spec": spec }));
            match with_retries(Retry::Always, || self.api.patch(&self.cluster, &parameters, &patch)).await {
                Ok(_) => return Ok(()),
                Err(Failure::Refused(status)) if status.code == 409 && attempts < MAX_CONFLICTS => {
                    attempts += 1;
                    let pause = RandomState::new().hash_one(attempts) % MAX_RETRY_DELAY_MS;
                    sleep(Duration::from_millis(pause)).await;
                }
                Err(failure) => return Err(failure.into()),
            }
        }
    }
}

/// Returns the annotation that makes the same change to the accepted spec, or `None` if that does not change.
/// The change then takes effect even if the operator is down, or refuses the rest of the spec.
fn accept(found: &KafkaCluster, entity: Entity<'_>, changes: &ConfigChanges) -> Option<Value> {
    let accepted = found.accepted(None)?;
    let mut settings = cluster::Settings::of(&accepted.spec);
    settings.change(entity, changes);
    let before = accepted.next_configs();
    let mut after = before.clone();
    after.spec.config = settings.all;
    after.spec.config_by_broker = settings.own.into_iter().map(|(id, own)| (id.to_string(), own)).collect();
    let text = after.to_annotation().filter(|_| after != before)?;
    Some(json!({ ACCEPTED_CONFIG: text }))
}

/// Returns the merge patch for the spec, or `None` if nothing changes.
fn merge(spec: &KafkaClusterSpec, entity: Entity<'_>, changes: &ConfigChanges) -> Option<Value> {
    let before = cluster::Settings::of(spec);
    let mut after = before.clone();
    after.change(entity, changes);
    if after == before {
        return None;
    }
    // Remove the entry of a broker or group that has no overrides left.
    let unless_empty = |has_any: bool| if has_any { json!(changes) } else { Value::Null };
    Some(match entity {
        Entity::AllBrokers => json!({ "config": changes }),
        Entity::Broker(id) => {
            json!({ "configByBroker": { id.to_string(): unless_empty(after.own.contains_key(&id)) } })
        }
        Entity::Group(id) => json!({ "configByGroup": { id: unless_empty(after.groups.contains_key(id)) } }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_patch_contains_only_changes() {
        let spec: KafkaClusterSpec = serde_json::from_value(json!({
            "storage": { "size": "1Gi" },
            "config": { "log.retention.ms": "5" },
            "configByBroker": { "1": { "log.retention.ms": "6" } },
            "configByGroup": { "a/b c": { "log.retention.ms": "6" } },
        }))
        .unwrap();
        let changes = |value: Option<&str>| -> ConfigChanges {
            [("log.retention.ms".to_owned(), value.map(str::to_owned))].into()
        };
        assert_eq!(merge(&spec, Entity::AllBrokers, &changes(Some("5"))), None);
        assert_eq!(merge(&spec, Entity::Broker(2), &changes(None)), None);
        let of_all = json!({ "config": { "log.retention.ms": null } });
        assert_eq!(merge(&spec, Entity::AllBrokers, &changes(None)), Some(of_all));
        let of_one = json!({ "configByBroker": { "2": { "log.retention.ms": "5" } } });
        assert_eq!(merge(&spec, Entity::Broker(2), &changes(Some("5"))), Some(of_one));
        assert_eq!(
            merge(&spec, Entity::Broker(1), &changes(None)),
            Some(json!({ "configByBroker": { "1": null } }))
        );
        let of_group = json!({ "configByGroup": { "a/b c": null } });
        assert_eq!(merge(&spec, Entity::Group("a/b c"), &changes(None)), Some(of_group));
        let of_group = json!({ "configByGroup": { "": { "log.retention.ms": "5" } } });
        assert_eq!(merge(&spec, Entity::Group(""), &changes(Some("5"))), Some(of_group));
    }
}
