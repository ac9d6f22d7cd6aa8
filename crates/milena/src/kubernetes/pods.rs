//! Which pod each broker of a KafkaCluster has.

use serde::Deserialize;

/// As much of a pool as is needed.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pool {
    name: String,
    first_id: i32,
    brokers: i32,
}

/// The pods of one KafkaCluster.
pub struct Pods {
    /// Its name.
    pub cluster: String,
    /// How many brokers are in no pool.
    pub brokers: i32,
    /// Its pools.
    pub pools: Vec<Pool>,
}

impl Pods {
    /// The ids of the brokers that it asks for.
    pub fn ids(&self) -> impl Iterator<Item = i32> {
        let pooled =
            self.pools.iter().flat_map(|pool| pool.first_id..pool.first_id.saturating_add(pool.brokers));
        (0..self.brokers).chain(pooled)
    }

    /// The name of a broker's pod, also of one that its pool is about to lose.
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
