//! Tests that records are deleted only on current evidence (safety rule 25).

use std::{sync::Arc, time::Duration};

use super::{
    cases::{fill, filled, offsets},
    node::{FOLDER, Node, batch, policy, settle},
};
use crate::{
    bucket::Bucket,
    tier::{Keeper, LocalLog as _, Origin, Policy, RestoreHold, TierError, plan::DAY_MS},
};

const ALL: [i64; 6] = [0, 1, 2, 3, 4, 5];
const RESTORED_MS: i64 = 9 * DAY_MS;

fn keep_on_disk() -> Policy {
    let mut policy = policy();
    policy.tier.local_retention_bytes = -1;
    policy
}

/// Returns a leader that has uploaded 3 segments, and the names of their objects.
async fn uploaded(bucket: &Bucket, policy: &Policy) -> (Arc<Node>, Keeper, Vec<String>) {
    let (node, mut keeper) = filled(bucket, 0, 3);
    settle(&mut keeper, policy).await;
    let names = node.manifest().unwrap().segments.iter().map(|segment| FOLDER.segment(segment.id)).collect();
    (node, keeper, names)
}

/// Returns a partition whose restore began at once and completed at `RESTORED_MS`.
async fn restored(mut completed: Policy) -> Arc<Node> {
    let theirs = Bucket::in_memory();
    uploaded(&theirs, &policy()).await;
    let node = Node::new(&theirs.at(&"s3://memory/new".parse().unwrap()).unwrap(), &completed.log);
    node.archived.set_origin(Origin {
        bucket: theirs,
        topic_id: FOLDER.topic_id,
        moment_ms: None,
        sequence: None,
    });
    let (mut keeper, mut restoring) = (node.lead(0), policy());
    restoring.log.cleanup_delete = false;
    settle(&mut keeper, &restoring).await;
    completed.now_ms = RESTORED_MS;
    settle(&mut keeper, &completed).await;
    node
}

#[tokio::test]
async fn restored_records_age_from_the_end_of_the_restore() {
    let limits: [fn(&mut Policy); 3] = [
        |policy| policy.log.retention_ms = DAY_MS,
        |policy| policy.log.retention_bytes = 1,
        |policy| (policy.log.cleanup_compact, policy.log.delete_retention_ms) = (true, DAY_MS),
    ];
    for (limit, copies_borrowed) in limits.into_iter().flat_map(|limit| [(limit, false), (limit, true)]) {
        let mut policy = Policy { copies_borrowed, now_ms: RESTORED_MS + DAY_MS, ..policy() };
        limit(&mut policy);
        let node = restored(policy.clone()).await;
        settle(&mut node.lead(1), &policy).await;
        assert_eq!(offsets(&node).await, ALL, "{policy:?}");
        policy.now_ms += 1;
        settle(&mut node.lead(2), &policy).await;
        assert!(!offsets(&node).await.contains(&0), "{policy:?}");
    }
}

#[tokio::test]
async fn new_records_are_compacted_while_restored_ones_are_held() {
    let mut policy = Policy { now_ms: RESTORED_MS, ..policy() };
    (policy.log.cleanup_compact, policy.log.delete_retention_ms) = (true, DAY_MS);
    policy.log.min_cleanable_dirty_millionths = 0;
    let node = restored(policy.clone()).await;
    let mut keeper = node.lead(1);
    fill(&node, 3);
    node.append(&batch(12, &[0], None, None));
    node.roll();
    node.commit();
    settle(&mut keeper, &policy).await;
    assert_eq!(offsets(&node).await, [0, 1, 2, 3, 4, 5, 10, 11, 12]);
    let holds =
        |policy: &Policy| RestoreHold::in_effect(&node.manifest().unwrap(), &policy.log, policy.now_ms);
    assert_eq!(
        holds(&policy).iter().map(|hold| (hold.end, hold.until_ms)).collect::<Vec<_>>(),
        [(6, RESTORED_MS + DAY_MS)]
    );
    policy.now_ms += DAY_MS + 1;
    settle(&mut keeper, &policy).await;
    assert_eq!((offsets(&node).await, holds(&policy)), (vec![10, 11, 12], vec![]));
}

