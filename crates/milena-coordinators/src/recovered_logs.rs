//! The partitions that may have lost committed records, and will use their offsets again (safety rule 28).

use std::{collections::HashMap, ops::Range};

use uuid::Uuid;

/// The records that partitions have kept in elections that may have lost some.
#[derive(Debug, Default)]
pub struct RecoveredLogs {
    topic_ids: HashMap<String, Uuid>,
    logs: HashMap<(Uuid, i32), RecoveredLog>,
}

#[derive(Debug)]
pub(crate) struct RecoveredLog {
    /// The leader epoch that began with the election.
    pub(crate) leader_epoch: i32,
    pub(crate) kept: Range<i64>,
    /// The latest commit time at which an offset without a leader epoch is rewound, in Unix milliseconds.
    pub(crate) cutoff_ms: i64,
}

impl RecoveredLogs {
    /// Adds a partition that had the offsets `kept` when `leader_epoch` began.
    pub fn insert(
        &mut self,
        topic: &str,
        topic_id: Uuid,
        partition: i32,
        leader_epoch: i32,
        kept: Range<i64>,
    ) {
        self.topic_ids.insert(topic.to_owned(), topic_id);
        self.logs.insert((topic_id, partition), RecoveredLog { leader_epoch, kept, cutoff_ms: i64::MAX });
    }

    /// Exempts a partition's offsets that have no leader epoch and were committed after the Unix time `time_ms`.
    pub fn keep_commits_after(&mut self, topic_id: Uuid, partition: i32, time_ms: i64) {
        self.logs.entry((topic_id, partition)).and_modify(|log| log.cutoff_ms = time_ms);
    }

    pub(crate) fn topic_id(&self, topic: &str) -> Option<Uuid> {
        self.topic_ids.get(topic).copied()
    }

    pub(crate) fn get(&self, topic_id: Uuid, partition: i32) -> Option<&RecoveredLog> {
        self.logs.get(&(topic_id, partition))
    }
}
