//! A connection's other end as requests see it.

use std::{
    any::Any,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use milena_net::Peer;

use super::{
    quotas::Spending,
    rights::{Authorizer, KnownRights, Rights},
};

/// The sender of a connection's requests, with its rights and what it has used of its quotas.
#[derive(Debug)]
pub struct Requester {
    /// Its address and identity.
    pub peer: Arc<Peer>,
    /// What it may use, and has used.
    pub spending: Spending,
    /// What has to end with its connection: share sessions.
    pub held: OnceLock<Box<dyn Any + Send + Sync>>,
    /// Whether the connection has produced or fetched records.
    pub carries_records: AtomicBool,
    rights: KnownRights,
}

impl Requester {
    /// One that has asked for nothing yet.
    pub fn new(peer: Arc<Peer>) -> Arc<Requester> {
        Arc::new(Requester {
            peer,
            spending: Spending::default(),
            held: OnceLock::new(),
            carries_records: AtomicBool::new(false),
            rights: KnownRights::default(),
        })
    }

    /// What it may do now.
    pub fn rights(&self, authorizer: &Authorizer) -> Rights {
        authorizer.of(&self.peer, &self.rights)
    }
}
