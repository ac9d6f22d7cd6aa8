//! The kinds of coordinators, and what each has of its own in a broker.

use std::{collections::BTreeSet, future::pending, sync::Arc};

use futures::future::BoxFuture;
use milena_auth::acl::AclResourceType;
use milena_config::BrokerConfig;
use milena_control::cluster::SHARE_VERSION;
use milena_coordinators::{Machine, groups};
use milena_crds::partition::PartitionKey;
use tokio::sync::{oneshot, watch};

use super::{
    Coordinators, GroupCoordinator, Shards, ShareCoordinator, TransactionCoordinator, events, follow,
    settings, shard::Shard,
};
use crate::memory::ClientState;

/// Every kind that there is. Clients find their coordinators by this list, and a broker loads them, and reports what it
/// cannot read, as it says.
pub static KINDS: [CoordinatorKind; 3] = [
    CoordinatorKind::of::<GroupCoordinator>(0, AclResourceType::Group, None),
    CoordinatorKind::of::<TransactionCoordinator>(
        1,
        AclResourceType::TransactionalId,
        Some("transaction.version"),
    ),
    CoordinatorKind::of::<ShareCoordinator>(2, AclResourceType::Cluster, Some(SHARE_VERSION)),
];

/// One kind of coordinator.
pub struct CoordinatorKind {
    /// What FindCoordinator calls it.
    pub key_type: i8,
    /// What its keys are for access control.
    pub resource: AclResourceType,
    /// What every broker of the cluster must have before clients are sent to one.
    pub feature: Option<&'static str>,
    /// The topic that holds its records.
    pub topic: &'static str,
    /// What it keeps, for people.
    pub subject: &'static str,
    /// Runs those of the partitions that a broker leads, until the stop.
    pub follow: fn(Arc<Coordinators>, watch::Receiver<bool>) -> BoxFuture<'static, ()>,
    unreadable: fn(&Coordinators) -> BTreeSet<PartitionKey>,
}

impl CoordinatorKind {
    const fn of<M: HostedMachine>(
        key_type: i8,
        resource: AclResourceType,
        feature: Option<&'static str>,
    ) -> Self {
        Self {
            key_type,
            resource,
            feature,
            topic: M::TOPIC,
            subject: M::SUBJECT,
            follow: |coordinators, stop| Box::pin(follow::<M>(coordinators, stop)),
            unreadable: |coordinators| M::all(coordinators).unreadable(),
        }
    }
}

/// The partitions that another in-sync replica is to lead, for this broker's copy cannot be read.
pub fn unreadable(coordinators: &Coordinators) -> BTreeSet<PartitionKey> {
    KINDS.iter().flat_map(|kind| (kind.unreadable)(coordinators)).collect()
}

/// A state machine of which this broker runs one for each partition of a topic that it leads.
pub trait HostedMachine:
    Machine<
        Token = oneshot::Sender<<Self as Machine>::Response>,
        Response: Send,
        Event: Send,
        Error: Send,
        Config: Send + Sync,
        Replay: Send,
    > + Send
    + 'static
{
    /// The topic that holds their records.
    const TOPIC: &'static str;
    /// What they keep, for logs.
    const SUBJECT: &'static str;
    /// The budget that their state counts against.
    const BUDGET: Option<ClientState> = None;

    /// Returns the estimated memory of the state, in bytes.
    fn state_bytes(&self) -> usize {
        self.transaction_bytes()
    }

    /// Handles a request. Also returns the id of a group that was refused because the budget is full.
    fn within_budget<T>(&mut self, request: impl FnOnce(&mut Self) -> T) -> (T, Option<String>) {
        (request(self), None)
    }

    /// Those that this broker runs.
    fn all(coordinators: &Coordinators) -> &Shards<Self>;

    /// Their settings, out of the broker's.
    fn settings(config: &BrokerConfig) -> Self::Config;

    /// Acts on what happened in one of them.
    fn happened(shard: &Shard<Self>, events: Vec<Self::Event>);

    /// Does what is to be done beside, as long as the shard serves.
    fn look_after(_coordinators: Arc<Coordinators>, _shard: Arc<Shard<Self>>) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }
}

impl HostedMachine for GroupCoordinator {
    const TOPIC: &'static str = super::OFFSETS_TOPIC;
    const SUBJECT: &'static str = "groups";
    const BUDGET: Option<ClientState> = Some(ClientState::Groups);

    fn state_bytes(&self) -> usize {
        self.memory_bytes()
    }

    fn within_budget<T>(&mut self, request: impl FnOnce(&mut Self) -> T) -> (T, Option<String>) {
        self.refuse_new_groups(ClientState::Groups.is_full());
        (request(self), self.take_refused_group())
    }

    fn all(coordinators: &Coordinators) -> &Shards<Self> {
        &coordinators.groups
    }

    fn settings(config: &BrokerConfig) -> groups::Config {
        settings::of(config)
    }

    fn happened(shard: &Shard<Self>, events: Vec<groups::Event>) {
        events::act_on(shard, events);
    }

    fn look_after(coordinators: Arc<Coordinators>, shard: Arc<Shard<Self>>) -> BoxFuture<'static, ()> {
        Box::pin(super::share_jobs::run(coordinators, shard))
    }
}
