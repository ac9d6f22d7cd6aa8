//! Integration tests for logs and data directories. They share one binary, because each extra binary is slow
//! to link and tests within a binary run in parallel.
#![allow(
    missing_docs,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::string_slice,
    clippy::unreachable,
    clippy::unwrap_used
)]

mod bit_flips;
#[cfg(target_os = "linux")]
mod cold_end;
mod compaction;
mod compaction_retention;
mod compaction_txn;
mod concurrent_reads;
mod cut_files;
mod damage;
mod dump_log;
mod group_commit;
mod housekeeping;
mod index_files;
mod kafka_compacted;
mod leader_epochs;
mod log;
mod lower_retention;
mod model;
mod moves;
mod mutations;
mod newer_format;
mod old_formats;
mod recent_batches;
mod remote;
mod repair;
mod skipped_history;
mod transactions;
#[cfg(target_os = "linux")]
mod volumes;
mod wrong_timestamps;
