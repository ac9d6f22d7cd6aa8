//! Tests that a log is shortened for a new replica only behind the guards of safety rules 18 and 25.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use super::{
    cases::{fill, filled, offsets},
    node::{FOLDER, Node, batch, marker, policy, settle},
};
use crate::{
    bucket::Bucket,
    tier::{Keeper, LocalLog as _, Policy},
};

fn shortening(shorten_to: Option<i64>) -> Policy {
    let mut policy = Policy { shorten_to, ..policy() };
    policy.tier.local_retention_bytes = 1 << 30;
    policy
}

/// Returns a leader that has uploaded 6 records in 3 segments, and whose new replica has copied the first record.
async fn moving(bucket: &Bucket) -> (Arc<Node>, Keeper) {
    let (node, mut keeper) = filled(bucket, 0, 3);
    settle(&mut keeper, &shortening(None)).await;
    node.copied_to.store(1, SeqCst);
    (node, keeper)
}

#[tokio::test]
async fn log_is_shortened_within_a_segment_and_stays_readable() {
    let (node, mut keeper) = moving(&Bucket::in_memory()).await;
    settle(&mut keeper, &shortening(Some(3))).await;
    assert_eq!(node.reader().log_start_offset(), 3);
    assert_eq!(offsets(&node).await, [0, 1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn history_stays_if_no_replica_would_skip_it() {
    let (node, mut keeper) = moving(&Bucket::in_memory()).await;
    node.copied_to.store(3, SeqCst);
    settle(&mut keeper, &shortening(Some(3))).await;
    assert_eq!(node.reader().log_start_offset(), 0);
}

#[tokio::test]
async fn history_stays_unless_every_broker_can_read_it_from_the_bucket() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper) = moving(&bucket).await;
    settle(&mut keeper, &Policy { all_read_bucket: false, ..shortening(Some(3)) }).await;
    assert_eq!(node.reader().log_start_offset(), 0);

    bucket.delete(&FOLDER.segment(node.manifest().unwrap().segments[1].id)).await.unwrap();
    keeper.run_round(&shortening(Some(3))).await.unwrap();
    assert_eq!(node.reader().log_start_offset(), 0);
}

#[tokio::test]
async fn open_transaction_stays_on_disk_until_it_ends() {
    let (node, mut keeper) = moving(&Bucket::in_memory()).await;
    node.append(&batch(6, b"k", Some(b"v"), Some(7)));
    fill(&node, 1);
    settle(&mut keeper, &shortening(Some(8))).await;
    assert_eq!(node.reader().log_start_offset(), 6);

    node.append(&marker(9, 7, false));
    node.commit();
    settle(&mut keeper, &shortening(Some(8))).await;
    assert_eq!(node.reader().log_start_offset(), 8);
    assert_eq!(offsets(&node).await, [0, 1, 2, 3, 4, 5, 7, 8]);
}