#[tokio::test]
async fn size_limit_applies_once_new_records_alone_exceed_it() {
    let mut policy = Policy { now_ms: RESTORED_MS, ..policy() };
    policy.log.retention_bytes = 3 * i64::try_from(batch(0, &[0], Some(b"value"), None).len()).unwrap();
    let node = restored(policy.clone()).await;
    let mut keeper = node.lead(1);
    for (start, holds) in [(0, 1), (6, 0), (8, 0)] {
        fill(&node, 1);
        settle(&mut keeper, &policy).await;
        let in_effect = RestoreHold::in_effect(&node.manifest().unwrap(), &policy.log, policy.now_ms);
        assert_eq!((node.start(), in_effect.len()), (start, holds));
    }
}

#[tokio::test]
async fn a_size_limit_that_is_lowered_after_a_restore_applies_at_once() {
    for before in [-1, 2] {
        let mut policy = Policy { now_ms: RESTORED_MS, ..policy() };
        policy.log.retention_bytes = before;
        let node = restored(policy.clone()).await;
        policy.log.retention_bytes = 1;
        settle(&mut node.lead(1), &policy).await;
        assert_eq!(offsets(&node).await, [4, 5]);
    }
}

#[tokio::test]
async fn missing_and_truncated_objects_are_uploaded_again_before_the_local_copy_is_deleted() {
    for (subset, truncates) in (1..8).flat_map(|subset| [(subset, false), (subset, true)]) {
        let bucket = Bucket::in_memory();
        let (node, mut keeper, names) = uploaded(&bucket, &keep_on_disk()).await;
        for (_, name) in names.iter().enumerate().filter(|(index, _)| subset & (1 << index) != 0) {
            match truncates {
                true => drop(bucket.put(name, "short".into()).await.unwrap()),
                false => bucket.delete(name).await.unwrap(),
            }
        }
        settle(&mut keeper, &policy()).await;
        assert_eq!((offsets(&node).await, node.reader().log_start_offset()), (ALL.into(), 6));
        assert!(node.archived.archive.recently_missing_object(Duration::MAX).is_some());
    }
}

#[tokio::test]
async fn a_missing_manifest_keeps_the_local_log_and_an_emptied_folder_is_rebuilt() {
    for has_new_leader in [false, true] {
        let bucket = Bucket::in_memory();
        let (node, mut keeper, names) = uploaded(&bucket, &keep_on_disk()).await;
        bucket.delete(&FOLDER.manifest()).await.unwrap();
        assert!(keeper.run_round(&policy()).await.is_err());
        assert!(matches!(keeper.run_round(&policy()).await, Err(TierError::ManifestMissing(_))));
        assert_eq!(node.reader().log_start_offset(), 0);

        for name in &names {
            bucket.delete(name).await.unwrap();
        }
        settle(&mut if has_new_leader { node.lead(1) } else { keeper }, &policy()).await;
        assert_eq!((offsets(&node).await, node.reader().log_start_offset()), (ALL.into(), 6));
    }
}

#[tokio::test]
async fn an_emptied_folder_is_not_rebuilt_from_an_incomplete_log() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper, _) = uploaded(&bucket, &policy()).await;
    fill(&node, 1);
    settle(&mut keeper, &keep_on_disk()).await;
    for entry in bucket.list("").await.unwrap() {
        bucket.delete(&entry.name).await.unwrap();
    }
    assert!(keeper.run_round(&policy()).await.is_err());
    assert!(matches!(keeper.run_round(&policy()).await, Err(TierError::ManifestMissing(_))));
    assert_eq!(node.reader().log_start_offset(), 6);
}

#[tokio::test]
async fn records_without_any_copy_are_reported_until_their_object_is_back() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper, names) = uploaded(&bucket, &policy()).await;
    let (content, _) = bucket.get(&names[1]).await.unwrap();
    bucket.delete(&names[1]).await.unwrap();
    node.archived.request_audit();
    settle(&mut keeper, &policy()).await;
    assert_eq!((node.archived.missing_records_end(), node.start()), (Some(4), 0));
    bucket.put(&names[1], content).await.unwrap();
    settle(&mut keeper, &policy()).await;
    assert_eq!((node.archived.missing_records_end(), offsets(&node).await), (None, ALL.into()));
}

#[tokio::test]
async fn a_shorter_log_is_not_discarded_in_favor_of_missing_objects() {
    let bucket = Bucket::in_memory();
    let (_, _, names) = uploaded(&bucket, &policy()).await;
    bucket.delete(&names[0]).await.unwrap();
    let (shorter, _) = filled(&bucket, 0, 1);
    assert!(matches!(shorter.lead(1).run_round(&policy()).await, Err(TierError::Missing(_))));
    assert_eq!(shorter.reader().log_start_offset(), 0);
}
