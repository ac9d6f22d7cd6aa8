//! The limits on the copies of pages that `restore-points.json` keeps for replicas of the bucket.

use super::*;
use crate::tier::PageStore;

/// Adds a restore point with `segments`, and discards the new pages. Restore point 1 stays retained.
fn record(history: &mut History, sequence: u64, segments: &[Segment], is_paged: bool) {
    let mut contents = Manifest::empty(0);
    contents.segments = segments.to_vec();
    let end = contents.end();
    let changes = history.changes_at_ends(0..end);
    history.record(sequence, Some(&contents), &changes).unwrap();
    history.tiered_end = is_paged.then_some(end);
    history.split(PageSize::DEFAULT, &[1], Some(sequence));
}

fn count_copied_entries(history: &History) -> usize {
    let head: serde_json::Value = serde_json::from_slice(&history.encode()).unwrap();
    let copies = head["recentPages"].as_array().into_iter().flatten();
    let lists = copies.flat_map(|copy| [&copy[1]["segments"], &copy[1]["pages"]]);
    lists.filter_map(serde_json::Value::as_array).map(Vec::len).sum()
}

#[tokio::test]
async fn pages_of_an_earlier_restore_point_are_copied_only_if_all_fit() {
    let segments = Vec::from_iter((0..5000).map(synthetic_segment));
    // The segments of both restore points, the limit on copied entries, and whether the first needs no page.
    for (earlier, later, max_copied, survives) in
        [(40, 5000, 80, true), (2400, 2401, 2400, true), (3000, 3001, 48, false)]
    {
        let (mut history, replica) = (History::default(), Bucket::in_memory());
        record(&mut history, 1, &segments[..earlier], false);
        record(&mut history, 2, &segments[..later], true);
        assert!(count_copied_entries(&history) <= max_copied, "{earlier} segments");
        history.load_surviving(PageStore::uncached(&replica, FOLDER)).await.unwrap();
        let is_complete = history.at(1).is_some_and(|first| first.segments[..] == segments[..earlier]);
        assert_eq!(is_complete, survives, "{earlier} segments");
    }
}

#[test]
fn copies_of_many_restore_points_stop_growing_at_the_limit_and_expire() {
    let (mut history, segments) = (History::default(), Vec::from_iter((0..4001).map(synthetic_segment)));
    for count in 1..=250 {
        record(&mut history, count as u64, &segments[..16 * count], true);
    }
    let copied = count_copied_entries(&history);
    assert!((2400..=2548).contains(&copied), "{copied} entries");
    record(&mut history, 250 + MAX_REPLICA_LAG_MS.cast_unsigned(), &segments, true);
    assert!(count_copied_entries(&history) <= 100);
}
