//! What is known of brokers.

use std::collections::BTreeMap;

use milena_crds::deleted::ForGood;
use milena_crds::partition::{Generation, Offline};

/// Whether a broker works, as far as anyone can tell. A hint for elections, never a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Liveness {
    /// Its Lease changes.
    Alive,
    /// It cannot be told yet: no elections for it or against it.
    Unknown,
    /// Its process, its pod or its Lease is gone.
    Dead,
}

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Whether it works.
    pub liveness: Liveness,
    /// Broker epoch: rises at every start.
    pub epoch: i64,
    /// Generation of its data directory.
    pub generation: Generation,
    /// Its rack; brokers without one share the rack without a name.
    pub rack: Option<String>,
    /// The node of its pod, where that is known.
    pub node: Option<String>,
    /// It wants to be rid of its leadership.
    pub draining: bool,
    /// Partitions whose log it cannot use.
    pub offline: Offline,
    /// Partitions of which it remembers a newer state than it is shown.
    pub older: Offline,
    /// It can say which topics its log directories hold.
    pub lists_topics: bool,
    /// It keeps the logs of deleted topics out of the way until they are brought back.
    pub keeps_deleted: bool,
    /// It can say how full its disks are and how much traffic it has.
    pub tells_usage: bool,
    /// It reads `mirror=` in the state of a partition, and reports on mirrors.
    pub follows_mirrors: bool,
    /// Deleted topics that are not to be kept, as it says.
    pub deleted_for_good: ForGood,
}

/// Where a broker runs: replicas in one rack, and more so on one node, are lost together.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Site<'a> {
    rack: Option<&'a str>,
    node: Option<&'a str>,
}

impl<'a> Site<'a> {
    /// The site of a broker; of one that is not known, the rack without a name.
    pub(crate) fn of(brokers: &'a Brokers, id: i32) -> Self {
        let site = |broker: &'a Broker| Site { rack: broker.rack.as_deref(), node: broker.node.as_deref() };
        brokers.get(&id).map(site).unwrap_or_default()
    }

    /// The most that it has in common with one of the others.
    pub(crate) fn shared_with<'b>(self, others: impl IntoIterator<Item = Site<'b>>) -> SharedSite {
        let shared =
            |other: Site<'_>| match (self.node.is_some() && self.node == other.node, self.rack == other.rack)
            {
                (true, _) => SharedSite::Node,
                (false, true) => SharedSite::Rack,
                (false, false) => SharedSite::Nothing,
            };
        others.into_iter().map(shared).max().unwrap_or(SharedSite::Nothing)
    }
}

/// What two replicas have in common, the safest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SharedSite {
    Nothing,
    Rack,
    Node,
}

/// Brokers by id. One that is missing is dead.
pub type Brokers = BTreeMap<i32, Broker>;
