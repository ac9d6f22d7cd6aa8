//! Tests what happens when one cluster takes ownership of a bucket prefix from another, after both have
//! written to their own copy of a partition in the same leader epoch.

use std::sync::Arc;

use futures::future::BoxFuture;
use uuid::Uuid;

use super::node::{FOLDER, Node, batch, policy, settle};
use crate::{
    bucket::{Bucket, Ownership, Renewal, Standing, Token, TokenStore},
    tier::{LocalLog as _, Policy, TierError},
};

/// A [`TokenStore`] that saves nothing. A cluster proves that it owns a bucket prefix with tokens that it
/// writes there. With this store, it does not recognize any token from before its process started.
struct Volatile;

impl TokenStore for Volatile {
    fn load(&self) -> Vec<Token> {
        Vec::new()
    }

    fn save(&self, _: &[Token]) -> Result<(), String> {
        Ok(())
    }

    fn share<'a>(&'a self, _: &'a [Token]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    fn standing(&self, _: Token, is_saved: bool) -> BoxFuture<'_, Standing> {
        Box::pin(
            async move { if is_saved { Standing::Owner } else { Standing::Fenced("fenced".to_owned()) } },
        )
    }
}

/// Acquires ownership of the bucket prefix and returns a leader. Its log has one record for each byte of
/// `records`: the first in leader epoch 0, and the others in epoch 1.
async fn take_prefix(bucket: &Bucket, records: &str, policy: &Policy) -> Arc<Node> {
    let ownership = Arc::new(Ownership::new(bucket.clone(), Box::new(Volatile), Renewal::BeforeWrites));
    ownership.acquire(Some(Uuid::new_v4())).await.unwrap();
    let node = Node::new(&bucket.owned_by(ownership), &policy.log);
    for (offset, key) in records.bytes().enumerate() {
        node.lead(offset.min(1) as i32);
        node.append(&batch(0, &[key], Some(b"value"), None));
        if offset % 2 == 1 {
            node.roll();
        }
    }
    node.roll();
    node.commit();
    node
}

async fn keys(node: &Node) -> String {
    node.consume(1 << 20).await.into_iter().map(|(_, key, _)| char::from(key[0])).collect()
}

#[tokio::test]
async fn the_new_owner_keeps_its_own_records() {
    for (original, copy, expected) in [
        ("abcdef", "abXY", "abXY"),
        ("abcdef", "abcXYZWV", "abcXYZWV"),
        ("abcdef", "abXdef", "abXdef"),
        ("abcdef", "abc", "abcdef"),
        ("abc", "abcdef", "abcdef"),
    ] {
        let bucket = Bucket::in_memory();
        settle(&mut take_prefix(&bucket, original, &policy()).await.lead(1), &policy()).await;
        let node = take_prefix(&bucket, copy, &policy()).await;
        settle(&mut node.lead(2), &policy()).await;
        assert_eq!(keys(&node).await, expected);
        assert_eq!(node.reader().log_start_offset(), expected.len() as i64);
        assert!(node.manifest().unwrap().takeover.is_some(), "every later leader would compare again");
    }
}

#[tokio::test]
async fn compacted_copies_that_differ_stay_unchanged_until_the_user_chooses() {
    let mut compacting = policy();
    (compacting.log.cleanup_compact, compacting.log.cleanup_delete) = (true, false);
    let bucket = Bucket::in_memory();
    settle(&mut take_prefix(&bucket, "abcdef", &compacting).await.lead(1), &compacting).await;
    let before = bucket.get(&FOLDER.manifest()).await.unwrap();

    let node = take_prefix(&bucket, "abXY", &compacting).await;
    let mut keeper = node.lead(2);
    assert!(
        matches!(keeper.run_round(&compacting).await, Err(TierError::Local(why)) if why.contains("took over"))
    );
    assert_eq!(
        (bucket.get(&FOLDER.manifest()).await.unwrap(), node.reader().log_start_offset()),
        (before, 0)
    );
    settle(&mut keeper, &policy()).await;
    assert_eq!(keys(&node).await, "abXY");
}

#[tokio::test]
async fn a_log_below_the_start_of_the_bucket_is_dropped_only_after_it_has_expired() {
    let bucket = Bucket::in_memory();
    let original = take_prefix(&bucket, "abcdef", &policy()).await;
    let mut keeper = original.lead(1);
    settle(&mut keeper, &policy()).await;
    original.delete_records(4);
    settle(&mut keeper, &policy()).await;

    let node = take_prefix(&bucket, "aX", &policy()).await;
    let (mut keeper, mut policy) = (node.lead(2), policy());
    for retention_ms in [-1, policy.now_ms] {
        policy.log.retention_ms = retention_ms;
        assert!(matches!(keeper.run_round(&policy).await, Err(TierError::Local(_))));
    }
    assert_eq!(node.reader().log_end_offset(), 2);
    policy.log.retention_ms = 1;
    settle(&mut keeper, &policy).await;
    assert_eq!(node.reader().log_end_offset(), 6);
}
