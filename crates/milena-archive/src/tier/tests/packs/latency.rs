//! Uploads to a bucket with bandwidth to spare, in which each write takes time. The clock is simulated.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::{exceptions::INTERVAL, *};
use crate::tier::{Archive, Limits};

const LATENCY: Duration = Duration::from_secs(10);
/// The memory for uploads of a broker with a limit of 256Mi, in bytes.
const DEFAULT_MEMORY: usize = 16 << 20;

async fn distant_broker(partitions: usize, copiers: usize) -> Broker {
    let (bucket, faults) = Bucket::faulty(0, 0);
    let mut broker = Broker::with_bucket(&bucket, partitions).await;
    let limits = Limits { copiers, ..broker.nodes[0].archived.archive.limits.clone() };
    let archive = Archive::new(broker.bucket.clone(), limits, DEFAULT_MEMORY);
    broker.keepers.clear();
    for node in &mut broker.nodes {
        Arc::get_mut(node).unwrap().archived = ArchivedLog::new(archive.clone(), node.archived.folder);
        broker.keepers.push(node.lead(0));
    }
    broker.settle().await;
    broker.packer.lock().await.limit_backlog(INTERVAL, [].into());
    faults.set_record_latency(LATENCY);
    broker
}

#[tokio::test(start_paused = true)]
async fn small_uploads_overlap_as_far_as_their_bytes_and_the_config_allow() {
    for (records, copiers, rounds) in [(1, 10, 1), (1, 5, 2), (17, 10, 4)] {
        let mut broker = distant_broker(10, copiers).await;
        (0..10).for_each(|partition| broker.produce_large(partition, records, None));
        let began = Instant::now();
        assert_eq!(broker.take().await, [records as i64; 10]);
        assert_eq!(
            began.elapsed().as_secs() / LATENCY.as_secs(),
            rounds,
            "{records} records, {copiers} copiers"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn many_busy_partitions_delay_a_restore_point_but_are_not_excepted() {
    let mut broker = distant_broker(60, 2).await;
    for round in 1..=2 {
        (0..60).for_each(|partition| broker.produce_large(partition, 1, None));
        // One partition needs more than a small object.
        broker.produce_large(0, 8, None);
        let began = Instant::now();
        assert_eq!(broker.take().await[..2], [9 * round, round]);
        assert!(began.elapsed() > 2 * INTERVAL);
        assert_eq!(broker.reason().await, None);
    }
    broker.assert_restorable().await;
}

#[tokio::test(start_paused = true)]
async fn small_uploads_stop_before_the_whole_restore_point_times_out() {
    let mut broker = distant_broker(40, 2).await;
    broker.nodes[0].archived.archive.set_rates(LARGE as u64 / 50, u64::MAX);
    (0..40).for_each(|partition| broker.produce_large(partition, 1, None));
    for is_complete in [false, true] {
        broker.now_ms += HOUR_MS;
        let mut points = broker.points.lock().await;
        timeout(Duration::from_secs(30 * 60), points.take(&broker)).await.unwrap().unwrap();
        assert_eq!(points.exceptions().next().is_none(), is_complete);
    }
    broker.assert_restorable().await;
}

#[tokio::test(start_paused = true)]
async fn small_segments_of_a_backlog_overlap_while_another_partition_has_priority() {
    let mut broker = distant_broker(5, 10).await;
    for partition in 0..5 {
        broker.produce_large(partition, 1, None);
        broker.nodes[partition].roll();
    }
    broker.nodes[0].archived.archive.priority_count.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
    let (began, policy) = (Instant::now(), policy());
    join_all(broker.keepers.iter_mut().map(|keeper| settle(keeper, &policy))).await;
    assert_eq!(began.elapsed().as_secs() / LATENCY.as_secs(), 1);
}

#[tokio::test(start_paused = true)]
async fn exception_names_the_limit_for_which_uploads_wait() {
    for (partitions, records, copiers, rate, limit) in [
        (4, 10, 1, u64::MAX, "copier.thread.pool.size"),
        (3, 30, 10, u64::MAX, "memory limit"),
        (1, 40, 10, 100_000, "copy.max.bytes.per.second"),
        (1, 80, 10, u64::MAX, "check the bandwidth"),
    ] {
        let mut broker = distant_broker(partitions, copiers).await;
        broker.nodes[0].archived.archive.set_rates(rate, u64::MAX);
        broker.packer.lock().await.limit_backlog(LATENCY / 2, [].into());
        (0..partitions).for_each(|partition| broker.produce_large(partition, records, None));
        broker.take().await;
        let reason = broker.reason().await.unwrap();
        assert!(reason.contains(limit), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn large_upload_reads_one_more_part_while_it_sends_the_first() {
    let mut broker = distant_broker(2, 10).await;
    for partition in 0..2 {
        broker.produce_large(partition, 80, None);
        broker.nodes[partition].roll();
    }
    let (archive, policy) = (broker.nodes[0].archived.archive.clone(), policy());
    let mut uploads = Box::pin(join_all(broker.keepers.iter_mut().map(|keeper| settle(keeper, &policy))));
    timeout(LATENCY / 2, &mut uploads).await.unwrap_err();
    let read_mib = archive.copy_quota.charged() >> 20;
    assert!((16..=18).contains(&read_mib), "{read_mib} MiB");
    uploads.await;
    assert!(consume(&broker.nodes).await.iter().all(|records| records.len() == 80));
}
