//! Lets a periodic task visit only the replicas that have changed, so that idle partitions cost it nothing.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use crate::{Mailbox, Partition, View};

/// Maximum time between visits of all replicas. They find the changes that notify nobody, such as an append
/// that never commits.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// Tracks which replicas one periodic task has to visit.
///
/// A replica counts as changed when its high watermark, log start offset, role or tiering state changes.
#[derive(Default)]
pub struct ReplicaScanner {
    view: Weak<View>,
    /// The replicas of `view`. A replica's index here is its slot in `mailbox`.
    replicas: Vec<Weak<Partition>>,
    mailbox: Arc<Mailbox>,
    /// The slots to visit at a given time, even if they do not change.
    scheduled: BTreeSet<(Instant, u32)>,
    next_full_scan: Option<Instant>,
}

impl ReplicaScanner {
    /// Makes the next scan visit all replicas.
    pub fn reset(&mut self) {
        self.next_full_scan = None;
    }

    /// Visits the replicas that have changed since the previous scan, or all replicas if `view` is new.
    /// `visit` returns the time from which the replica needs another visit even without a change.
    pub fn scan(
        &mut self,
        view: &Arc<View>,
        now: Instant,
        mut visit: impl FnMut(&Arc<Partition>) -> Option<Instant>,
    ) {
        for slot in self.take_due_slots(view, now) {
            let replica = usize::try_from(slot).ok().and_then(|index| self.replicas.get(index)?.upgrade());
            let Some(replica) = replica else { continue };
            // Subscribe first, so that a change during the visit is not lost.
            replica.watchers.add_once(&self.mailbox, slot);
            self.scheduled.extend(visit(&replica).map(|time| (time, slot)));
        }
    }

    fn take_due_slots(&mut self, view: &Arc<View>, now: Instant) -> Vec<u32> {
        if self.view.as_ptr() != Arc::as_ptr(view) || self.next_full_scan.is_none_or(|time| time <= now) {
            *self = ReplicaScanner {
                view: Arc::downgrade(view),
                replicas: view.hosted.replicas().map(Arc::downgrade).collect(),
                next_full_scan: Some(now + FULL_SCAN_INTERVAL),
                ..ReplicaScanner::default()
            };
            return (0..).take(self.replicas.len()).collect();
        }
        let mut slots = Vec::new();
        self.mailbox.take(&mut slots);
        while self.scheduled.first().is_some_and(|(time, _)| *time <= now) {
            slots.extend(self.scheduled.pop_first().map(|(_, slot)| slot));
        }
        slots.sort_unstable();
        slots.dedup();
        slots
    }
}

#[cfg(test)]
mod tests {
    use milena_archive::tier::LocalLog as _;
    use milena_crds::partition::RemoteData;

    use super::*;
    use crate::{
        Hosted, HostedTopic,
        testing::{leads, leads_in, one_record},
    };

    fn view_of(replica: &Arc<Partition>) -> Arc<View> {
        let (mut hosted, open) = (Hosted::default(), [(0, replica.clone())].into());
        hosted.put(replica.topic_id, Arc::new(HostedTopic { open, ..HostedTopic::default() }));
        Arc::new(View { image: Arc::default(), hosted })
    }

    /// Returns the number of replicas that each of the next 2 scans visits.
    fn visits(scanner: &mut ReplicaScanner, view: &Arc<View>, now: Instant) -> [usize; 2] {
        [0; 2].map(|mut count| {
            scanner.scan(view, now, |_| {
                count += 1;
                None
            });
            count
        })
    }

    #[test]
    fn replica_is_visited_once_after_each_change() {
        let dir = tempfile::tempdir().unwrap();
        let (replica, mut scanner, now) =
            (leads_in(dir.path(), 4).share(), ReplicaScanner::default(), Instant::now());
        let (view, epoch) = (view_of(&replica), replica.state().leader_epoch);
        assert_eq!(visits(&mut scanner, &view, now), [1, 0]);
        let changes: [(&str, &dyn Fn()); 5] = [
            ("append", &|| _ = replica.write_test_batch(&one_record()).unwrap()),
            ("roll", &|| replica.seal_segment(0)),
            ("log start", &|| replica.drop_below(epoch, 1)),
            ("remote state", &|| replica.propose_remote(epoch, RemoteData::Absent)),
            ("role", &|| replica.suspend()),
        ];
        for (name, change) in changes {
            change();
            assert_eq!(visits(&mut scanner, &view, now), [1, 0], "{name}");
        }
    }

    #[test]
    fn change_during_a_visit_is_not_lost() {
        let (view, mut scanner, now) =
            (view_of(&leads(4).share()), ReplicaScanner::default(), Instant::now());
        scanner.scan(&view, now, |replica| {
            replica.note_change();
            None
        });
        assert_eq!(visits(&mut scanner, &view, now), [1, 0]);
    }

    #[test]
    fn idle_replica_is_visited_at_the_requested_time() {
        let (view, mut scanner, now) =
            (view_of(&leads(4).share()), ReplicaScanner::default(), Instant::now());
        let due = now + FULL_SCAN_INTERVAL / 2;
        scanner.scan(&view, now, |_| Some(due));
        assert_eq!(visits(&mut scanner, &view, now), [0, 0]);
        assert_eq!(visits(&mut scanner, &view, due), [1, 0]);
    }

    #[test]
    fn new_view_reset_and_interval_each_cause_a_full_scan() {
        let (replica, mut scanner, now) = (leads(4).share(), ReplicaScanner::default(), Instant::now());
        visits(&mut scanner, &view_of(&replica), now);
        let view = view_of(&replica);
        assert_eq!(visits(&mut scanner, &view, now), [1, 0]);
        scanner.reset();
        assert_eq!(visits(&mut scanner, &view, now), [1, 0]);
        assert_eq!(visits(&mut scanner, &view, now + FULL_SCAN_INTERVAL), [1, 0]);
    }
}
