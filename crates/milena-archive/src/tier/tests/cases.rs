//! Tiered storage tests for cases that the randomized tests in `simulation.rs` do not reach.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use milena_storage::SealedSegment;

use super::node::{FOLDER, Node, batch, marker, policy, settle};
use crate::{
    bucket::Bucket,
    manifest::Manifest,
    tier::{CHUNK_BYTES, Keeper, LocalLog, Located, Origin, ReadRequest, TierError, plan},
};

/// Returns a leader with `segments` sealed segments of 2 records each. A record's timestamp is its offset,
/// and there are 3 keys.
pub(crate) fn filled(bucket: &Bucket, epoch: i32, segments: i64) -> (Arc<Node>, Keeper) {
    let node = Node::new(bucket, &policy().log);
    let keeper = node.lead(epoch);
    fill(&node, segments);
    (node, keeper)
}

pub(crate) fn fill(node: &Node, segments: i64) {
    for _ in 0..segments {
        for _ in 0..2 {
            let offset = node.reader().log_end_offset();
            node.append(&batch(offset, &[(offset % 3) as u8], Some(b"value"), None));
        }
        node.roll();
    }
    node.commit();
}

pub(crate) async fn offsets(node: &Node) -> Vec<i64> {
    node.consume(1 << 20).await.into_iter().map(|(offset, ..)| offset).collect()
}

async fn names(bucket: &Bucket) -> Vec<String> {
    let names = bucket.list("").await.unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| *name != FOLDER.history()).collect()
}

#[tokio::test]
async fn an_old_leader_neither_publishes_nor_deletes() {
    let bucket = Bucket::in_memory();
    let (old, mut old_keeper) = filled(&bucket, 1, 2);
    settle(&mut old_keeper, &policy()).await;
    let new = Node::new(&bucket, &policy().log);
    settle(&mut new.lead(2), &policy()).await;
    let before = bucket.get(&FOLDER.manifest()).await.unwrap();

    fill(&old, 1);
    let mut expiring = policy();
    expiring.log.retention_ms = 1;
    assert!(matches!(old_keeper.run_round(&expiring).await, Err(TierError::Changed)));
    assert!(matches!(old_keeper.run_round(&expiring).await, Err(TierError::Fenced(2))));
    assert_eq!(bucket.get(&FOLDER.manifest()).await.unwrap(), before);
    assert_eq!(offsets(&new).await, [0, 1, 2, 3]);
}

#[tokio::test]
async fn records_that_a_shorter_log_has_written_over_are_set_aside() {
    let bucket = Bucket::in_memory();
    let (_first, mut keeper) = filled(&bucket, 1, 3);
    settle(&mut keeper, &policy()).await;
    // The second leader had 3 of the 6 records when it was elected, and has appended another since.
    let second = Node::new(&bucket, &policy().log);
    second.lead(1);
    fill(&second, 1);
    second.append(&batch(2, b"k", Some(b"same"), None));
    let mut keeper = second.lead(2);
    second.append(&batch(3, b"k", Some(b"other"), None));
    second.roll();
    second.commit();
    settle(&mut keeper, &policy()).await;

    let read = second.consume(100).await;
    assert_eq!((read.len(), read[3].2.as_deref()), (4, Some(&b"other"[..])));
    let manifest = second.manifest().unwrap();
    assert_eq!(manifest.epochs, [(1, 0), (2, 3)]);
    assert!(names(&bucket).await.contains(&FOLDER.segment(manifest.retired[0].0)));
}

#[tokio::test]
async fn disks_keep_all_while_a_broker_cannot_read_the_bucket() {
    let (node, mut keeper) = filled(&Bucket::in_memory(), 0, 2);
    settle(&mut keeper, &crate::tier::Policy { all_read_bucket: false, ..policy() }).await;
    assert_eq!((node.manifest().unwrap().end(), node.reader().log_start_offset()), (4, 0));
    settle(&mut keeper, &policy()).await;
    assert_eq!(node.reader().log_start_offset(), 4);
}

#[tokio::test]
async fn retention_counts_the_bucket_and_objects_outlast_their_readers() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper) = filled(&bucket, 0, 4);
    let mut policy = crate::tier::Policy { delete_delay_ms: 500, ..policy() };
    settle(&mut keeper, &policy).await;
    policy.log.retention_bytes = node.manifest().unwrap().bytes() as i64 / 2 + 1;
    settle(&mut keeper, &policy).await;
    assert_eq!(node.start(), 2);
    policy.log.retention_ms = policy.now_ms - 5;
    settle(&mut keeper, &policy).await;
    assert_eq!((offsets(&node).await, names(&bucket).await.len()), (vec![4, 5, 6, 7], 5));
    (policy.now_ms, policy.log.retention_ms) = (policy.now_ms + 500, -1);
    settle(&mut keeper, &policy).await;
    assert_eq!(names(&bucket).await.len(), 3);
}

