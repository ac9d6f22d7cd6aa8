//! Decision logic for mirroring another Kafka cluster, the *source*. The crate has no I/O, clock or async
//! code: callers pass in the time and the source's responses. `milena-mirror-io` runs it in a broker.
//!
//! While the source serves clients, this cluster copies its records at the same offsets and proxies writes to
//! it. *Cutover* makes this cluster the serving one. After that, *write-back* can copy new records to the
//! source, so that a *failback* to the source is possible. Each attempt at a cutover or a failback is a
//! *round*. In names, `here` and `ours` refer to this cluster, and `there` and `theirs` to the source.
//!
//! # Main types
//!
//! - [`records::Cursor`] decides where a partition fetches next and which batches it stores.
//! - [`topics::Difference`] describes how a local topic differs from the source's.
//! - [`coordinators::Stage`] decides which cluster handles group and transaction requests.
//! - `transactions` gives a transaction the same outcome in both clusters.
//! - [`preflight::SourceLimits`] finds configs that would make this cluster reject what the source accepts.
//! - [`write_back::SourceLog`] plans the requests that write local records to the source.
//!
//! # Invariants
//!
//! - A record has the same offset in both clusters.
//! - A mirrored log grows only while it is a prefix of the source's. A log that has diverged stops and keeps
//!   its records.
//! - A topic is never deleted only because it is missing from the source's topic list (safety rule 12).
//! - A topic that was cut over stays local until the user asks to mirror it again (safety rule 15).

pub mod coordinators;
pub mod preflight;
pub mod records;
pub mod topics;
pub mod transactions;
pub mod write_back;
