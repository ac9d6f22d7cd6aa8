//! Sockets: accepts connections, encrypts them and cuts them into frames. Nothing outside knows how a connection
//! sends and receives.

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
