//! What Kafka calls coordinators, as state machines. No I/O, no clock, no async.
//!
//! Each holds the state of one partition of an internal topic: [`groups`] that of `__consumer_offsets`, [`transactions`]
//! that of `__transaction_state`, [`share_state`] that of `__share_group_state`. [`share_partition`] is what a partition's
//! leader keeps for a share group.

mod effects;
pub mod groups;
mod machine;
pub mod share_partition;
pub mod share_state;
pub mod transactions;

pub use effects::{Effects, Guard, InTransaction, LogRecord, Write, WriteId};
pub use machine::{DeletedTopic, Machine, Replay, Unavailable};