#[tokio::test]
async fn a_copy_reads_in_place_and_follows_what_its_origin_compacts() {
    let theirs = Bucket::in_memory();
    let (_origin, mut their_keeper) = filled(&theirs, 7, 4);
    settle(&mut their_keeper, &policy()).await;
    let before = names(&theirs).await;

    let copy = Node::new(&theirs.at(&"s3://memory/copy".parse().unwrap()).unwrap(), &policy().log);
    copy.archived.set_origin(Origin {
        bucket: theirs.read_only(),
        topic_id: FOLDER.topic_id,
        moment_ms: None,
        sequence: None,
    });
    let mut keeper = copy.lead(0);
    settle(&mut keeper, &policy()).await;
    fill(&copy, 1);
    copy.archived.delete_records(2);
    settle(&mut keeper, &policy()).await;
    let manifest = copy.manifest().unwrap();
    let found = copy.archived.offset_for_time(&manifest, 2..10, 3).await.unwrap().unwrap();
    assert_eq!((found.offset, found.leader_epoch), (3, Some(0)));
    assert!(names(&theirs).await.iter().filter(|name| !name.starts_with("copy/")).eq(&before));

    let mut compacting = policy();
    compacting.log.cleanup_compact = true;
    settle(&mut their_keeper, &compacting).await;
    assert!(matches!(copy.archived.offset_for_time(&manifest, 2..10, 3).await, Err(TierError::Missing(_))));
    settle(&mut keeper, &policy()).await;
    assert_eq!(offsets(&copy).await, [5, 6, 7, 8, 9]);
}

#[tokio::test]
async fn end_at_includes_only_segments_uploaded_by_then() {
    let (node, mut keeper) = filled(&Bucket::in_memory(), 0, 1);
    settle(&mut keeper, &policy()).await;
    fill(&node, 1);
    settle(&mut keeper, &crate::tier::Policy { now_ms: 9_000_000, ..policy() }).await;
    assert_eq!([0, 8_000_000, i64::MAX].map(|moment| node.manifest().unwrap().end_at(moment)), [0, 2, 4]);
}

#[tokio::test]
async fn a_new_replica_loads_producer_state_from_the_bucket() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper) = filled(&bucket, 0, 0);
    node.append(&batch(0, b"k", Some(b"v"), Some(7)));
    node.roll();
    node.commit();
    settle(&mut keeper, &policy()).await;
    assert_eq!(node.manifest().unwrap().end(), 0, "its transaction is open");
    node.append(&marker(0, 7, false));
    node.commit();
    settle(&mut keeper, &policy()).await;

    let new = Node::new(&bucket, &policy().log);
    let snapshot = new.archived.read_producers_before(1).await.unwrap().unwrap();
    let mut log = new.log.lock();
    log.truncate_fully_and_start_at(1, 0).unwrap();
    log.add_earlier_producers(&snapshot, 0);
    let known: Vec<_> = log.producers().active().map(|one| (one.producer_id, one.last_sequence)).collect();
    assert_eq!((known, log.producers().first_undecided_offset()), (vec![(7, 0)], None));
    assert_eq!(log.lacks_producers_before(), None);
}

#[tokio::test]
async fn small_segments_are_merged_once_no_restore_point_needs_them() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper) = filled(&bucket, 0, 4);
    for _ in 0..2 {
        node.append(&batch(0, b"k", Some(b"aborted"), Some(7)));
        fill(&node, 2);
    }
    node.append(&marker(0, 7, false));
    fill(&node, 1);
    let mut policy = crate::tier::Policy { moments_ms: 3 * plan::DAY_MS, ..policy() };
    settle(&mut keeper, &policy).await;
    let before = node.consume(1).await;
    for (days, objects) in [(3, 9), (4, 1)] {
        policy.now_ms = days * plan::DAY_MS;
        settle(&mut keeper, &policy).await;
        assert_eq!(names(&bucket).await.len(), 1 + objects);
    }
    assert_eq!((before.len(), node.consume(1).await), (18, before));
}

/// Returns a leader that has uploaded one segment of about `chunks` times [`CHUNK_BYTES`] to the bucket.
async fn large(bucket: &Bucket, chunks: usize) -> Arc<Node> {
    let (node, mut keeper) = filled(bucket, 0, 0);
    let value = vec![7; CHUNK_BYTES / 4 - 100];
    (0..chunks * 4).for_each(|number| _ = node.append(&batch(number as i64, b"k", Some(&value), None)));
    node.roll();
    node.commit();
    settle(&mut keeper, &policy()).await;
    node
}

