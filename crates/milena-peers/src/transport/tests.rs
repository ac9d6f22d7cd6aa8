use std::{collections::HashSet, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::join_all};
use milena_archive::bucket::{Bucket, Faults};
use milena_control::cluster::{BrokerInfo, ClusterImage};
use milena_node::{
    memory::Budgets,
    node::Node,
    testing,
    transport_state::{BatchResult, ForwardedRequest, ProducerSession, Route, TransportState, cache::Cache},
};
use milena_protocol::ProduceRequest;
use milena_records::BatchBuilder;
use milena_replicas::{Acks, Append, ProduceVersion, TransportObject, testing::leads_in};
use milena_standalone::testing::cluster;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{
    wire::{Reply, Span},
    *,
};

const FIRST_BYTES: [Span; 1] = [Span { position: 0, len: 3 }];

fn node_with_bucket() -> (Arc<Node>, Bucket, Faults, TempDir) {
    let (folder, (bucket, faults)) = (tempfile::tempdir().unwrap(), Bucket::faulty(0, 0));
    let node = crate::testing::peers(cluster(folder.path()), folder.path()).node.clone();
    node.bucket.get_or_init(|| bucket.clone());
    (node, bucket, faults, folder)
}

/// Returns a reference to the bytes "records", for which the bucket has `stored`.
async fn stored_as(node: &Node, stored: &'static str) -> TransportObject {
    let object = objects::describe(node, b"records").unwrap();
    objects::upload(node, object, stored.into()).await.unwrap();
    object
}

