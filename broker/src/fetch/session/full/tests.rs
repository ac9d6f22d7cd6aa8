use milena_node::auth::authorization::Permissions;
use milena_replicas::{
    HostedTopic,
    testing::{leads, one_record},
};
use uuid::Uuid;

use super::*;

const TOPIC: Uuid = Uuid::from_u128(1);

/// Returns a view with four partitions that have one record each.
fn view() -> Arc<View> {
    let open = (0..4).map(|index| (index, Arc::new(leads(4)))).collect();
    let mut view = View::default();
    view.hosted.put(TOPIC, Arc::new(HostedTopic { open, ..HostedTopic::default() }));
    Arc::new(view)
}

/// Runs a full fetch from offset 1, and returns the partitions that it had to read.
fn fetch(session: &mut Session, view: &Arc<View>, reach: Reach, partitions: &[i32]) -> Vec<i32> {
    let params = FetchParams {
        version: 16,
        reach,
        min_bytes: 1,
        max_bytes: 1000,
        memory_bytes: 1000,
        any_replica: true,
        nearby: None,
        verifies: false,
        empty_batches: crate::fetch::EmptyBatches::Needed,
        waits_for_bucket: false,
        times_out_downloads: false,
        permissions: Permissions::default(),
    };
    let wanted = PartitionParams { offset: 1, max_bytes: 1000, leader_epoch: -1, last_fetched_epoch: -1 };
    session.begin_full_fetch([(TopicKey::Id(TOPIC), partitions.iter().map(|index| (*index, wanted)))]);
    session.refresh(view, &params);
    let read = session.queued().map(|entry| entry.index).collect();
    let round = session.read(view, &params);
    session.commit(view, &params, round);
    read
}

#[test]
fn only_changed_partitions_are_read() {
    let (mut session, view) = (Session::default(), view());
    let mut read = |partitions: &[i32]| fetch(&mut session, &view, Reach::HighWatermark, partitions);
    assert_eq!(read(&[0, 1, 2, 3]), [0, 1, 2, 3]);
    for order in [&[0, 1, 2, 3][..], &[1, 2, 3, 0], &[3, 1, 0, 1, 2], &[2, 0, 3]] {
        assert!(read(order).is_empty(), "{order:?}");
    }
    assert_eq!(read(&[0, 1, 2, 3]), [1], "it was removed and added again");
    view.hosted.partition(TOPIC, 0).unwrap().write_test_batch(&one_record()).unwrap();
    view.hosted.partition(TOPIC, 2).unwrap().suspend();
    assert_eq!(read(&[3, 2, 1, 0]), [2, 0]);
    assert_eq!(read(&[0, 1, 2, 3]), [0, 2], "records and errors are repeated");
}

#[test]
fn new_metadata_or_isolation_level_reads_every_partition() {
    let (mut session, view) = (Session::default(), view());
    let newer = Arc::new(View::clone(&view));
    for (view, reach) in
        [(&view, Reach::HighWatermark), (&view, Reach::LastStableOffset), (&newer, Reach::LastStableOffset)]
    {
        assert_eq!(fetch(&mut session, view, reach, &[1, 0]), [1, 0]);
    }
}

#[test]
fn committed_record_is_read_before_its_notification_arrives() {
    let (mut session, view) = (Session::default(), view());
    fetch(&mut session, &view, Reach::HighWatermark, &[0, 1]);
    view.hosted.partition(TOPIC, 1).unwrap().write_test_batch(&one_record()).unwrap();
    session.mailbox().take(&mut Vec::new());
    assert_eq!(fetch(&mut session, &view, Reach::HighWatermark, &[0, 1]), [1]);
}
