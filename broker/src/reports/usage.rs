//! How full this broker's disks are and how much traffic it has, for the operator's balance by load.

use std::{os::unix::fs::MetadataExt as _, time::Instant};

use milena_config::ReplicaSelector;
use milena_internal::usage::{Answer, Disk, PartitionUsage, heaviest};
use milena_storage::LogDirs;

use crate::node::Node;

/// The figures as they are, and the traffic since the last call. Asks the file systems.
pub fn measure(node: &Node) -> Answer {
    let mut answer = Answer { broker: node.id, epoch: node.epoch(), ..Answer::default() };
    if !node.is_ready() {
        return answer;
    }
    // Consumers that read in their own rack stay there, whichever broker leads.
    let readers_stay = node.config().replica_selector == ReplicaSelector::RackAware;
    let now = Instant::now();
    for replica in node.view().hosted.replicas() {
        let (size, (produced, fetched)) = (replica.reader().size_in_bytes(), replica.traffic.take_rates(now));
        let all = produced.saturating_add(fetched);
        answer.logs = answer.logs.saturating_add(size);
        answer.traffic = answer.traffic.saturating_add(all);
        let traffic = match (replica.is_leader(), readers_stay) {
            (false, _) => 0,
            (true, true) => produced,
            (true, false) => all,
        };
        answer.partitions.push(PartitionUsage {
            topic: replica.topic_id,
            partition: replica.index,
            size,
            traffic,
        });
    }
    answer.partitions = heaviest(answer.partitions);
    answer.full = node.dirs.in_service().any(|dir| dir.is_full());
    answer.disks = file_systems(&node.dirs).unwrap_or_default();
    answer
}

/// Each file system once, however many log directories lie in it; none where one cannot be asked.
fn file_systems(dirs: &LogDirs) -> Option<Vec<Disk>> {
    let (mut devices, mut disks) = (Vec::new(), Vec::new());
    for dir in dirs.in_service() {
        let device = std::fs::metadata(dir.path()).ok()?.dev();
        if !devices.contains(&device) {
            let space = dir.space().ok()?;
            devices.push(device);
            disks.push(Disk { size: space.total, used: space.total.saturating_sub(space.free) });
        }
    }
    Some(disks)
}
