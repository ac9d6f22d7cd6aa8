//! Keeps the session of a connection's previous full fetch, for clients that use no incremental session.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Session;

/// A session is dropped if it needs this many times the memory of its partitions, because it has shrunk or has
/// topic names that are too long to exist.
const MAX_WEIGHT_PER_PARTITION: usize = 4;

/// The session of a connection's previous full fetch, with its share of the broker's budget.
#[derive(Debug, Default)]
pub(crate) struct PreviousFetch(Mutex<Retained>);

#[derive(Debug, Default)]
struct Retained {
    session: Option<Session>,
    /// Stays while a fetch uses the session, so that an unchanged session does not lock the shared budget.
    permit: Option<OwnedSemaphorePermit>,
}

impl PreviousFetch {
    /// Takes the retained session, or returns an empty session.
    pub(crate) fn take(&self) -> Session {
        self.0.lock().session.take().unwrap_or_default()
    }

    /// Keeps `session` for the next fetch if that leaves `reserved` permits in `budget`.
    pub(super) fn retain(&self, session: Session, budget: &Arc<Semaphore>, reserved: usize) {
        let (mut retained, weight) = (self.0.lock(), session.weight());
        let is_compact = weight < session.len().saturating_mul(MAX_WEIGHT_PER_PARTITION);
        let acquire = || budget.clone().try_acquire_many_owned(u32::try_from(weight).ok()?).ok();
        let permit = retained.permit.take().filter(|permit| permit.num_permits() == weight).or_else(acquire);
        retained.permit = permit.filter(|_| is_compact && budget.available_permits() >= reserved);
        retained.session = retained.permit.is_some().then_some(session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::{PartitionParams, TopicKey};

    #[test]
    fn retained_sessions_stay_within_the_budget() {
        let budget = Arc::new(Semaphore::new(100));
        let wanted = PartitionParams { offset: 0, max_bytes: 1, leader_epoch: -1, last_fetched_epoch: -1 };
        let fetch = |connection: &PreviousFetch, topic: &str, partitions: i32| {
            let mut session = connection.take();
            session.begin_full_fetch([(
                TopicKey::Name(topic.into()),
                (0..partitions).map(|index| (index, wanted)),
            )]);
            connection.retain(session, &budget, 0);
            (connection.0.lock().session.is_some(), budget.available_permits())
        };
        let (first, second) = (PreviousFetch::default(), PreviousFetch::default());
        assert_eq!(fetch(&first, "t", 60), (true, 40));
        assert_eq!(fetch(&first, "t", 70), (true, 30));
        assert_eq!(fetch(&second, "t", 40), (false, 30));
        assert_eq!(fetch(&second, &"t".repeat(1000), 1), (false, 30));
        assert_eq!(fetch(&first, "t", 1), (false, 100), "a session that shrinks frees its memory");
        assert_eq!(fetch(&second, "t", 40), (true, 60));
        second.retain(second.take(), &budget, 61);
        assert_eq!(budget.available_permits(), 100, "incremental sessions have priority");
        assert_eq!(fetch(&second, "t", 40), (true, 60));
        drop(second);
        assert_eq!(budget.available_permits(), 100);
    }
}
