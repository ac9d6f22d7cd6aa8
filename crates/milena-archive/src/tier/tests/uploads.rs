//! Counts the bytes and requests that tiering and restore points need together.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use super::node::{FOLDER, Node, Record, batch, marker, policy, settle};
use crate::{
    bucket::{Bucket, Request},
    tier::{Bounds, Keeper, LocalLog as _, Mark, Origin, Policy, Scope, plan::DAY_MS},
};

/// The size of a record that makes a partition busy, in bytes.
pub(crate) const LARGE: usize = 300_000;

struct Leader {
    bucket: Bucket,
    node: Arc<Node>,
    keeper: Keeper,
    produced_bytes: usize,
    /// The committed records at each restore point. Sequence numbers start at 1.
    points: Vec<Vec<Record>>,
}

impl Leader {
    /// Returns a leader with one record of `bytes` in its active segment.
    async fn new(bytes: usize) -> Leader {
        let bucket = Bucket::in_memory().at(&"s3://memory/main".parse().unwrap()).unwrap();
        let node = Node::new(&bucket, &policy().log);
        let mut leader = Leader { keeper: node.lead(0), bucket, node, produced_bytes: 0, points: Vec::new() };
        leader.produce(bytes, None);
        settle(&mut leader.keeper, &policy()).await;
        leader
    }

    fn produce(&mut self, bytes: usize, producer: Option<i64>) {
        self.produced_bytes += bytes;
        self.node.append(&batch(0, b"key", Some(&vec![7; bytes]), producer));
        self.node.commit();
    }

    async fn mark(&mut self) -> Mark {
        self.points.push(self.node.consume(usize::MAX).await);
        mark(&self.node)
    }

    async fn take_restore_point(&mut self) {
        self.mark().await.save(self.points.len() as u64, 0).await.unwrap();
    }

    async fn tier(&mut self) {
        self.node.roll();
        settle(&mut self.keeper, &policy()).await;
    }

    fn assert_uploaded_once(&self) {
        let percent = self.bucket.counters().bytes_written() * 100 / self.produced_bytes as u64;
        assert!((100..105).contains(&percent), "{percent}% of the produced bytes were uploaded");
    }

    async fn assert_restorable(&self) {
        for (sequence, expected) in (1..).zip(&self.points) {
            let node = Node::new(&Bucket::in_memory(), &policy().log);
            let (bucket, topic_id) = (self.bucket.clone(), FOLDER.topic_id);
            node.archived.set_origin(Origin { bucket, topic_id, moment_ms: None, sequence: Some(sequence) });
            settle(&mut node.lead(0), &policy()).await;
            assert!(node.consume(usize::MAX).await == *expected, "restore point {sequence}");
        }
    }

    /// Checks that the bucket alone has `count` records.
    async fn assert_tiered(&self, count: usize) {
        assert_eq!(self.node.reader().log_start_offset(), self.node.reader().log_end_offset());
        assert_eq!(self.node.consume(usize::MAX).await.len(), count);
    }

    async fn objects(&self) -> Vec<String> {
        let listed = self.bucket.list(&FOLDER.to_string()).await.unwrap();
        listed.into_iter().map(|entry| entry.name).filter(|name| FOLDER.object_of(name).is_some()).collect()
    }
}

pub(crate) fn mark(node: &Arc<Node>) -> Mark {
    let offsets = node.start()..node.high_watermark.load(SeqCst);
    let bounds = || Some(Bounds::of(&node.log.lock(), offsets));
    Mark::new(&node.archived, node.clone(), Scope::Committed, bounds).unwrap()
}

#[tokio::test]
async fn busy_partition_uploads_each_byte_once() {
    let mut leader = Leader::new(LARGE).await;
    for _ in 0..2 {
        for bytes in [LARGE, LARGE, 10, LARGE] {
            leader.produce(bytes, None);
            leader.take_restore_point().await;
        }
        leader.produce(LARGE, None);
        leader.tier().await;
    }
    leader.assert_uploaded_once();
    leader.assert_tiered(11).await;
    leader.assert_restorable().await;
}

#[tokio::test]
async fn open_transactions_are_tiered_with_their_records() {
    let mut leader = Leader::new(LARGE).await;
    for (producer, commits) in [(1, true), (2, false), (3, true)] {
        leader.produce(LARGE, Some(producer));
        leader.take_restore_point().await;
        leader.node.append(&marker(0, producer, commits));
        leader.node.commit();
    }
    leader.tier().await;
    leader.assert_uploaded_once();
    leader.assert_tiered(3).await;
    leader.assert_restorable().await;
}

