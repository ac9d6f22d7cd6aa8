//! The log on disk: segments, indexes, producer state, recovery. No tokio, no kube, no wire schemas.
//!
//! A [`LogDir`] is the data directory of one broker. Each partition in it has a [`Log`], which one caller at a time
//! appends to, and any number of [`LogReader`]s, which never wait. Files are Kafka's own, by format and name.
//!
//! What an append has acknowledged is with the operating system: it survives the process. What is below the
//! recovery point ([`Log::flush`]) survives the machine.

mod checkpoint;
mod cleaner;
pub mod clock;
mod config;
mod dir;
mod epochs;
mod error;
mod flusher;
mod fs;
mod garbage;
pub mod ids;
mod index;
mod log;
mod metadata;
mod num;
pub mod producer;
mod reader;
mod segment;
#[cfg(test)]
mod simulation;
mod transactions;
mod writeback;

pub use cleaner::{CleanStats, CleanTask, Cleanable, Cleaned, CleanerLimits, Compaction, Pace, Throttle};
pub use config::{LogConfig, TierConfig};
pub use dir::{
    Bounds, Generation, LastLife, LogDir, LogDirs, Owner, PartitionDir, PutBack, Space, TopicPartition,
    Whereabouts, node_id,
};
pub use epochs::{EpochEnd, EpochEntry};
pub use error::StorageError;
pub use garbage::Garbage;
pub use log::{ActiveSegment, AppendInfo, FlushTask, Log, LogStart, OpenMode, RecoveryReport, SealedSegment};
pub use producer::{Check, Origin, ProducerError, ProducerState};
pub use reader::{FileSlice, LogReader, ReadSlice, RemoteSegment, TimestampOffset};
pub use segment::SegmentSource;
pub use transactions::AbortedTransaction;
