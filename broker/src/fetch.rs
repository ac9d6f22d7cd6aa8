//! Fetches: what is asked for, remembered over requests in a session (KIP-227), and found by looking only at the
//! partitions that changed.
//!
//! A [`Session`] is the list of partitions that a client fetches. A request without a session has one for itself.
//! Each partition of it that may have news is in its queue: partitions get there when the client names them,
//! when their [`milena_replicas::Mailbox`] is marked by an append, and stay there while there is more to read.
//! So an idle partition costs a request nothing.

mod cache;
mod convert;
mod entry;
mod nearby;
mod session;

pub use cache::{CacheLimits, Kept, SessionCache, next_epoch};
pub use entry::{Asking, TopicKey, Wanted};
pub use nearby::Nearby;
pub use session::{Answered, Session};
