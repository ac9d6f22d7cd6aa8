//! Makes the local replicas leaders or followers.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use milena_control::cluster::{ClusterImage, Topic};
use milena_crds::partition::PartitionState;
use milena_replicas::{Hosted, Partition};
use milena_replication::{BrokerZones, Source};

/// Maximum number of threads. They mostly wait for the disk.
const MAX_THREADS: usize = 32;

/// Returns the zones that protect records from a power loss (safety rule 30). The brokers of a standalone process
/// share a machine, whatever their racks are.
pub(super) fn broker_zones(image: &ClusterImage, is_standalone: bool) -> BrokerZones {
    let brokers = image.brokers.iter().filter(|_| !is_standalone);
    let racks = brokers.filter_map(|(id, broker)| Some((*id, broker.rack.clone()?)));
    racks.filter(|(_, rack)| !is_fault_domain(rack)).collect()
}

/// Returns whether a rack has only digits. Azure labels the nodes that are in no zone with their fault domain, and
/// all fault domains of a data center can lose power together.
fn is_fault_domain(rack: &str) -> bool {
    rack.bytes().all(|byte| byte.is_ascii_digit())
}

/// Applies the zones and each partition's state to the replicas that broker `me` has of these topics.
///
/// New leaders get a thread each, because the leader of a compacted log syncs its leader epoch to disk. Concurrent
/// syncs share their round trips to a cloud volume.
pub(super) fn apply(me: i32, hosted: &Hosted, topics: &[Arc<Topic>], zones: &BrokerZones, from_cache: bool) {
    let source = if from_cache { Source::Memory } else { Source::Store };
    let all = topics.iter().filter_map(|topic| Some((topic, hosted.topic(topic.id)?)));
    let replicas: Vec<(&Arc<Partition>, Option<&PartitionState>)> = all
        .flat_map(|(topic, open)| open.open.iter().map(|(index, replica)| (replica, topic.partition(*index))))
        .collect();
    let new_leaders = replicas.iter().filter(|(replica, state)| {
        state.is_some_and(|state| {
            state.leader == Some(me)
                && (!replica.is_leader() || replica.state().leader_epoch != state.leader_epoch)
        })
    });
    for_each_concurrently(&replicas, new_leaders.count().min(MAX_THREADS), |(replica, state)| {
        replica.set_zones(zones);
        match state {
            Some(state) => replica.act_on(state, source),
            // The image omits a state that is older than one this broker has already acted on, as after an etcd restore
            // (safety rule 13).
            None => replica.suspend(),
        }
    });
}

/// Runs `work` for each item, on up to `threads` threads including the current one.
fn for_each_concurrently<T: Sync>(items: &[T], threads: usize, work: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    let run = || std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed))).for_each(&work);
    std::thread::scope(|scope| {
        for _ in 1..threads {
            // If no thread can be started, the others do its work.
            let _ = std::thread::Builder::new().spawn_scoped(scope, run);
        }
        run();
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn only_racks_of_digits_are_fault_domains() {
        assert_eq!(["0", "12"].map(is_fault_domain), [true; 2]);
        assert_eq!(["eastus-1", "1a", "a"].map(is_fault_domain), [false; 3]);
    }

    #[test]
    fn each_item_is_handled_once_while_others_wait() {
        let (items, all_waiting) = ([0, 1, 2, 3].map(|_| AtomicUsize::new(0)), Barrier::new(4));
        for_each_concurrently(&items, 4, |item| {
            all_waiting.wait();
            item.fetch_add(1, Ordering::Relaxed);
        });
        for_each_concurrently(&items, 0, |item| {
            item.fetch_add(1, Ordering::Relaxed);
        });
        assert_eq!(items.map(AtomicUsize::into_inner), [2; 4]);
    }
}
