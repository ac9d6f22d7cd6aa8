//! Fetch sessions (KIP-227), which let a request read only the partitions that changed.
//!
//! A [`Session`] is the list of partitions that a client fetches. A request without a session gets a
//! temporary one. The session queues the partitions that may have changed: those that the client names, those
//! whose [`milena_replicas::Mailbox`] was marked by an append, and those with more to read. An idle partition
//! therefore adds no cost to a request.

mod backlog;
mod cache;
mod convert;
mod entry;
mod nearby;
mod session;

pub use backlog::Backlog;
pub use cache::{CacheLimits, CachedSession, SessionCache, next_epoch};
pub use entry::{FetchParams, PartitionParams, TopicKey};
pub use nearby::Nearby;
pub use session::{PartitionResponse, Session};
