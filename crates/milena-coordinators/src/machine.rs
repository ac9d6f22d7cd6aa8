//! What all coordinators have in common, for the one that runs them.

use std::sync::Arc;

use uuid::Uuid;

use crate::{Effects, WriteId};

/// The state machine behind one partition of an internal topic.
///
/// Every token that it is given comes back once, in [`Effects::replies`] or from [`Machine::unload`]. What it has
/// changed counts on the records that it has asked for: where one of them is refused, the whole machine is dropped and
/// loaded anew from the log.
pub trait Machine: Sized {
    /// Stands for a client that waits.
    type Token;
    /// What such a client is told.
    type Response;
    /// What happened, and is for others to act on.
    type Event;
    /// What a client can be told that this machine does not serve.
    type Error: From<Unavailable>;
    /// Its settings.
    type Config;
    /// What the log has said so far.
    type Replay: Replay;

    /// Begins to serve in a leader epoch, once the log has been read to its end.
    fn start(
        replay: Self::Replay,
        config: Arc<Self::Config>,
        leader_epoch: i32,
        now_ms: i64,
        effects: &mut Effects<Self::Token, Self::Response, Self::Event>,
    ) -> Self;

    /// Puts other settings in force.
    fn set_config(&mut self, config: Arc<Self::Config>);

    /// Says by how much the day's clock is ahead of the one that is handed in.
    fn set_ahead(&mut self, ahead_ms: i64);

    /// Says how much of the day's time does not count for what expires: the clock may be wrong by that.
    fn set_doubted(&mut self, doubted_ms: i64);

    /// When [`Machine::tick`] is to be called next, in milliseconds since the epoch.
    fn next_deadline(&self) -> i64;

    /// Does what is due.
    fn tick(&mut self, now_ms: i64, effects: &mut Effects<Self::Token, Self::Response, Self::Event>);

    /// A write is committed, which means below the high watermark, with its first record at `base_offset`.
    fn written(
        &mut self,
        id: WriteId,
        base_offset: i64,
        now_ms: i64,
        effects: &mut Effects<Self::Token, Self::Response, Self::Event>,
    );

    /// The deletion of topics is recorded.
    fn topics_deleted(
        &mut self,
        topics: &[DeletedTopic],
        now_ms: i64,
        effects: &mut Effects<Self::Token, Self::Response, Self::Event>,
    );

    /// Ends, and answers every request that waits.
    fn unload(self, why: Unavailable) -> Vec<(Self::Token, Self::Response)>;

    /// How many things it keeps.
    fn count(&self) -> usize;

    /// Returns the estimated memory of its transaction state, in bytes.
    fn transaction_bytes(&self) -> usize {
        0
    }
}

/// Takes over the records of a partition, oldest first.
pub trait Replay: Default {
    /// Why a record is not in Kafka's format.
    type Error: std::error::Error;

    /// Takes over one record.
    ///
    /// # Errors
    /// The record is not in Kafka's format. It has changed nothing, and the next one can follow.
    fn record(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<(), Self::Error>;

    /// Takes over a record that a producer wrote within a transaction: it counts once that is committed.
    ///
    /// # Errors
    /// As [`Replay::record`].
    fn record_in_transaction(
        &mut self,
        producer_id: i64,
        offset: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), Self::Error>;

    /// The transaction of a producer has ended.
    fn end_transaction(&mut self, producer_id: i64, is_committed: bool);
}

/// Why a coordinator does not answer. Clients ask again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unavailable {
    /// Another broker coordinates.
    Elsewhere,
    /// The log is being read.
    Loading,
    /// Records cannot be committed now.
    NotAvailable,
}

/// A topic that is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedTopic {
    /// Its name.
    pub name: String,
    /// Its id: a topic that was made anew under the old name has another.
    pub topic_id: Option<Uuid>,
}

impl DeletedTopic {
    /// Whether this is the topic with that id, as far as both are known.
    pub(crate) fn may_be(&self, topic_id: Option<Uuid>) -> bool {
        self.topic_id.is_none() || topic_id.is_none() || self.topic_id == topic_id
    }
}
