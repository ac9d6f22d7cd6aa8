//! What the status says of the balance by load. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use milena_crds::KafkaCluster;

use super::status::{self, Summary};

/// Whether disks and traffic of brokers are even; there only where there are several brokers.
const BALANCED: &str = "Balanced";

/// The condition of type Balanced.
pub fn condition(cluster: &KafkaCluster, summary: &Summary) -> Option<Condition> {
    let standing = summary.balance.as_ref()?;
    // An operator that takes over writes no status just to say that it does not know yet.
    if let Some(before) = status::condition_before(cluster, BALANCED).filter(|_| standing.is_passing()) {
        return Some(status::condition(
            cluster,
            BALANCED,
            &before.status,
            &before.reason,
            before.message.clone(),
        ));
    }
    let value = standing.is_even.map_or("Unknown", |is_even| if is_even { "True" } else { "False" });
    Some(status::condition(cluster, BALANCED, value, standing.reason, standing.message.clone()))
}
