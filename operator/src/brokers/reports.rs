//! Collects the reports that brokers publish in their Leases.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use milena_cluster_protocol::lease::ClusterStop;
use milena_crds::partition::Offline;
use milena_crds::rollback::RollbackReport;

use super::Brokers;

impl Brokers {
    /// Returns the Milena version if all of these brokers run the same version.
    pub(crate) fn version(&self, brokers: &BTreeSet<i32>) -> Option<String> {
        let version = |id: i32| self.records.get(&id)?.parsed.as_ref()?.published.version.as_deref();
        let mut versions = brokers.iter().copied().map(version);
        let first = versions.next()??;
        versions.all(|version| version == Some(first)).then(|| first.to_owned())
    }

    /// Returns the total number of bytes that new replicas still have to copy.
    pub(crate) fn bytes_to_send(&self) -> i64 {
        self.parsed_leases().fold(0, |sum, (_, parsed)| sum.saturating_add(parsed.bytes_to_send))
    }

    /// Returns a broker's report about restored resources.
    pub(crate) fn rollback_report(&self, broker: i32) -> Option<&RollbackReport> {
        self.records.get(&broker)?.parsed.as_ref()?.published.rollback.as_ref()
    }

    /// Returns whether a broker has renewed its Lease, which it does only after comparing the resources with
    /// its own state.
    pub(crate) fn has_renewed(&self, broker: i32) -> bool {
        self.records.get(&broker).is_some_and(|record| record.is_lease_current && record.parsed.is_some())
    }

    /// Returns the damaged records that each broker reports.
    pub(crate) fn damage(&self) -> BTreeMap<i32, String> {
        self.parsed_leases().filter_map(|(id, parsed)| Some((id, parsed.published.damage.clone()?))).collect()
    }

    /// Returns the object storage status that each broker reports.
    pub(crate) fn object_storage(&self) -> BTreeMap<i32, String> {
        self.parsed_leases()
            .filter_map(|(id, parsed)| Some((id, parsed.published.object_storage.clone()?)))
            .collect()
    }

    /// Returns the latest result of a final restore point, unless a broker has started since.
    pub(crate) fn cluster_stop(&self) -> Option<ClusterStop> {
        let last_start = self.parsed_leases().filter_map(|(_, parsed)| parsed.published.acquired).max();
        let reports = self.parsed_leases().filter_map(|(_, parsed)| {
            Some((parsed.renew_time.parse::<Timestamp>().ok(), parsed.published.cluster_stop.as_ref()?))
        });
        let results = reports.filter(|(_, report)| **report != ClusterStop::ClientsClosed);
        let (renewed, report) = results.max_by_key(|(renewed, _)| *renewed)?;
        (renewed >= last_start).then(|| report.clone())
    }

    /// Returns the brokers that wait for a decision about their bucket. They hold their Leases but have not
    /// opened their logs, so they must get no partitions, and restarting them costs no availability.
    pub(crate) fn blocked_at_startup(&self) -> Vec<i32> {
        self.parsed_leases()
            .filter(|(_, parsed)| parsed.published.is_startup_blocked)
            .map(|(id, _)| id)
            .collect()
    }

    /// Returns the brokers that cannot serve some of their partitions.
    pub(crate) fn with_offline_partitions(&self) -> BTreeMap<i32, Offline> {
        let offline = self.parsed_leases().map(|(id, parsed)| (id, parsed.published.broker.offline.clone()));
        offline.filter(|(_, offline)| !offline.is_empty()).collect()
    }
}
