//! Gauges for the state of individual custom resources. Topics and users can be numerous, so only KafkaClusters
//! have a series while they are ready.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use milena_reasons::Reason;
use milena_reasons::condition_type::{DISKS_HEALTHY, READY, UPGRADED};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

const CLUSTER: &str = "KafkaCluster";

/// Kind, namespace and name of a resource.
type Key = (String, String, String);
type Gauges = Family<Vec<(&'static str, String)>, Gauge>;

#[derive(Debug, Default)]
struct Entry {
    is_ready: bool,
    is_rolled_back: bool,
    has_sick_disk: bool,
    expirations: Vec<(String, i64)>,
}

/// The resources that have a series. Clones share the same values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resources(Arc<Mutex<BTreeMap<Key, Entry>>>);

/// The gauges at the time of a scrape.
#[derive(Default)]
pub(crate) struct Snapshot {
    pub not_ready: Gauges,
    pub rolled_back: Gauges,
    pub sick_disk: Gauges,
    pub expiry: Gauges,
}

impl Resources {
    /// Records a resource's conditions, or with `None` that it no longer exists.
    pub(crate) fn set_conditions(
        &self,
        kind: &str,
        (namespace, name): (String, String),
        conditions: Option<&[Condition]>,
    ) {
        let find = |type_: &str| conditions?.iter().find(|condition| condition.type_ == type_);
        let is_suspended = |ready: &Condition| {
            matches!(Reason::parse(&ready.reason), Some(Reason::Paused | Reason::Hibernated))
        };
        let is_ready = find(READY).is_some_and(|ready| ready.status == "True" || is_suspended(ready));
        let (key, mut entries) = ((kind.to_owned(), namespace, name), self.entries());
        if conditions.is_none() || is_ready && kind != CLUSTER {
            entries.remove(&key);
            return;
        }
        let entry = entries.entry(key).or_default();
        entry.is_ready = is_ready;
        entry.is_rolled_back =
            find(UPGRADED).is_some_and(|upgraded| upgraded.reason == Reason::RolledBack.as_str());
        entry.has_sick_disk = find(DISKS_HEALTHY).is_some_and(|healthy| healthy.status == "False");
    }

    /// Records the Unix time in seconds at which each of a cluster's certificates expires.
    pub(crate) fn set_expirations(&self, namespace: &str, cluster: &str, expirations: &[(String, i64)]) {
        if let Some(entry) =
            self.entries().get_mut(&(CLUSTER.to_owned(), namespace.to_owned(), cluster.to_owned()))
        {
            entry.expirations = expirations.to_vec();
        }
    }

    /// Computes the gauges. `now` is the Unix time in seconds.
    pub(crate) fn snapshot(&self, now: i64) -> Snapshot {
        let snapshot = Snapshot::default();
        for ((kind, namespace, name), entry) in self.entries().iter() {
            let set = |gauges: &Gauges, labels: &[(&'static str, &String)], value: i64| {
                let labels = [("namespace", namespace)].into_iter().chain(labels.iter().copied());
                gauges.get_or_create(&labels.map(|(label, text)| (label, text.clone())).collect()).set(value);
            };
            set(&snapshot.not_ready, &[("kind", kind), ("name", name)], i64::from(!entry.is_ready));
            if kind == CLUSTER {
                set(&snapshot.rolled_back, &[("kafka_cluster", name)], i64::from(entry.is_rolled_back));
                set(&snapshot.sick_disk, &[("kafka_cluster", name)], i64::from(entry.has_sick_disk));
            }
            for (certificate, end) in &entry.expirations {
                set(
                    &snapshot.expiry,
                    &[("kafka_cluster", name), ("certificate", certificate)],
                    end.saturating_sub(now),
                );
            }
        }
        snapshot
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Key, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
