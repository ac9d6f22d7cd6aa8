//! Consumer groups as state machines. No I/O, no clock, no async.
//!
//! One [`Coordinator`] holds every group of one partition of `__consumer_offsets`. Requests come in with the
//! time and a token that stands for the client that waits for the answer; [`Effects`] come out: answers to give, and
//! records to append to the partition. An answer that depends on a record is held back until
//! [`Coordinator::written`] says that the record is committed. Tokens are moved, never copied, so that no
//! request can be answered twice; [`Coordinator::unload`] answers those that still wait.
//!
//! | room | subject |
//! |---|---|
//! | `classic` | the protocol of JoinGroup and SyncGroup: one group, its members, its rebalances |
//! | `consumer` | the protocol of ConsumerGroupHeartbeat: the coordinator assigns, members follow |
//! | `share` | share groups: members, and which partitions have a state in `__share_group_state` |
//! | `streams` | groups of the Streams protocol: the coordinator assigns tasks |
//! | `offsets` | committed offsets of a group and when they expire |
//! | `log` | the records of `__consumer_offsets`, in Kafka's own formats |
//! | `coordinator` | all groups of a partition: timers, writes under way, loading, clean-up, copies of a mirror's groups |
//!
//! Time is given in milliseconds since the Unix epoch and must not go back: the runner of a coordinator adds
//! elapsed monotonic time to the wall clock that it read once.

pub mod classic;
mod config;
pub mod consumer;
mod coordinator;
mod effects;
mod error;
pub mod log;
mod memory;
pub mod offsets;
mod partition;
pub mod share;
pub mod streams;

pub use config::{Config, Timeouts};
pub use coordinator::{Coordinator, CopiedMember, GroupListing, Migration, OffsetChange, Replay, Told};
pub use effects::{Effects, Event, Response};
pub use error::Error;
pub use partition::partition_for;
