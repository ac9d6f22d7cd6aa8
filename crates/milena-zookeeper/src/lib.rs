//! A ZooKeeper protocol server for legacy tools that discover or manage Kafka through ZooKeeper. It supports
//! sessions, watches and znodes.
//!
//! [`Server`] is a state machine without I/O or a clock. It receives frames and the current time, and
//! produces [`Output`] for the caller to send. There are two kinds of nodes:
//!
//! - Kafka's nodes, such as `/brokers/topics`, are never stored. They are generated on demand from a metadata
//!   snapshot ([`Cluster`]). A write to them becomes a [`ClusterChange`] that the caller applies.
//! - Nodes that clients create elsewhere are kept in memory only, within [`Limits`].

mod acl;
mod cluster;
mod error;
mod four_letter_words;
mod jute;
mod path;
mod reply;
mod request;
mod server;
mod sessions;
mod stat;
mod tree;
mod view;
mod watches;
mod writes;

#[cfg(test)]
mod tests;

pub use cluster::{
    Assignment, Broker, Client, Cluster, ClusterChange, Config, Endpoint, Partition, PartitionState,
};
pub use error::Code;
pub use jute::Malformed;
pub use request::PING;
pub use server::{Now, Output, PendingRequest, Server};
pub use tree::Limits;
pub use watches::ConnectionId;

/// Maximum size of a client frame in bytes: ZooKeeper's default for `jute.maxbuffer`.
pub const MAX_FRAME: usize = 0xf_ffff;
