//! Stops replicas that were reassigned to other brokers, so that their logs can be deleted (safety rules 12
//! and 14).
//!
//! A partition state that no longer lists this broker as a replica cannot be a stale state from before the
//! broker was added. The broker saves each state on disk and ignores older states. The state that removes it
//! therefore has a higher leader epoch than any state that listed it.

use std::{collections::BTreeMap, sync::Arc};

use milena_control::cluster::Topic;
use milena_records::deletion;
use milena_replicas::{Hosted, HostedTopic, Partition};
use milena_replication::Source;
use tracing::info;

/// Removes from `hosted` the topic's replicas that are no longer assigned to broker `me`. Returns the removed
/// replicas whose logs are open; they have stopped leading and following. A replica whose partition state is
/// unknown is kept.
pub(crate) fn remove_reassigned(hosted: &mut Hosted, topic: &Topic, me: i32) -> Vec<Arc<Partition>> {
    let Some(known) = hosted.topic(topic.id) else { return Vec::new() };
    let elsewhere = |index: &i32| topic.partition(*index).is_some_and(|state| !state.replicas.contains(&me));
    let has_some = known.open.keys().chain(&known.failed).chain(known.offline.keys()).any(&elsewhere);
    if !has_some {
        return Vec::new();
    }
    let stops = |(index, replica): &(&i32, &Arc<Partition>)| {
        let Some(state) = topic.partition(**index).filter(|_| elsewhere(index)) else { return false };
        replica.act_on(state, Source::Store);
        deletion::may_remove_replica(me, &replica.state().replicas)
    };
    let gone: BTreeMap<i32, Arc<Partition>> =
        known.open.iter().filter(stops).map(|(index, replica)| (*index, replica.clone())).collect();
    let mut left: HostedTopic = known.as_ref().clone();
    left.open.retain(|index, _| !gone.contains_key(index));
    left.failed.retain(|index| !elsewhere(index));
    left.offline.retain(|index, _| !elsewhere(index));
    hosted.put(topic.id, Arc::new(left));
    for replica in gone.values() {
        info!(partition = %replica.name(), state = %replica.state(), "replica was reassigned to other brokers");
    }
    gone.into_values().collect()
}
