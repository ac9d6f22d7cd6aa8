//! ZooKeeper's client protocol, for tools that look for Kafka there: sessions, watches and nodes.
//!
//! [`Server`] is a state machine. It gets frames and the time, and hands out frames to send. Nodes of the Kafka cluster
//! are made from a picture of it ([`Cluster`]) when they are asked for; what clients write to them are wishes ([`Wish`])
//! that the caller has fulfilled. Nodes of clients are kept in memory.

mod acl;
mod cluster;
mod error;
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
mod wishes;
mod words;

#[cfg(test)]
mod tests;

pub use cluster::{Assignment, Broker, Client, Cluster, Config, Endpoint, Partition, PartitionState, Wish};
pub use error::Code;
pub use jute::Malformed;
pub use request::PING;
pub use server::{Asked, Now, Output, Server};
pub use tree::Limits;
pub use watches::ConnectionId;

/// Longest frame that clients may send, in bytes: ZooKeeper's default of `jute.maxbuffer`.
pub const MAX_FRAME: usize = 0xf_ffff;
