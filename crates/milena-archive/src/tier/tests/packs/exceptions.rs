//! Restore points that except a topic, because a partition is offline, failing or behind.

use std::time::Duration;

use tokio::time::timeout;

use super::*;

impl Broker {
    async fn reason(&self) -> Option<String> {
        self.points.lock().await.exceptions().next().map(|(_, exception)| exception.reason.clone())
    }

    /// Takes a restore point without running the keepers, and returns its end offsets.
    async fn take(&mut self) -> Vec<i64> {
        self.now_ms += MINUTE_MS;
        let mut points = self.points.lock().await;
        let taken = timeout(Duration::from_secs(600), points.take(self)).await;
        taken.unwrap().unwrap().topics.remove("orders").unwrap().ends
    }
}

#[tokio::test]
async fn offline_partition_keeps_its_packed_records_beyond_the_retention() {
    let mut broker = Broker::new(2).await;
    broker.trickle(MINUTE_MS).await;
    broker.trickle(MINUTE_MS).await;
    // The keepers would apply the retention of the topic.
    broker.keepers.clear();
    let complete_ms = broker.now_ms;
    broker.offline = Some(0);
    for (after_ms, is_kept) in [(MINUTE_MS, true), (DAY_MS, true), (WEEK_MS, false), (WEEK_MS, false)] {
        broker.produce(1, b"new", None);
        broker.back_up(after_ms).await;
        let (plan, records) = broker.restore(None).await;
        assert_eq!((records[0].len(), records[1].last()), (4, consume(&broker.nodes).await[1].last()));
        assert!(plan.incomplete.contains("orders") && plan.warnings[0].contains(&show_time(complete_ms)));
        assert_eq!(list_restore_points(&broker.bucket).await.unwrap().contains(&complete_ms), is_kept);
    }
    broker.offline = None;
    broker.trickle(WEEK_MS + 1).await;
    broker.assert_restorable().await;
    assert_eq!(broker.objects(pack::FOLDER).await.len(), 1);
}

#[tokio::test]
async fn brief_fault_is_retried_instead_of_excepted() {
    let mut broker = Broker::new(1).await;
    broker.exception_delay_ms = 5000;
    for _ in 0..2 {
        broker.trickle(MINUTE_MS).await;
        broker.offline = Some(0);
        assert!(broker.points.lock().await.take(&broker).await.is_err());
        broker.back_up(5000).await;
        broker.back_up(1).await;
        broker.offline = None;
    }
}

#[tokio::test]
async fn last_backup_of_a_failing_partition_does_not_expire() {
    let mut broker = Broker::new(2).await;
    broker.trickle(MINUTE_MS).await;
    let (complete_ms, (history, _)) = (broker.now_ms, broker.bucket.get(&FOLDER.history()).await.unwrap());
    broker.keepers.clear();
    broker.bucket.put(&FOLDER.history(), r#"{"format":99}"#.into()).await.unwrap();
    broker.produce(0, &vec![7; LARGE], None);
    for _ in 0..2 {
        broker.trickle(2 * WEEK_MS).await;
    }
    assert!(broker.reason().await.unwrap().contains("failed to save"));
    assert_eq!(broker.restore(None).await.1[1].len(), 6);
    broker.bucket.put(&FOLDER.history(), history).await.unwrap();
    let (time_ms, end) = broker.nodes[0].archived.read_ends().await.unwrap().restore_point.unwrap();
    assert_eq!((time_ms, end.offset), (complete_ms, 2));
    broker.trickle(MINUTE_MS).await;
    broker.assert_restorable().await;
    assert!(!list_restore_points(&broker.bucket).await.unwrap().contains(&complete_ms));
}

#[tokio::test(start_paused = true)]
async fn restore_point_does_not_wait_for_the_uploads_of_a_backlog() {
    let mut broker = Broker::new(2).await;
    for _ in 0..4 {
        broker.produce(0, &vec![7; LARGE], None);
        broker.nodes[0].roll();
    }
    broker.produce(1, &vec![7; LARGE], None);
    broker.packer.lock().await.limit_backlog(3 * LARGE as u64 / 2, [FOLDER].into());
    let log = broker.nodes[0].archived.clone();
    let uploading = (log.pins.copying.acquire().await, log.archive.copiers.acquire().await);
    assert_eq!(broker.take().await, [0, 1]);
    drop(uploading);
    while broker.nodes[0].manifest().unwrap().end() < 1 {
        broker.keepers[0].run_round(&policy()).await.unwrap();
    }
    assert_eq!(broker.take().await, [1, 1]);
    assert!(broker.reason().await.unwrap().contains("25% done"));
    assert_eq!(broker.restore(None).await.1[0].len(), 1);
    broker.settle().await;
    assert_eq!(broker.take().await, [4, 1]);
    broker.assert_restorable().await;
}

#[tokio::test]
async fn backlog_in_an_open_segment_ends_although_new_records_use_most_of_the_quota() {
    let mut broker = Broker::new(1).await;
    broker.packer.lock().await.limit_backlog(9 * LARGE as u64 / 2, [].into());
    let mut behind = Vec::new();
    for records in [18, 3, 3, 3, 3, 3] {
        (0..records).for_each(|_| broker.produce(0, &vec![7; LARGE], None));
        let end = broker.take().await[0];
        assert_eq!(broker.restore(None).await.1[0].len() as i64, end);
        behind.push(broker.nodes[0].reader().log_end_offset() - end);
    }
    assert!(behind[0] >= 5 && behind.iter().rev().is_sorted(), "{behind:?}");
    broker.assert_restorable().await;
}

#[tokio::test]
async fn bulk_load_into_a_tiered_topic_is_spread_over_restore_points() {
    let mut broker = Broker::new(2).await;
    broker.packer.lock().await.limit_backlog(3 * LARGE as u64, [].into());
    broker.trickle(MINUTE_MS).await;
    (0..12).for_each(|number| broker.produce(number % 2, &vec![7; LARGE], None));
    let ends = broker.take().await;
    assert!(ends.iter().sum::<i64>() < 10 && ends.iter().all(|end| *end >= 2), "{ends:?}");
    assert!(broker.reason().await.is_some());
    for _ in 0..4 {
        broker.take().await;
    }
    broker.assert_restorable().await;
}
