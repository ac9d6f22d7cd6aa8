//! Detects that a cluster's resources are being deleted under its running brokers, as with its namespace. A
//! restore point from those last seconds would lack topics, and a restore uses the newest one by default.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use milena_control::cluster::ClusterImage;
use uuid::Uuid;

/// Time without restore points after a topic has vanished. The brokers of a deleted cluster stop sooner.
const PAUSE: Duration = Duration::from_secs(30);

/// The IDs of recently seen topics, each with the time at which it was first found missing.
#[derive(Default)]
pub(super) struct TeardownDetector(HashMap<Uuid, Option<Instant>>);

impl TeardownDetector {
    /// Records the current topics. Returns whether a topic has just vanished without a recorded deletion, or
    /// the last topic has just been soft-deleted through Kubernetes.
    pub(super) fn observe(&mut self, image: &ClusterImage, now: Instant) -> bool {
        let mut has_topics = false;
        for topic in image.topics.values().filter(|topic| !topic.is_internal()) {
            self.0.insert(topic.id, None);
            has_topics = true;
        }
        self.0.retain(|id, missing_since| {
            image.topic_by_id(*id).is_some()
                || (!image.deleted.contains(id)
                    && !image.is_deleted_by_client(*id)
                    && now.duration_since(*missing_since.get_or_insert(now)) < PAUSE)
        });
        let mut missing = self.0.iter().filter(|(_, missing_since)| missing_since.is_some());
        missing.any(|(id, _)| !has_topics || !image.soft_deleted.contains_key(id))
    }
}