#[tokio::test(start_paused = true)]
async fn readers_share_one_download() {
    let (node, ..) = &node_with_bucket();
    let object = stored_as(node, "records").await;
    for read in join_all((0..10).map(|_| read_locally(node, object, &FIRST_BYTES))).await {
        assert_eq!(read.unwrap(), ["rec"]);
    }
    assert_eq!(node.metrics.replication.downloads.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn changed_or_truncated_object_is_rejected() {
    for stored in ["recordz", "reco"] {
        let (node, ..) = &node_with_bucket();
        let read = read_locally(node, stored_as(node, stored).await, &FIRST_BYTES).await;
        assert!(matches!(read, Err(TransportError::Checksum)), "{read:?}");
        assert!(node.transport.fallback_reason().unwrap().contains("checksum"));
    }
}

#[tokio::test(start_paused = true)]
async fn oversized_references_are_rejected_without_a_download() {
    let (node, ..) = &node_with_bucket();
    let object = stored_as(node, "records").await;
    for (len, position) in [(7, 5), (7, u32::MAX), (u32::MAX, 0)] {
        let read = read_locally(node, TransportObject { len, ..object }, &[Span { position, len: 3 }]).await;
        assert!(matches!(read, Err(TransportError::TooLarge)), "{read:?}");
    }
    assert_eq!(node.metrics.replication.downloads.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn hanging_bucket_costs_one_timeout_and_is_used_again_when_it_recovers() {
    let (node, _, faults, _) = &node_with_bucket();
    let (write, began) = (|| objects::write(node, "records".into()), Instant::now());
    faults.set_hanging(true);
    for _ in 0..10 {
        write().await.unwrap_err();
    }
    assert_eq!(began.elapsed(), node.config().transport_timeout);
    for hangs in [true, false] {
        faults.set_hanging(hangs);
        timeout(Duration::from_secs(60), fallback::recover(node)).await.unwrap_err();
        assert_eq!(node.transport.fallback_reason().is_some(), hangs);
    }
    write().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn lasting_delay_causes_a_fallback_but_one_stall_does_not() {
    let ((node, ..), mut delays) = (&node_with_bucket(), fallback::DelayMonitor::default());
    for (delay_ms, falls_back) in [(9_000, false), (400, false), (3_650, false), (3_650, true)] {
        let arrived_at = Instant::now();
        sleep(Duration::from_millis(delay_ms)).await;
        (0..100).for_each(|_| delays.on_success(node, arrived_at));
        assert_eq!(node.transport.fallback_reason().is_some(), falls_back);
    }
}

#[tokio::test]
async fn failed_batch_leaves_a_gap_only_if_its_retry_could_be_overtaken() {
    // The parameters are `acks`, the producer ID, and whether the next request arrives before the failure.
    // The log knows producer 7, so it rejects that producer's later batches by itself.
    for (acks, producer_id, is_pipelined, has_gap) in [
        (-1, -1, true, true),
        (0, -1, true, false),
        (-1, 7, true, false),
        (-1, 8, true, true),
        (-1, -1, false, false),
    ] {
        let (transport, session) = (TransportState::new(Budgets::default()), ProducerSession::default());
        let mut original = ProduceRequest::read(0, Bytes::from_static(&[0; 10])).unwrap();
        original.acks = acks;
        let batch = |producer_id, sequence| {
            let mut batch = BatchBuilder::new(0).producer(producer_id, 0, sequence);
            batch.append(0, None, None, &[]).unwrap();
            batch.build().unwrap()
        };
        let dir = TempDir::new().unwrap();
        let replica = leads_in(dir.path(), 4);
        replica.append(Append::new(batch(7, 0), Acks::All, ProduceVersion(9))).unwrap();
        let mut request = ForwardedRequest::new(9, &original);
        request.push(Arc::new(replica), batch(producer_id, 1));
        let results = transport.forward(&session, Route { leader: 1, through_bucket: true }, request).await;
        if is_pipelined {
            session.set_routes(&[]).await;
        }
        drop(transport);
        results.await.unwrap_err();
        assert_eq!(session.has_gap(), has_gap);
    }
}

#[tokio::test(start_paused = true)]
async fn burst_waits_for_the_upload_window_and_keeps_its_order() {
    let (node, _, faults, _) = &node_with_bucket();
    let (mut uploads, full) =
        (uploads::Uploads::new(node), Bytes::from(vec![0; node.transport.queue.object_bytes()]));
    faults.set_hanging(true);
    (0..10).for_each(|number| uploads.push((full.clone(), number)));
    for number in 0..10 {
        assert_eq!(uploads.next().await, Some((None, number)));
    }
    assert_eq!(node.metrics.replication.uploads.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn cache_evicts_only_objects_that_are_not_in_use() {
    let (cache, object) =
        (Cache::new(10), TransportObject { id: Uuid::max(), ingress: 0, len: 7, checksum: 0 });
    cache.insert(object, "records".into());
    let in_use = cache.get_or_load(object, async { Err(()) }).await.unwrap().slice(..1);
    assert!(cache.reserve(7).now_or_never().is_none());
    drop(in_use);
    assert!(cache.reserve(7).now_or_never().is_some());
    assert_eq!(cache.budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn sweep_deletes_only_transport_objects_that_it_listed_before() {
    let (node, bucket, ..) = &node_with_bucket();
    let mut listed = HashSet::new();
    bucket.put("transport/cluster.json", "another cluster's prefix".into()).await.unwrap();
    for _ in 0..2 {
        let newest = stored_as(node, "records").await;
        cleanup::sweep(bucket, &mut listed).await.unwrap();
        assert_eq!(bucket.list_transport_objects().await.unwrap(), [newest.id]);
    }
    bucket.get("transport/cluster.json").await.unwrap();
}

#[test]
fn transport_is_off_until_every_broker_has_a_bucket() {
    let transport = TransportState::new(Budgets::default());
    for (levels, alive, is_supported) in [([5, 0], true, false), ([5, 0], false, false), ([5, 5], true, true)]
    {
        let mut image = ClusterImage::default();
        for (id, level) in (0..).zip(levels) {
            let features = format!("milena.object.storage.version={level}").parse().unwrap();
            image.brokers.insert(id, BrokerInfo { features, ..testing::broker_info(id == 0 || alive) });
        }
        transport.update_support(&image);
        assert_eq!(transport.is_supported(), is_supported, "{levels:?}");
    }
}

#[test]
fn errors_keep_their_details_on_the_way_to_the_ingress() {
    let result = BatchResult {
        error_code: 87,
        log_start_offset: 4,
        base_offset: -1,
        log_append_time_ms: -1,
        error_message: Some("invalid records".into()),
        record_errors: vec![(2, "unknown schema".into())],
    };
    let reply = Reply::Results(vec![(7, vec![result])]);
    assert_eq!(Reply::decode(reply.encode()), Ok(reply));
}
