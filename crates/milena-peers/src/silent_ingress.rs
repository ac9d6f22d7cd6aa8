//! Takes an unresponsive ingress out of the ISR, so that all brokers send its clients elsewhere.
//!
//! A silent follower normally leaves the ISR once it lags. An ingress may never lag, because the writes stop with
//! it. The leader therefore treats it as dead, which is always safe (safety rule 9).

use milena_crds::partition::PartitionState;
use milena_replicas::Partition;
use milena_replication::PeerHealth;

use super::health::Health;

/// Returns the health of a follower of `partition`, whose state is `state`.
pub(super) fn follower_health(
    partition: &Partition,
    state: &PartitionState,
    health: &Health,
    follower: i32,
) -> PeerHealth {
    let of = |broker| health.peer_health(broker, &partition.key());
    let can_be_spared = || {
        let members = state.isr.iter().map(|member| member.broker);
        let responsive = members.filter(|id| state.leader == Some(*id) || of(*id) == PeerHealth::Well);
        responsive.count() >= state.needed_in_sync(partition.config().min_in_sync.of(state))
    };
    match of(follower) {
        PeerHealth::Silent { .. } if partition.may_be_ingress() && can_be_spared() => PeerHealth::Dead,
        other => other,
    }
}
