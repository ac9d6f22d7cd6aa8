//! Kafka's coordinators as pure state machines, without I/O, clocks or async.
//!
//! Each coordinator implements [`Machine`] and owns one partition of an internal topic:
//!
//! - [`groups`] uses `__consumer_offsets`
//! - [`transactions`] uses `__transaction_state`
//! - [`share_state`] uses `__share_group_state`
//!
//! [`share_partition`] is the delivery state that a partition leader keeps for a share group.
//!
//! The broker passes in requests and the current time, and carries out the returned [`Effects`]. A new
//! coordinator is built by feeding its partition's records to a [`Replay`].
//!
//! # Invariants
//!
//! - Every request carries a reply token, the handle of the waiting client. It is returned exactly once, with
//!   the response.
//! - A response that depends on a record is withheld until that record is committed.
//! - Writes must be appended in id order. If one fails, the broker drops the coordinator and reloads it from
//!   the log.

mod effects;
pub mod groups;
mod machine;
mod recovered_logs;
pub mod share_partition;
pub mod share_state;
pub mod transactions;

pub use effects::{Effects, Guard, InTransaction, LogRecord, Write, WriteId};
pub use machine::{DeletedTopic, Machine, Replay, Unavailable};
pub use recovered_logs::RecoveredLogs;
