//! Gives the web console the state that the Kafka protocol does not expose.

use std::{net::Ipv4Addr, sync::Arc};

use futures::{StreamExt as _, future::BoxFuture, stream};
use milena_archive::catalog::{list_restore_points, read_summary, show_time};
use milena_auth::{
    Principal,
    acl::{AclOperation, principal_of_user},
    jwt::Jwt,
};
use milena_console::{Credentials, Operations};
use milena_crds::{KafkaConnector, listeners::AuthenticationType};
use milena_node::node::Node;
use milena_reasons::condition_type::READY;
use serde_json::{Value, json};

use crate::local_client::choose;

/// Maximum number of restore points that are read from the bucket concurrently.
const CONCURRENT_READS: usize = 8;

pub(crate) struct BrokerOperations(pub Arc<Node>);

impl Operations for BrokerOperations {
    fn has_connectors(&self) -> bool {
        self.0.control.connectors().is_some()
    }

    fn has_bucket(&self) -> bool {
        self.0.has_bucket()
    }

    fn permissions(&self, principal: &str, groups: &[&str]) -> Result<Value, String> {
        super::permissions::explain(
            &self.0.view().image.users,
            self.0.config().allow_everyone,
            principal,
            groups,
        )
    }

    fn super_users(&self) -> Vec<String> {
        super::permissions::super_users(&self.0.view().image.users).map(principal_of_user).collect()
    }

    fn connectors(&self) -> BoxFuture<'_, Result<Vec<Value>, String>> {
        Box::pin(async {
            let Some(connectors) = self.0.control.connectors() else { return Ok(Vec::new()) };
            Ok(connectors
                .list()
                .await
                .map_err(|error| error.message)?
                .into_iter()
                .map(describe_connector)
                .collect())
        })
    }

    fn restart_connector<'a>(
        &'a self,
        name: &'a str,
        user: Option<Credentials>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let connectors = self.0.control.connectors().ok_or("connectors require Kubernetes")?;
            connectors.restart(name).await.map_err(|error| error.message)?;
            let principal =
                user.and_then(|user| self.principal_of(&user)).unwrap_or_else(Principal::anonymous);
            self.0.trail.changed(
                &principal,
                (Ipv4Addr::LOCALHOST, 0).into(),
                AclOperation::AlterConfigs,
                format_args!("connector/{name}"),
                Some("restart"),
            );
            Ok(())
        })
    }

    fn restore_points(&self, skip: usize, count: usize) -> BoxFuture<'_, Result<Value, String>> {
        Box::pin(async move {
            let Some(bucket) = self.0.bucket.get() else {
                return Ok(json!({ "found": 0, "points": [] }));
            };
            let times = list_restore_points(bucket)
                .await
                .map_err(|error| format!("{}: {error}", bucket.location()))?;
            let found = times.len();
            let read = |time: i64| async move {
                match read_summary(bucket, time).await {
                    Ok(summary) => json!(summary),
                    Err(error) => json!({ "moment": show_time(time), "error": error.to_string() }),
                }
            };
            let points: Vec<Value> = stream::iter(times.into_iter().rev().skip(skip).take(count))
                .map(read)
                .buffered(CONCURRENT_READS)
                .collect()
                .await;
            Ok(json!({ "url": bucket.location().to_string(), "found": found, "points": points }))
        })
    }
}

impl BrokerOperations {
    /// Returns the principal for the audit log. The console has already authenticated with these credentials.
    fn principal_of(&self, credentials: &Credentials) -> Option<Principal> {
        let served = self.0.control.listeners(self.0.id).borrow().served.clone()?;
        let authentication = choose(&served.listeners, Some(credentials)).ok()?.authentication.as_ref()?;
        let claim = authentication
            .user_name_claim
            .as_deref()
            .filter(|_| authentication.kind == AuthenticationType::OAuth);
        match credentials {
            Credentials::Password { username, .. } => Some(Principal::user(username.as_str())),
            Credentials::Token(token) => {
                Jwt::parse(token).ok()?.text_claim(claim.unwrap_or("sub")).map(Principal::user)
            }
        }
    }
}

/// Omits the connector's config and offsets, which can contain passwords and data.
fn describe_connector(KafkaConnector { metadata, spec, status }: KafkaConnector) -> Value {
    let status = status.unwrap_or_default();
    json!({
        "name": metadata.name,
        "connect": spec.connect,
        "class": spec.class,
        "state": status.state,
        "ready": status.conditions.iter().find(|condition| condition.type_ == READY),
        "tasks": status.tasks,
        "lag": status.lag,
        "restarts": status.restarts,
    })
}
