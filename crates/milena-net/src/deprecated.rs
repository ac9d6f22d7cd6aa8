//! Deprecated aliases for renamed items.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use milena_crds::listeners::ServedListener;

use crate::{Addresses, Connection, ListenerState, LogLimiter, Peer, PendingConnections, QueuedResponse};

/// The former name of [`ListenerState`].
#[deprecated(note = "renamed to `ListenerState`")]
pub type Entrance = ListenerState;

/// The former name of [`LogLimiter`].
#[deprecated(note = "renamed to `LogLimiter`")]
pub type News = LogLimiter;

/// The former name of [`PendingConnections`].
#[deprecated(note = "renamed to `PendingConnections`")]
pub type Places = PendingConnections;

/// The former name of [`QueuedResponse`].
#[deprecated(note = "renamed to `QueuedResponse`")]
pub type WaitingAnswer<'a> = QueuedResponse<'a>;

impl Connection {
    /// The former name of [`Self::with_listener`].
    #[deprecated(note = "renamed to `with_listener`")]
    #[must_use]
    pub fn came_by(self, listener: &Arc<ServedListener>, addresses: &Addresses) -> Connection {
        self.with_listener(listener, addresses)
    }
}

impl ListenerState {
    /// The former name of [`Self::replacing`].
    #[deprecated(note = "renamed to `replacing`")]
    #[must_use]
    pub fn instead_of(self, before: &ListenerState) -> ListenerState {
        self.replacing(before)
    }
}

impl Peer {
    /// The former name of [`Self::for_listener`].
    #[deprecated(note = "renamed to `for_listener`")]
    pub fn by(listener: ServedListener, remote: SocketAddr, local: IpAddr) -> Peer {
        Peer::for_listener(listener, remote, local)
    }
}