#[tokio::test]
async fn chunks_are_read_ahead_once_and_the_cache_stays_within_its_bounds() {
    let node = large(&Bucket::in_memory(), 12).await;
    let archive = &node.archived.archive;
    archive.set_cache_bytes(8 * CHUNK_BYTES as u64);
    let wanted = ReadRequest { offset: 0, up_to: 48, max_bytes: 1, whole_batch: true };
    while matches!(node.archived.locate(&node.manifest().unwrap(), wanted).unwrap().0, Located::Later) {
        tokio::task::yield_now().await;
    }
    while archive.cached_bytes() < 4 * CHUNK_BYTES as u64 {
        tokio::task::yield_now().await;
    }
    assert_eq!(offsets(&node).await, (0..48).collect::<Vec<_>>());
    assert_eq!(archive.counters.fetch.requests.load(SeqCst), 1 + 12);
    assert!(archive.cached_bytes() <= 8 * CHUNK_BYTES as u64);
}

#[tokio::test]
async fn batches_of_any_size_fill_their_chunks() {
    let (node, mut keeper) = filled(&Bucket::in_memory(), 0, 0);
    let sizes = [[10_000; 100].as_slice(), &[700_000; 6], &[CHUNK_BYTES + 1, 10]].concat();
    sizes.iter().for_each(|size| _ = node.append(&batch(0, b"k", Some(&vec![7; *size]), None)));
    node.roll();
    node.commit();
    settle(&mut keeper, &policy()).await;
    let manifest = node.manifest().unwrap();
    let (_, index) = node.archived.open(&manifest, &manifest.segments[0]).await.unwrap();
    assert_eq!(index.chunks.iter().map(|chunk| chunk.end).collect::<Vec<_>>(), [104, 106, 107, 108]);
    assert_eq!(offsets(&node).await, (0..108).collect::<Vec<_>>());
}

#[tokio::test]
async fn upload_concurrency_can_change_during_uploads() {
    let archive = filled(&Bucket::in_memory(), 0, 0).0.archived.archive.clone();
    archive.set_copiers(5);
    let under_way = archive.uploads.copiers.count.try_acquire_many(4).unwrap();
    archive.set_copiers(2);
    tokio::task::yield_now().await;
    drop(under_way);
    tokio::task::yield_now().await;
    assert_eq!(archive.uploads.copiers.count.available_permits(), 2);
}

#[tokio::test(start_paused = true)]
async fn quotas_slow_copies_down() {
    let (node, mut keeper) = filled(&Bucket::in_memory(), 0, 11);
    let (bytes, began) = (node.reader().size_in_bytes() / 11, tokio::time::Instant::now());
    node.archived.archive.set_rates(bytes, u64::MAX);
    settle(&mut keeper, &policy()).await;
    assert!((Duration::from_secs(10)..Duration::from_secs(11)).contains(&began.elapsed()));
}

#[tokio::test]
async fn damage_at_any_byte_of_an_object_serves_no_wrong_record() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper) = filled(&bucket, 0, 1);
    settle(&mut keeper, &policy()).await;
    let manifest = node.manifest().unwrap();
    let (segment, name) = (manifest.segments[0], FOLDER.segment(manifest.segments[0].id));
    let good = bucket.get(&name).await.unwrap().0;
    for at in 0..segment.bytes as usize + segment.index_bytes as usize {
        let mut bad = good.to_vec();
        bad[at] ^= 0x10;
        bucket.put(&name, bad.into()).await.unwrap();
        match node.archived.newest_record(&manifest, 0..2, 0).await {
            // A flipped bit in a batch's leader epoch goes undetected, because no checksum covers that field.
            Ok(found) => {
                assert_eq!(found.map(|found| (found.offset, found.timestamp)), Some((1, 1)), "byte {at}")
            }
            Err(error) => assert!(matches!(error, TierError::Damaged { .. }), "byte {at}: {error}"),
        }
    }
}

#[tokio::test]
async fn a_manifest_that_cannot_be_read_is_never_replaced() {
    let later =
        String::from_utf8(Manifest::empty(0).encode()).unwrap().replace("\"format\":1", "\"format\":3");
    for content in ["", "{}", later.as_str()] {
        let bucket = Bucket::in_memory();
        bucket.put(&FOLDER.manifest(), content.to_owned().into()).await.unwrap();
        let (node, mut keeper) = filled(&bucket, 0, 1);
        assert!(matches!(keeper.run_round(&policy()).await, Err(TierError::Damaged { .. })));
        assert_eq!((names(&bucket).await.len(), node.reader().log_start_offset()), (1, 0));
    }
}

