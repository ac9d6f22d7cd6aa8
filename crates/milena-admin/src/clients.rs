//! Lists client connections. Apache Kafka has no API for this, so it works only with Milena.

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::{Cluster, ConfigResource, Result};

/// The read-only broker config in which Milena lists a broker's client connections.
const CONNECTIONS_CONFIG: &str = "milena.connections";

/// A client connection to a broker.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct ConnectedClient {
    /// The broker id.
    pub broker: i32,
    /// The client's address and port.
    pub address: String,
    /// The `client.id`, or `None` before the first request.
    pub client: Option<String>,
    /// The client library and version, if the client reported them.
    pub software: Option<String>,
    /// The authenticated user, or `ANONYMOUS`.
    pub login: String,
    /// The name of the listener.
    pub listener: String,
    /// The time when the client connected, in milliseconds since the Unix epoch.
    pub since: i64,
}

impl Cluster {
    /// Returns the connections of all brokers, oldest first, or `None` if no broker reports them.
    ///
    /// # Errors
    /// Fails if a broker does not respond, or the user may not describe broker configs.
    pub async fn connected_clients(&self) -> Result<Option<Vec<ConnectedClient>>> {
        let brokers: Vec<i32> = self.brokers().await?.iter().map(|broker| broker.id).collect();
        let query = |id| self.json_lists(id, vec![ConfigResource::Broker(id)], CONNECTIONS_CONFIG);
        let mut lists: Vec<Vec<ConnectedClient>> = Vec::new();
        for response in join_all(brokers.into_iter().map(query)).await {
            lists.extend(response?.into_values());
        }
        let mut clients = lists.concat();
        clients.sort_by_key(|client| client.since);
        Ok((!lists.is_empty()).then_some(clients))
    }
}
