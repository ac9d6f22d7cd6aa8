//! The messages between a follower and its leader, independent of the transport.

use milena_crds::partition::Member;

/// The read-only view of a log that replication needs.
pub trait LogView {
    /// Returns the log start offset.
    fn log_start(&self) -> i64;

    /// Returns the log end offset, which is the offset of the next record.
    fn log_end(&self) -> i64;

    /// Returns the largest known leader epoch that is at most `epoch`, and its end offset. Returns `None` if
    /// the log has no information about `epoch` (KIP-101, KIP-279).
    fn epoch_end(&self, epoch: i32) -> Option<(i32, i64)>;

    /// Returns the leader epoch of the record at `offset`, or `None` if there is no such record.
    fn epoch_at(&self, offset: i64) -> Option<i32>;

    /// Returns the leader epoch of the last record, or -1 for an empty log. An epoch without records does not
    /// count.
    fn last_epoch(&self) -> i32 {
        let last = self.log_end().checked_sub(1).filter(|last| *last >= self.log_start());
        last.and_then(|last| self.epoch_at(last)).unwrap_or(-1)
    }
}

/// A follower's fetch request. It also acknowledges every record below `offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FollowerFetch {
    /// The follower's broker id and log generation (safety rule 3).
    pub replica: Member,
    /// The follower's current leader epoch.
    pub leader_epoch: i32,
    /// The follower's log end offset.
    pub offset: i64,
    /// Leader epoch of the follower's last record, or -1 for an empty log (KIP-595).
    pub last_epoch: i32,
}

/// The new leader of a partition. A follower that knows of it tells the previous leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Successor {
    /// Broker id of the new leader.
    pub leader: i32,
    /// The new leader epoch.
    pub epoch: i32,
}

/// The leader's response to a [`FollowerFetch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LeaderResponse {
    /// The fetch was rejected.
    Refused(Refusal),
    /// The logs diverge. The follower truncates to the end of `epoch` in the leader's log or in its own log,
    /// whichever is lower (safety rule 6).
    Diverging {
        /// The leader's largest epoch that is at most the epoch of the follower's last record, or -1 if there
        /// is none.
        epoch: i32,
        /// End offset of `epoch` in the leader's log.
        end_offset: i64,
    },
    /// The two logs do not overlap, so the leader cannot tell whether they diverge. The follower discards its
    /// log and starts again at the leader's log start offset.
    StartsLater {
        /// The leader's log start offset.
        log_start: i64,
    },
    /// The leader accepted the fetch. The response carries zero or more batches, starting at the fetch
    /// offset.
    Records {
        /// The leader's high watermark.
        high_watermark: i64,
        /// The leader's log start offset.
        log_start: i64,
    },
}

/// The reason why a follower's fetch was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refusal {
    /// This broker is not the leader.
    #[error("not the leader")]
    NotLeader,
    /// The follower has an older leader epoch (safety rule 2).
    #[error("the fetch has an older leader epoch than the current epoch {current}")]
    LowerEpoch {
        /// The leader's epoch.
        current: i32,
    },
    /// The follower has a newer leader epoch, so the broker that received the fetch steps down (safety rule
    /// 2).
    #[error("the fetch has a newer leader epoch than the current epoch {current}")]
    HigherEpoch {
        /// The leader epoch of the broker that received the fetch.
        current: i32,
    },
    /// The sender is not a follower of this partition.
    #[error("not a replica")]
    NotReplica,
}
