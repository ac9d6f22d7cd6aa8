//! Lists and restarts KafkaConnectors for the web console.

use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use kube::{
    Api, Client, ResourceExt as _,
    api::{ListParams, Patch, PatchParams},
    core::{ApiResource, DynamicObject},
};
use milena_control::{Connectors, Refusal};
use milena_crds::{KafkaConnect, KafkaConnector, connector::RESTART};
use serde_json::json;
use uuid::Uuid;

use super::{
    BrokerIdentity, MANAGER,
    api_error::Failure,
    topics::{Retry, with_retries},
};

pub(crate) struct ConnectorClient {
    connects: Api<DynamicObject>,
    connectors: Api<KafkaConnector>,
    /// The values of a KafkaConnect's `spec.cluster` that refer to this cluster.
    cluster_names: [String; 2],
}

impl ConnectorClient {
    pub(crate) fn new(client: Client, identity: &BrokerIdentity) -> ConnectorClient {
        let BrokerIdentity { namespace, cluster, .. } = identity;
        ConnectorClient {
            connects: Api::namespaced_with(
                client.clone(),
                namespace,
                &ApiResource::erase::<KafkaConnect>(&()),
            ),
            connectors: Api::namespaced(client, namespace),
            cluster_names: [cluster.clone(), format!("{namespace}/{cluster}")],
        }
    }
}

impl Connectors for ConnectorClient {
    fn list(&self) -> BoxFuture<'_, Result<Vec<KafkaConnector>, Refusal>> {
        Box::pin(async move {
            let all = ListParams::default();
            let mut connects = match with_retries(Retry::Always, || self.connects.list(&all)).await {
                // The operator grants the permission only when the cluster gets its first KafkaConnect.
                Err(Failure::Refused(status)) if matches!(status.code, 403 | 404) => return Ok(Vec::new()),
                connects => connects?.items,
            };
            connects.retain(|connect| {
                connect
                    .data
                    .pointer("/spec/cluster")
                    .is_some_and(|cluster| self.cluster_names.iter().any(|name| cluster == name))
            });
            let mut connectors = with_retries(Retry::Always, || self.connectors.list(&all)).await?.items;
            connectors.retain(|connector| {
                connects.iter().any(|connect| connect.name_any() == connector.spec.connect)
            });
            Ok(connectors)
        })
    }

    fn restart<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async move {
            let connector = self.list().await?.into_iter().find(|connector| connector.name_any() == name);
            let connector = connector.ok_or_else(|| {
                Refusal::new(ResponseError::ResourceNotFound, format!("there is no connector {name}"))
            })?;
            // The operator ignores a value that it has already processed.
            let annotations = json!({ RESTART: format!("true#{}", Uuid::new_v4()) });
            let patch =
                Patch::Merge(json!({ "metadata": { "uid": connector.uid(), "annotations": annotations } }));
            let parameters =
                PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
            with_retries(Retry::Always, || self.connectors.patch(name, &parameters, &patch)).await?;
            Ok(())
        })
    }
}
