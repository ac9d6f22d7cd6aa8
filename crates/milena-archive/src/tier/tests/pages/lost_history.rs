//! A lost page of `restore-points.json` keeps its objects while a restore point may need them.

use bytes::Bytes;

use super::*;

impl Leader {
    /// Takes a restore point, and retains only that one and the first.
    async fn take_and_retain_first(&mut self) {
        self.settle().await;
        self.sequence += 1;
        mark(&self.node).save(self.sequence, 0).await.unwrap();
        self.node.archived.archive.set_retained(&[1, self.sequence]);
        self.settle().await;
    }

    /// Deletes or damages all pages that the head of the history refers to. Returns their names and contents.
    async fn lose_history_pages(&mut self, is_damaged: bool) -> Vec<(String, Bytes)> {
        let (history, _) = History::read_head(&self.bucket, FOLDER).await.unwrap();
        assert!(history.pages().iter().any(|page| page.summary.level > 1));
        let mut lost = Vec::new();
        for name in history.pages().iter().map(|page| page.id.name(FOLDER)) {
            lost.push((name.clone(), self.bucket.get(&name).await.unwrap().0));
        }
        // Remove the copies of the newest pages, as later writes do.
        let mut head: serde_json::Value = serde_json::from_slice(&history.encode()).unwrap();
        head.as_object_mut().unwrap().remove("recentPages");
        self.bucket.put(&FOLDER.history(), head.to_string().into()).await.unwrap();
        for (name, _) in &lost {
            match is_damaged {
                true => drop(self.bucket.put(name, "damaged".into()).await.unwrap()),
                false => self.bucket.delete(name).await.unwrap(),
            }
        }
        self.move_leadership().await;
        self.pass_days(1).await;
        lost
    }
}

/// Returns a leader with 60 segments, of which only restore point 1 needs the first 40, and its lost pages.
async fn leader_with_lost_pages(deletes_first: bool, is_damaged: bool) -> (Leader, Vec<(String, Bytes)>) {
    let mut leader = Leader::with_records(60, 2).await;
    leader.policy.moments_ms = 100 * DAY_MS;
    if deletes_first {
        leader.node.delete_records(40);
        leader.take_and_retain_first().await;
    }
    let lost = leader.lose_history_pages(is_damaged).await;
    leader.node.delete_records(40);
    for _ in 0..2 {
        leader.take_and_retain_first().await;
        leader.pass_days(1).await;
    }
    assert_eq!(leader.objects().await.len(), 60);
    assert_eq!(leader.restore().await.offsets().await, Vec::from_iter(40..60));
    (leader, lost)
}

#[tokio::test]
async fn restore_point_is_complete_again_when_its_lost_pages_are_put_back() {
    for (deletes_first, is_damaged) in [(false, false), (true, false), (true, true)] {
        let (mut leader, lost) = leader_with_lost_pages(deletes_first, is_damaged).await;
        let first = leader.node.archived.read_history_within(0..60).await.unwrap().at(1).unwrap();
        assert!(first.segments.len() < 60);
        assert!(first.segments.is_sorted_by(|one, next| one.end == next.start), "a gap would hide the loss");
        for (name, bytes) in lost {
            leader.bucket.put(&name, bytes).await.unwrap();
        }
        leader.pass_days(1).await;
        assert_eq!(leader.restore().await.offsets().await, Vec::from_iter(40..60));
        leader.sequence = 1;
        assert_eq!(leader.restore().await.offsets().await, Vec::from_iter(0..60));
    }
}

#[tokio::test]
async fn objects_of_lost_pages_are_deleted_when_their_restore_points_expire() {
    for (deletes_first, is_damaged) in [(false, true), (true, false)] {
        let (mut leader, _) = leader_with_lost_pages(deletes_first, is_damaged).await;
        leader.take_restore_point().await;
        assert_eq!(leader.objects().await.len(), 20);
        leader.assert_unused_pages_go().await;
        assert_eq!(leader.restore().await.offsets().await, Vec::from_iter(40..60));
    }
}
