//! What a broker needs from the API server when its whole cluster stops.

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, ResourceExt as _, api::ListParams};
use milena_cluster_protocol::lease::{ClusterStop, LeaseReport};
use milena_crds::{KafkaCluster, names};
use milena_kubeclient::Guarded;
use milena_reasons::condition_type::READY;

use super::{Kubernetes, lease::record};

/// Returns whether the operator is stopping all brokers. The spec does not tell, because the operator may refuse it,
/// or be too old to know hibernation.
pub(crate) fn is_hibernating(cluster: &KafkaCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|it| it.type_ == READY && matches!(it.reason.as_str(), "Hibernating" | "Hibernated"))
}

fn may_serve_clients(lease: &Lease) -> bool {
    let report = LeaseReport::decode(record::epoch(lease), lease.annotations());
    report.client_endpoint.is_some() && report.cluster_stop.is_none() && !record::is_holder_gone(lease)
}

impl Kubernetes {
    /// Returns whether the operator is stopping all brokers.
    pub fn is_hibernating(&self) -> bool {
        *self.is_hibernating.borrow()
    }

    /// Tells the other brokers and the operator how far this broker has got in the stop of the whole cluster.
    pub fn report_cluster_stop(&self, stop: ClusterStop) {
        self.registration.report_cluster_stop(stop);
    }

    /// Returns whether every running broker has reported that it acknowledges no more records. Returns false if the
    /// Leases cannot be read.
    pub async fn have_all_closed_clients(&self) -> bool {
        let leases = Api::<Guarded<Lease>>::namespaced(self.client.clone(), &self.namespace);
        let of_cluster = ListParams::default().labels(&format!("{}={}", names::CLUSTER, self.cluster));
        let Ok(all) = leases.list(&of_cluster).await else { return false };
        !all.items.iter().any(|lease| lease.0.as_ref().is_ok_and(may_serve_clients))
    }
}
