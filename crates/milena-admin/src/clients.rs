//! The clients that are connected. Milena lists them; Apache Kafka has no way to.

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::{Cluster, Resource, Result};

/// The setting of a broker that lists them.
const CONNECTIONS_SETTING: &str = "milena.connections";

/// A connection of a client to a broker.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct ConnectedClient {
    /// The broker.
    pub broker: i32,
    /// The client's address and port.
    pub address: String,
    /// Its `client.id`; none before its first request.
    pub client: Option<String>,
    /// Its library and version, where it has told them.
    pub software: Option<String>,
    /// The user that it has logged in as, or `ANONYMOUS`.
    pub login: String,
    /// The listener by which it came.
    pub listener: String,
    /// When it came, in milliseconds since 1970.
    pub since: i64,
}

impl Cluster {
    /// The connections of all brokers, the oldest first; none where no broker lists them.
    ///
    /// # Errors
    /// A broker does not answer, or the user may not read brokers' settings.
    pub async fn connected_clients(&self) -> Result<Option<Vec<ConnectedClient>>> {
        let brokers: Vec<i32> = self.brokers().await?.iter().map(|broker| broker.id).collect();
        let ask = |id| self.json_lists(id, vec![Resource::Broker(id)], CONNECTIONS_SETTING);
        let mut lists: Vec<Vec<ConnectedClient>> = Vec::new();
        for answer in join_all(brokers.into_iter().map(ask)).await {
            lists.extend(answer?.into_values());
        }
        let mut clients = lists.concat();
        clients.sort_by_key(|client| client.since);
        Ok((!lists.is_empty()).then_some(clients))
    }
}
