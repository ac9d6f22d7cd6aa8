//! Sockets: accepts connections, cuts them into frames, answers the frames in order. Nothing outside knows how a connection
//! sends and receives.

mod admission;
mod client;
mod connected;
mod connection;
mod entrance;
mod fair_share;
mod frames;
mod handshakes;
mod limits;
mod listener;
mod login;
mod news;
mod pipeline;
mod places;
mod ports;
mod send;
mod socket;
mod tls;
mod write;

use tokio::sync::watch;

pub use admission::{ConnectionLimits, Connections, Slot};
pub use connected::ConnectedClients;
pub use connection::{Connection, Peer};
#[cfg(test)]
pub use connection::{encrypted_pair, pair};
pub use entrance::{Entrance, host_for};
pub use fair_share::FairShare;
pub use limits::Limits;
pub use listener::Listener;
pub use places::Places;
pub use ports::serve;
pub use write::write_frame;

/// Ends when the broker is to stop.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    // A sender that is gone has stopped, too.
    let _ = stop.wait_for(|stop| *stop).await;
}
