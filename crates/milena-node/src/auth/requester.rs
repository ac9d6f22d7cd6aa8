//! The per-connection client state that request handlers see.

use std::{
    any::Any,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use milena_net::Peer;

use super::{
    quotas::Spending,
    rights::{Authorizer, KnownRights, Rights},
};

/// The client of a connection, with its cached permissions and quota usage.
#[derive(Debug)]
pub struct Requester {
    /// The client's address and identity.
    pub peer: Arc<Peer>,
    /// The client's quota state.
    pub spending: Spending,
    /// State that is dropped when the connection closes: share sessions.
    pub held: OnceLock<Box<dyn Any + Send + Sync>>,
    /// Whether the connection has produced or fetched records.
    pub carries_records: AtomicBool,
    rights: KnownRights,
}

impl Requester {
    /// Creates the state for a new connection.
    pub fn new(peer: Arc<Peer>) -> Arc<Requester> {
        Arc::new(Requester {
            peer,
            spending: Spending::default(),
            held: OnceLock::new(),
            carries_records: AtomicBool::new(false),
            rights: KnownRights::default(),
        })
    }

    /// Returns the client's current permissions.
    pub fn rights(&self, authorizer: &Authorizer) -> Rights {
        authorizer.of(&self.peer, &self.rights)
    }
}
