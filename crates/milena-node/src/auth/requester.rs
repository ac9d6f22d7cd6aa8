//! The per-connection client state that request handlers see.

use std::{
    any::Any,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use milena_net::{Connection, Peer};

use super::{
    authorization::{Authorizer, CachedPermissions, Permissions},
    quotas::QuotaUsage,
};
use crate::transport_state::ProducerSession;

/// The client of a connection, with its cached permissions and quota usage.
#[derive(Debug)]
pub struct Requester {
    /// The client's address and identity.
    pub peer: Arc<Peer>,
    /// The client's quota state.
    pub spending: QuotaUsage,
    /// State that request handlers attach to the connection, so that it is dropped when the connection
    /// closes. It holds the connection's share sessions and its previous full fetch.
    pub held: OnceLock<Box<dyn Any + Send + Sync>>,
    /// Whether the client has sent a Produce or Fetch request on this connection. If so, its requests do not
    /// wait for a metadata refresh, which would delay its records.
    pub carries_records: AtomicBool,
    /// Created when this broker first forwards a batch of the connection to a leader.
    pub producer_session: OnceLock<Box<ProducerSession>>,
    /// Created when this broker first relays an `acks=0` batch that the connection sent to a former leader.
    pub relay_session: OnceLock<Box<ProducerSession>>,
    /// The [number](Connection::number) of the connection, if it is to a listener for Kafka clients.
    pub connection_number: Option<u64>,
    /// Set by a handler to close such a connection instead of sending the response.
    pub must_close: AtomicBool,
    permissions: CachedPermissions,
}

impl Requester {
    /// Creates the state for a new connection.
    pub fn new(peer: Arc<Peer>) -> Arc<Requester> {
        Requester::numbered(peer, None)
    }

    /// Creates the state for a new connection to a listener for Kafka clients.
    pub fn for_client(connection: &Connection) -> Arc<Requester> {
        Requester::numbered(connection.peer().clone(), Some(connection.number()))
    }

    fn numbered(peer: Arc<Peer>, connection_number: Option<u64>) -> Arc<Requester> {
        Arc::new(Requester {
            peer,
            connection_number,
            must_close: AtomicBool::new(false),
            spending: QuotaUsage::default(),
            held: OnceLock::new(),
            producer_session: OnceLock::new(),
            relay_session: OnceLock::new(),
            carries_records: AtomicBool::new(false),
            permissions: CachedPermissions::default(),
        })
    }

    /// Returns the client's current permissions.
    pub fn rights(&self, authorizer: &Authorizer) -> Permissions {
        authorizer.of(&self.peer, &self.permissions)
    }
}