#[tokio::test]
async fn a_missing_or_outdated_manifest_stops_the_leader_until_it_is_back() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper) = filled(&bucket, 0, 1);
    settle(&mut keeper, &policy()).await;
    let outdated = bucket.get(&FOLDER.manifest()).await.unwrap().0;
    fill(&node, 1);
    settle(&mut keeper, &policy()).await;
    let current = bucket.get(&FOLDER.manifest()).await.unwrap().0;
    fill(&node, 1);

    bucket.delete(&FOLDER.manifest()).await.unwrap();
    let mut keeper = node.lead(1);
    assert!(matches!(keeper.run_round(&policy()).await, Err(TierError::ManifestMissing(_))));
    bucket.put(&FOLDER.manifest(), outdated).await.unwrap();
    assert!(matches!(keeper.run_round(&policy()).await, Err(TierError::ManifestOutdated { .. })));
    assert_eq!((node.manifest(), node.reader().log_start_offset()), (None, 4));

    bucket.put(&FOLDER.manifest(), current).await.unwrap();
    settle(&mut keeper, &policy()).await;
    assert_eq!(offsets(&node).await, [0, 1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn nothing_is_uploaded_before_the_remote_state_is_recorded() {
    let bucket = Bucket::in_memory();
    let (node, mut keeper) = filled(&bucket, 0, 2);
    node.records_at_once.store(false, SeqCst);
    settle(&mut keeper, &policy()).await;
    assert_eq!((names(&bucket).await, node.reader().log_start_offset()), (vec![FOLDER.manifest()], 0));

    let proposed = node.remote().to_record(0, None);
    node.remote.lock().observe(proposed);
    settle(&mut keeper, &policy()).await;
    assert_eq!(node.reader().log_start_offset(), 4);
}

#[tokio::test]
async fn a_deleted_key_stays_deleted_if_the_leader_fails_during_the_first_uploads() {
    let mut policy = policy();
    (policy.log.cleanup_compact, policy.log.cleanup_delete) = (true, false);
    (policy.log.min_cleanable_dirty_millionths, policy.log.delete_retention_ms) = (0, 0);
    for rounds in 0..8 {
        let bucket = Bucket::in_memory();
        let [leader, follower] = [(); 2].map(|()| Node::new(&bucket, &policy.log));
        let mut keeper = leader.lead(0);
        let records = [
            (&b"gone"[..], Some(&b"value"[..])),
            (b"gone", None),
            (b"kept", Some(b"1")),
            (b"kept", Some(b"2")),
        ];
        // Before the first upload, let only the follower compact its log, so that it drops a tombstone that
        // the leader still has.
        for (now_ms, (key, value)) in (0..).zip(records) {
            leader.append(&batch(now_ms, key, value, None));
            leader.roll();
            follower.follow(&leader);
            follower.roll();
            follower.clean(now_ms, false);
        }
        leader.commit();
        let on_disk = follower.reader().read(0, 1 << 20, i64::MAX, true).unwrap().bytes;
        assert!(!on_disk.windows(4).any(|bytes| bytes == b"gone"), "the follower still has the tombstone");

        for _ in 0..rounds {
            keeper.run_round(&policy).await.unwrap();
        }
        follower.follow(&leader);
        follower.remote.lock().observe(leader.remote().recorded());
        settle(&mut follower.lead(1), &policy).await;
        let state: BTreeMap<_, _> =
            follower.consume(1 << 20).await.into_iter().map(|(_, key, value)| (key, value)).collect();
        assert_eq!(state.get(&b"gone"[..]).cloned().flatten(), None, "after {rounds} rounds");
        assert_eq!(
            (state[&b"kept"[..]].as_deref(), follower.reader().log_start_offset()),
            (Some(&b"2"[..]), 4)
        );
    }
}

#[test]
fn uploads_respect_the_copy_lag() {
    let sealed = |end| SealedSegment { end, bytes: 100, written_ms: 0, newest_ms: 0 };
    for (copy_lag_ms, copy_lag_bytes, stable_end, is_due) in [
        (0, -1, 5, true),
        (0, -1, 4, false),
        (-1, -1, 5, true),
        (1000, -1, 5, true),
        (1001, -1, 5, false),
        (1001, 150, 5, true),
        (-1, 151, 5, false),
    ] {
        let tier = milena_storage::TierConfig { copy_lag_ms, copy_lag_bytes, ..policy().tier };
        let due = plan::next_to_copy(&[sealed(5), sealed(9)], 50, stable_end, &tier, 1000);
        assert_eq!(due.is_some(), is_due, "{tier:?}, stable to {stable_end}");
    }
}
