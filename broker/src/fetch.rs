//! Fetch sessions (KIP-227), which let a request read only the partitions that changed.
//!
//! A [`Session`] is the list of partitions that a client fetches. It queues the partitions that may have
//! changed: those whose parameters the client updates, those whose [`milena_replicas::Mailbox`] was marked by an
//! append, and those with more to read. An idle partition therefore adds no cost to an incremental fetch.
//!
//! Clients such as librdkafka send only full fetches. Their connection keeps a session ([`PreviousFetch`]), so
//! an idle partition costs little more than decoding and encoding it.

mod backlog;
mod cache;
mod convert;
mod entry;
mod nearby;
mod previous;
mod session;

pub(crate) use backlog::Backlog;
pub(crate) use cache::next_epoch;
pub(crate) use cache::{CacheLimits, CachedSession, SessionCache};
pub(crate) use entry::SentOffsets;
pub(crate) use entry::{EmptyBatches, FetchParams, PartitionParams, TopicKey};
pub(crate) use nearby::Nearby;
pub(crate) use previous::PreviousFetch;
pub(crate) use session::{PartitionResponse, Session};
