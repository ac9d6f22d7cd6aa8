//! Maps the broker ids of a KafkaCluster to pods, and explains why they are not ready.

use futures::future::join_all;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Api, Client, ResourceExt as _, api::ListParams};
use milena_kubeclient::explain_unready_pod;
use serde::Deserialize;

/// Maximum number of pods whose problems are listed.
const MAX_PROBLEMS: usize = 10;

/// The fields of a `spec.pools` entry that the CLI needs.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pool {
    name: String,
    first_id: i32,
    brokers: i32,
}

/// The pods of one KafkaCluster.
pub(crate) struct Pods {
    /// Name of the KafkaCluster.
    pub cluster: String,
    /// The KafkaCluster's `spec.brokers`: the number of brokers that are not in `spec.pools`.
    pub brokers: i32,
    /// The broker pools.
    pub pools: Vec<Pool>,
}

impl Pods {
    /// Returns the ids of all brokers in the spec.
    pub(crate) fn ids(&self) -> impl Iterator<Item = i32> {
        let pooled =
            self.pools.iter().flat_map(|pool| pool.first_id..pool.first_id.saturating_add(pool.brokers));
        (0..self.brokers).chain(pooled)
    }

    /// Returns a line for each pod that is missing or unready.
    pub(crate) async fn problems(&self, client: Client, namespace: &str) -> Vec<String> {
        let selector = ListParams::default().labels(&format!("milena.dev/cluster={}", self.cluster));
        let Ok(pods) = Api::<Pod>::namespaced(client.clone(), namespace).list(&selector).await else {
            return Vec::new();
        };
        let describe = |kind, name: &str| format!("see `kubectl -n {namespace} describe {kind} {name}`");
        let mut problems = Vec::new();
        for name in self.ids().map(|id| self.name_of(id)) {
            if problems.len() == MAX_PROBLEMS {
                break;
            }
            let Some(pod) = pods.iter().find(|pod| pod.name_any() == name) else {
                problems.push(format!("there is no pod {name}; {}", describe("kafkacluster", &self.cluster)));
                continue;
            };
            let Some(status) = &pod.status else { continue };
            if status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True") {
                continue;
            }
            let state = status.phase.as_deref().filter(|phase| *phase != "Running").unwrap_or("not ready");
            let mut causes = Vec::from_iter(explain_unready_pod(pod));
            if state == "Pending" {
                causes.extend(explain_claims(&client, namespace, pod).await);
            }
            let cause = if causes.is_empty() { describe("pod", &name) } else { causes.join("; ") };
            problems.push(format!("pod {name} is {state}: {cause}"));
        }
        problems
    }

    /// Returns the pod name of a broker, including a broker that its pool is about to remove.
    pub(crate) fn name_of(&self, broker: i32) -> String {
        let below = self.pools.iter().filter(|pool| pool.first_id <= broker && broker >= self.brokers);
        match below.max_by_key(|pool| (broker.saturating_sub(pool.first_id) < pool.brokers, pool.first_id)) {
            Some(pool) => format!("{}-{}-{broker}", self.cluster, pool.name),
            None => format!("{}-{broker}", self.cluster),
        }
    }
}

/// Names the missing StorageClass of a pod's unbound claim. The scheduler only says that a claim is unbound.
async fn explain_claims(client: &Client, namespace: &str, pod: &Pod) -> Option<String> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let volumes = pod.spec.as_ref()?.volumes.iter().flatten();
    let requests: Vec<_> =
        volumes.filter_map(|it| Some(api.get(&it.persistent_volume_claim.as_ref()?.claim_name))).collect();
    let mut claims = join_all(requests).await.into_iter().flatten();
    let unbound = claims.find(|claim| claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_none()))?;
    let claim = format!("the PersistentVolumeClaim {}", unbound.name_any());
    let Some(class) = unbound.spec?.storage_class_name else {
        return Some(format!("{claim} has no StorageClass: mark one as the default"));
    };
    match Api::<StorageClass>::all(client.clone()).get_metadata_opt(&class).await {
        Ok(None) => Some(format!("{claim} needs the StorageClass {class}, which does not exist: create it")),
        // Users with access to only one namespace cannot read StorageClasses.
        Err(_) if !class.is_empty() => {
            Some(format!("{claim} is unbound: check that the StorageClass {class} exists"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_are_found_in_their_pools() {
        let pool = |name: &str, first_id, brokers| Pool { name: name.to_owned(), first_id, brokers };
        let pools = vec![pool("new", 200, 1), pool("old", 100, 0)];
        let pods = Pods { cluster: "demo".to_owned(), brokers: 1, pools };
        assert_eq!(pods.ids().collect::<Vec<_>>(), [0, 200]);
        assert_eq!(
            [0, 2, 101, 200].map(|id| pods.name_of(id)),
            ["demo-0", "demo-2", "demo-old-101", "demo-new-200"]
        );
    }
}
