//! Which registry belongs to a cluster.

use serde::Deserialize;
use serde_json::Value;

use super::Registry;
use crate::{
    Cluster, Endpoint, Error, Resource, Result, Topics,
    config::{RegistrySettings, RegistryUrl},
};

/// The setting by which a broker of Milena tells of its registry.
const SCHEMAS_SETTING: &str = "milena.schemas";

/// What a broker says of the registry that it serves to this client.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServedRegistry {
    port: u16,
    /// Whether anybody has written to it.
    is_used: bool,
    /// Whether the client runs on the broker's machine.
    is_local: bool,
}

impl Cluster {
    /// The registry that the settings name, else the cluster's own; none where there is neither.
    ///
    /// # Errors
    /// The settings make no sense, or the cluster has a registry that cannot be reached.
    pub async fn registry(&self) -> Result<Option<Registry>> {
        self.find_registry(true).await
    }

    /// Whether the broker that is asked serves a registry to this client.
    pub async fn serves_registry(&self) -> bool {
        matches!(self.served_registry().await, Ok(Some(_)))
    }

    /// Without `even_if_unused` none where the cluster's own is empty: clients that use no schemas need not reach its port.
    pub(super) async fn find_registry(&self, even_if_unused: bool) -> Result<Option<Registry>> {
        let mut known = self.registry_slot().lock().await;
        // Another broker may serve it by now.
        if known.as_ref().is_none_or(Registry::is_lost) {
            *known = match Registry::named_by(self.config())? {
                Some(named) => Some(named),
                None => match self.served_registry().await? {
                    Some(served) if served.is_used || even_if_unused => {
                        Some(self.reach_registry(&served).await?)
                    }
                    _ => None,
                },
            };
        }
        Ok(known.clone())
    }

    async fn served_registry(&self) -> Result<Option<ServedRegistry>> {
        match self.json_lists(None, vec![Resource::Brokers], SCHEMAS_SETTING).await {
            Ok(lists) => Ok(lists.into_values().flatten().next()),
            // Milena tells every client.
            Err(Error::Refused { .. } | Error::Unsupported { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The registry at the host of the broker, with the client's login and TLS.
    async fn reach_registry(&self, served: &ServedRegistry) -> Result<Registry> {
        let cluster_id = self.metadata(&Topics::None).await?.cluster_id.map(|id| id.to_string());
        let entrance =
            self.entrance_endpoint().ok_or_else(|| Error::Missing("broker that answers".to_owned()))?;
        let config = self.config();
        let registry_at = |host: &str, settings: RegistrySettings| {
            let endpoint = Endpoint { broker: entrance.broker, host: host.to_owned(), port: served.port };
            let urls = vec![RegistryUrl { endpoint, path: String::new(), has_tls: config.tls.is_some() }];
            Registry::new(
                RegistrySettings { urls, ..settings },
                config.dial.clone(),
                self.encryption(),
                config,
            )
        };
        let anonymous = || RegistrySettings { urls: Vec::new(), login: None, headers: Vec::new() };
        let mut host = entrance.host.as_str();
        if let Err(error) = check_cluster(&registry_at(host, anonymous()), cluster_id.as_deref()).await {
            // On a laptop the registry listens on the loopback address, whatever the broker does.
            host = "127.0.0.1";
            if !served.is_local
                || check_cluster(&registry_at(host, anonymous()), cluster_id.as_deref()).await.is_err()
            {
                return Err(error);
            }
        }
        let mut settings = RegistrySettings::from_properties(&config.properties)?;
        settings.login = settings.login.or_else(|| config.sasl.clone());
        Ok(registry_at(host, settings))
    }
}

/// Behind a port-forward or a container's ports that port may be another program's, which is to get no password.
async fn check_cluster(registry: &Registry, cluster_id: Option<&str>) -> Result<()> {
    let told: Value = match registry.get("/v1/metadata/id").await {
        Err(Error::Registry { status: ..500, .. } | Error::Malformed { .. }) => Value::Null,
        told => told?,
    };
    match told.pointer("/scope/clusters/kafka-cluster").and_then(Value::as_str) {
        Some(id) if Some(id) == cluster_id => Ok(()),
        _ => {
            let reason = "what answers there does not belong to this cluster".to_owned();
            Err(Error::Unreachable { address: registry.name(), reason })
        }
    }
}