#[tokio::test]
async fn segments_that_are_sealed_around_a_mark_are_uploaded_once() {
    let mut leader = Leader::new(LARGE).await;
    leader.node.roll();
    leader.produce(LARGE, None);
    let mark = leader.mark().await;
    leader.produce(LARGE, None);
    leader.tier().await;
    mark.save(1, 0).await.unwrap();
    leader.tier().await;
    leader.assert_uploaded_once();
    leader.assert_tiered(3).await;
    leader.assert_restorable().await;
}

#[tokio::test]
async fn restore_point_uses_the_upload_in_progress() {
    let mut leader = Leader::new(LARGE).await;
    leader.points.push(leader.node.consume(usize::MAX).await);
    let node = leader.node.clone();
    let only_copier = node.archived.archive.uploads.copiers.acquire(u64::MAX).await.unwrap();
    let save = async {
        let mark = mark(&node);
        drop(only_copier);
        mark.save(1, 0).await.unwrap();
    };
    tokio::join!(leader.tier(), save);
    leader.assert_uploaded_once();
    leader.assert_restorable().await;
}

#[tokio::test]
async fn only_adopted_objects_outlive_their_restore_points() {
    for changes_leader in [false, true] {
        let mut leader = Leader::new(LARGE).await;
        leader.take_restore_point().await;
        let saved = leader.objects().await;
        if changes_leader {
            leader.keeper = leader.node.lead(1);
        }
        leader.tier().await;
        leader.take_restore_point().await;
        leader.assert_restorable().await;
        leader.node.archived.archive.set_retained(&[2]);
        settle(&mut leader.keeper, &Policy { now_ms: 2 * DAY_MS, ..policy() }).await;
        let left = leader.objects().await;
        assert_eq!((left.len(), left == saved), (1, !changes_leader));
        leader.assert_tiered(1).await;
    }
}

#[tokio::test]
async fn object_that_another_leader_pruned_is_not_reported_missing() {
    let mut first = Leader::new(1).await;
    first.take_restore_point().await;
    let tail = first.objects().await.remove(0);
    let second = Node::new(&first.bucket, &policy().log);
    second.follow(&first.node);
    let mut keeper = second.lead(1);
    second.commit();
    settle(&mut keeper, &policy()).await;
    mark(&second).save(2, 0).await.unwrap();
    second.archived.archive.set_retained(&[2]);
    settle(&mut keeper, &policy()).await;
    assert!(!first.objects().await.contains(&tail));

    first.node.archived.request_audit();
    settle(&mut first.node.lead(2), &policy()).await;
    assert_eq!(first.node.archived.archive.recently_missing_object(std::time::Duration::MAX), None);
}

#[tokio::test]
async fn object_that_vanishes_before_its_adoption_is_uploaded_again() {
    let mut leader = Leader::new(LARGE).await;
    leader.take_restore_point().await;
    leader.bucket.delete(&leader.objects().await[0]).await.unwrap();
    leader.tier().await;
    leader.assert_tiered(1).await;
}

#[tokio::test]
async fn uploads_after_the_loss_of_the_manifest_do_not_prevent_its_repair() {
    for takes_restore_point in [false, true] {
        let mut leader = Leader::new(LARGE).await;
        leader.bucket.delete(&FOLDER.manifest()).await.unwrap();
        if takes_restore_point {
            leader.take_restore_point().await;
        }
        leader.tier().await;
        leader.assert_tiered(1).await;
    }
}

#[tokio::test]
async fn truncated_records_are_not_adopted() {
    let mut leader = Leader::new(LARGE).await;
    leader.take_restore_point().await;
    leader.node.log.lock().truncate_fully_and_start_at(0, 0).unwrap();
    leader.produce(1, None);
    leader.tier().await;
    assert!(leader.node.consume(usize::MAX).await == [(0, b"key".to_vec(), Some(vec![7]))]);
}

#[tokio::test]
async fn slow_partition_without_packs_takes_two_writes_per_restore_point_and_per_segment() {
    let mut leader = Leader::new(10).await;
    leader.tier().await;
    let before = leader.bucket.counters().requests(Request::Put);
    for _ in 0..10 {
        leader.produce(10, None);
        leader.take_restore_point().await;
    }
    leader.tier().await;
    assert_eq!(leader.bucket.counters().requests(Request::Put) - before, 22);
    assert_eq!(leader.node.manifest().unwrap().segments.len(), 2);
}
