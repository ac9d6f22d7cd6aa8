//! Broker networking: accepts connections, encrypts them, and splits their byte streams into request frames.
//!
//! - [`Listener`] accepts TCP connections, and [`Entrance`] applies a listener's TLS config to them.
//! - [`Connection`] is the only type that reads from or writes to a socket, so other crates need not know
//!   whether a connection is encrypted.
//! - [`FrameReader`] reads requests from a connection.
//! - [`Limits`] holds the connection limits and memory budgets that all connections share.
//!
//! An idle connection holds no buffer, and a large request reserves its memory in the budget before it is
//! read.

mod admission;
mod connected;
mod connection;
mod entrance;
mod fair_share;
mod frames;
mod handshakes;
mod limits;
mod listener;
mod news;
mod places;
mod referrals;
mod send;
mod socket;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod tls;

pub use admission::{ConnectionLimits, Connections, Slot};
pub use connected::ConnectedClients;
pub use connection::{Connection, Peer};
pub use entrance::{Addresses, Entrance, host_for};
pub use fair_share::FairShare;
pub use frames::{Frame, FrameLimits, FrameReader};
pub use limits::{Limits, WaitingAnswer};
pub use listener::{Listener, with_both_families};
pub use news::News;
pub use places::Places;
pub use referrals::Referrals;
