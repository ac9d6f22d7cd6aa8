//! Connections from their first byte to their last: [`ports`] accepts clients, [`login`] lets them in, [`client`] hands their
//! requests to the APIs in order. Brokers and the operator come by the [`internal_port`], clients of the registry by
//! that for [`schemas`].

mod client;
mod internal_port;
mod login;
mod pipeline;
mod ports;
mod schemas;

use std::io;

use tokio::sync::watch;

pub use internal_port::serve_internal_port;
pub use ports::serve_clients;
pub use schemas::serve_schemas;

/// Ends when the broker is to stop.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    // A sender that is gone has stopped, too.
    let _ = stop.wait_for(|stop| *stop).await;
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
