//! Maps the broker ids of a KafkaCluster to pods, and explains why they are not ready.

use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, ResourceExt as _, api::ListParams};
use milena_kubeclient::explain_unready_pod;
use serde::Deserialize;

/// Maximum number of pods whose problems are listed.
const MAX_PROBLEMS: usize = 10;

/// The fields of a `spec.pools` entry that the CLI needs.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pool {
    name: String,
    first_id: i32,
    brokers: i32,
}

/// The pods of one KafkaCluster.
pub struct Pods {
    /// Name of the KafkaCluster.
    pub cluster: String,
    /// The KafkaCluster's `spec.brokers`: the number of brokers that are not in `spec.pools`.
    pub brokers: i32,
    /// The broker pools.
    pub pools: Vec<Pool>,
}

impl Pods {
    /// Returns the ids of all brokers in the spec.
    pub fn ids(&self) -> impl Iterator<Item = i32> {
        let pooled =
            self.pools.iter().flat_map(|pool| pool.first_id..pool.first_id.saturating_add(pool.brokers));
        (0..self.brokers).chain(pooled)
    }

    /// Returns a line for each pod that is missing or unready.
    pub async fn problems(&self, client: Client, namespace: &str) -> Vec<String> {
        let selector = ListParams::default().labels(&format!("milena.dev/cluster={}", self.cluster));
        let Ok(pods) = Api::<Pod>::namespaced(client, namespace).list(&selector).await else {
            return Vec::new();
        };
        let describe = |kind, name: &str| format!("see `kubectl -n {namespace} describe {kind} {name}`");
        let problem = |name: String| {
            let Some(pod) = pods.iter().find(|pod| pod.name_any() == name) else {
                return Some(format!("there is no pod {name}; {}", describe("kafkacluster", &self.cluster)));
            };
            let status = pod.status.as_ref()?;
            if status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True") {
                return None;
            }
            let state = status.phase.as_deref().filter(|phase| *phase != "Running").unwrap_or("not ready");
            let cause = explain_unready_pod(pod).unwrap_or_else(|| describe("pod", &name));
            Some(format!("pod {name} is {state}: {cause}"))
        };
        self.ids().map(|id| self.name_of(id)).filter_map(problem).take(MAX_PROBLEMS).collect()
    }

    /// Returns the pod name of a broker, including a broker that its pool is about to remove.
    pub fn name_of(&self, broker: i32) -> String {
        let below = self.pools.iter().filter(|pool| pool.first_id <= broker && broker >= self.brokers);
        match below.max_by_key(|pool| (broker.saturating_sub(pool.first_id) < pool.brokers, pool.first_id)) {
            Some(pool) => format!("{}-{}-{broker}", self.cluster, pool.name),
            None => format!("{}-{broker}", self.cluster),
        }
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
