//! How compaction in the bucket shares a partition's keeper with uploads and deletions.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use super::node::{FOLDER, Node, batch, policy, settle};
use crate::{
    bucket::{Bucket, Faults},
    manifest::Manifest,
    tier::{Keeper, Policy},
};

const VALUE_BYTES: u32 = 100_000;

/// The leader of a partition with one record per segment, whose compaction is always overdue.
struct Leader {
    bucket: Bucket,
    faults: Faults,
    node: Arc<Node>,
    keeper: Keeper,
    policy: Policy,
}

impl Leader {
    fn new(keys: impl IntoIterator<Item = u8>) -> Leader {
        let ((bucket, faults), mut policy) = (Bucket::faulty(0, 0), policy());
        let node = Node::new(&bucket, &policy.log);
        (policy.log.cleanup_compact, policy.log.cleanup_delete) = (true, false);
        (policy.log.max_compaction_lag_ms, policy.log.segment_bytes) = (1, VALUE_BYTES);
        policy.tier.local_retention_bytes = -1;
        let leader = Leader { keeper: node.lead(0), bucket, faults, node, policy };
        keys.into_iter().for_each(|key| leader.produce(key));
        leader
    }

    /// Returns a leader that has uploaded `keys` and then run `rounds` rounds of their compaction.
    async fn compacting(keys: impl IntoIterator<Item = u8>, rounds: usize) -> Leader {
        let mut leader = Leader::new(keys);
        settle(&mut leader.keeper, &Policy { cleaner: None, ..leader.policy.clone() }).await;
        for _ in 0..rounds {
            leader.run_round().await;
        }
        leader
    }

    fn produce(&self, key: u8) {
        self.node.append(&batch(0, &[key], Some(&vec![7; VALUE_BYTES as usize]), None));
        self.node.roll();
        self.node.commit();
    }

    async fn run_round(&mut self) -> Manifest {
        self.keeper.run_round(&self.policy).await.unwrap();
        Manifest::read(&self.bucket, FOLDER).await.unwrap().unwrap().0
    }

    /// Finishes all work, and returns the offsets that remain.
    async fn settle(&mut self) -> Vec<i64> {
        settle(&mut self.keeper, &self.policy).await;
        self.node.consume(usize::MAX).await.into_iter().map(|(offset, ..)| offset).collect()
    }
}

#[tokio::test]
async fn first_upload_is_compacted_once() {
    for segments in [6, 60] {
        let mut leader = Leader::new(0..segments);
        settle(&mut leader.keeper, &leader.policy).await;
        assert_eq!(leader.node.manifest().unwrap().cleaned_to, i64::from(segments));
        let moved = leader.bucket.counters().bytes_read() + leader.bucket.counters().bytes_written();
        // The upload, and the two passes of compaction.
        assert_eq!(moved / (u64::from(segments) * u64::from(VALUE_BYTES)), 3, "{segments} segments");
    }
}

#[tokio::test]
async fn segment_is_uploaded_during_a_compaction() {
    for rounds in [1, 12] {
        let mut leader = Leader::compacting([0; 10], rounds).await;
        leader.produce(1);
        let manifest = leader.run_round().await;
        assert_eq!((manifest.end(), manifest.cleaned_to), (11, 0));
        assert_eq!(leader.settle().await, [9, 10]);
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_continue_while_another_partition_compacts() {
    let mut leader = Leader::new([0; 3]);
    let log = leader.node.archived.clone();
    let other_partition = log.archive.cleaner.acquire().await.unwrap();
    for end in [4, 5] {
        leader.produce(0);
        timeout(Duration::from_secs(3600), leader.settle()).await.unwrap();
        assert_eq!(leader.node.manifest().unwrap().end(), end);
    }
    assert!(timeout(Duration::ZERO, log.until_work()).await.is_err());
    drop(other_partition);
    assert!(log.archive.cleaner.try_acquire().is_err(), "the partition lost its position in the queue");
    timeout(Duration::ZERO, log.until_work()).await.unwrap();
    assert_eq!(leader.settle().await, [4]);
}

#[tokio::test]
async fn compaction_ends_although_the_backlog_grows() {
    let mut leader = Leader::new([0; 3]);
    for _ in 0..60 {
        if leader.run_round().await.cleaned_to >= 3 {
            return;
        }
        leader.produce(0);
        leader.produce(0);
    }
    panic!("the partition was never compacted");
}

#[tokio::test]
async fn records_can_be_deleted_at_any_step() {
    for (rounds, start) in (0..9).flat_map(|rounds| [(rounds, 2), (rounds, 4)]) {
        let mut leader = Leader::compacting([0, 1, 0, 0], rounds).await;
        leader.node.delete_records(start);
        assert_eq!(leader.run_round().await.start, start);
        assert_eq!(leader.settle().await, Vec::from_iter(start.max(3)..4), "after {rounds} rounds");
    }
}

#[tokio::test]
async fn compaction_starts_again_after_a_repair() {
    for rounds in 0..8 {
        let mut leader = Leader::compacting([0, 1, 0, 1], rounds).await;
        let first = leader.node.manifest().unwrap().segments[0];
        leader.bucket.delete(&FOLDER.segment(first.id)).await.unwrap();
        leader.node.archived.request_audit();
        assert_eq!(leader.settle().await, [2, 3], "after {rounds} rounds");
    }
}

#[tokio::test(start_paused = true)]
async fn only_repeated_upload_failures_abandon_a_compaction() {
    let mut leader = Leader::compacting([0; 3], 1).await;
    let cleaner = leader.node.archived.archive.cleaner.clone();
    leader.faults.set_down(true);
    leader.produce(0);
    for _ in 0..5 {
        assert_eq!(cleaner.available_permits(), 0);
        leader.keeper.run_round(&leader.policy).await.unwrap_err();
    }
    assert_eq!(cleaner.available_permits(), 1);
}
