//! Kafka Connect REST API calls for one connector.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use hyper::Method;
use milena_crds::KafkaConnectorStatus;
use milena_crds::connector::ConnectorState;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::Workers;
use super::decide::{Action, ConnectorStatus, Step, state_name};
use super::diagnostics::explain_rejection;
use super::references::{SecretValue, Settings, placeholder, redact};
use super::rest::{self, Failure};
use super::status::{self, MAX_LISTED};

/// A client for one connector on one worker.
pub(crate) struct Worker<'a> {
    pub workers: &'a Workers,
    pub address: SocketAddr,
    /// The connector's name. A Kubernetes object name needs no escaping in a URL path.
    pub name: String,
}

impl Worker<'_> {
    /// Reads a subresource of the connector. Returns None if the worker does not know the connector.
    async fn read<T: DeserializeOwned>(&self, part: &str) -> Result<Option<T>, Failure> {
        match rest::get(self.address, &format!("/connectors/{}/{part}", self.name)).await {
            Err(Failure::Missing(_)) => Ok(None),
            other => other.map(Some),
        }
    }

    pub(crate) async fn observe(&self) -> Result<(Option<Settings>, Option<ConnectorStatus>), Failure> {
        // A connector that was created through the REST API may have null config values.
        let running: Option<BTreeMap<String, Option<String>>> = self.read("config").await?;
        let Some(running) = running else { return Ok((None, None)) };
        let running = running.into_iter().map(|(name, value)| (name, value.unwrap_or_default())).collect();
        Ok((Some(running), self.read("status").await?))
    }

    /// Fills in the KafkaConnector's `status` from the worker's report (`seen`). Fetches the topics and
    /// offsets only if the connector has no change in progress (`is_idle`), and keeps their previous values
    /// if that fails.
    pub(crate) async fn describe(
        &self,
        seen: &ConnectorStatus,
        running: Option<&Settings>,
        is_idle: bool,
        status: &mut KafkaConnectorStatus,
    ) {
        let running_tasks = seen.tasks.iter().filter(|task| task.state == "RUNNING").count();
        status.running_tasks = i32::try_from(running_tasks).unwrap_or(i32::MAX);
        status.tasks =
            seen.tasks.iter().take(MAX_LISTED).map(|task| status::task(task, self.workers)).collect();
        (status.kind, status.state) = (seen.kind.clone(), Some(seen.connector.state.clone()));
        if seen.kind.as_deref() == Some("sink") {
            let group = running.and_then(|settings| settings.get("consumer.override.group.id")).cloned();
            status.lag =
                self.workers.lags.get(&group.unwrap_or_else(|| format!("connect-{}", self.name))).copied();
        }
        if !is_idle {
            return;
        }
        let (topics, offsets) = tokio::join!(self.read::<Value>("topics"), self.read::<Value>("offsets"));
        if let Ok(Some(response)) = topics {
            let names = response.get(&self.name).and_then(|one| one.get("topics")?.as_array());
            status.topics =
                names.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect();
            status.topics.sort();
            status.topics.truncate(MAX_LISTED);
        }
        if let Ok(Some(response)) = offsets {
            status.offsets = status::offsets(&response, self.workers);
        }
    }

    pub(crate) async fn take(&self, step: &Step, wanted: Option<&Settings>) -> Result<(), Failure> {
        let of_connector = |part: &str| format!("/connectors/{}/{part}", self.name);
        let (method, path, body) = match step {
            Step::Create(ConnectorState::Running) | Step::Configure => {
                (Method::PUT, of_connector("config"), Some(json!(wanted)))
            }
            Step::Create(state) => {
                let body =
                    json!({ "name": self.name, "config": wanted, "initial_state": state_name(*state) });
                (Method::POST, "/connectors".to_owned(), Some(body))
            }
            Step::SetState(ConnectorState::Running) => (Method::PUT, of_connector("resume"), None),
            Step::SetState(ConnectorState::Paused) => (Method::PUT, of_connector("pause"), None),
            Step::SetState(ConnectorState::Stopped) => (Method::PUT, of_connector("stop"), None),
            Step::RestartFailed => {
                (Method::POST, of_connector("restart?includeTasks=true&onlyFailed=true"), None)
            }
            Step::Execute(request) => match &request.action {
                Action::ResetOffsets => (Method::DELETE, of_connector("offsets"), None),
                Action::AlterOffsets(body) => (Method::PATCH, of_connector("offsets"), Some(body.clone())),
                Action::Restart => (Method::POST, of_connector("restart?includeTasks=true"), None),
                Action::RestartTask(id) => (Method::POST, of_connector(&format!("tasks/{id}/restart")), None),
            },
        };
        tracing::info!(connector = self.name, worker = %self.address, %method, path, "sending a request to a Connect worker");
        rest::send(self.address, method, &path, body.as_ref()).await.map(drop)
    }

    pub(crate) fn explain(&self, failure: &Failure) -> String {
        explain_rejection(&redact(failure.message(), self.workers.secrets.as_ref()))
    }
}

/// Returns whether these Secret values are already mounted in a Connect worker, or None if the worker cannot
/// validate configs of the connector class. A worker that lacks a value would pass the unresolved placeholder
/// to the connector.
///
/// Each value is mounted together with a marker file that contains `0`. This function asks the worker to
/// validate a `tasks.max` that consists of one placeholder per marker file, followed by `1`. If the worker
/// has all the files, that resolves to a valid number such as `001`.
pub(crate) async fn has_secrets(worker: SocketAddr, class: &str, found: &[&SecretValue]) -> Option<bool> {
    const SETTING: &str = "tasks.max";
    let markers: String = found.iter().map(|found| placeholder(&found.marker())).collect();
    // Send only the connector class and `tasks.max`. With the full config, validation would make the worker
    // connect to the connector's external system, such as a database.
    let body = json!({ "connector.class": class, SETTING: format!("{markers}1") });
    let simple_name = class.rsplit(|one: char| !one.is_ascii_alphanumeric()).next()?;
    let path = format!("/connector-plugins/{simple_name}/config/validate");
    let response = rest::send(worker, Method::PUT, &path, Some(&body)).await.ok()?;
    let response: Value = serde_json::from_slice(&response).ok()?;
    let mut checked = response.get("configs")?.as_array()?.iter().filter_map(|one| one.get("value"));
    let checked = checked.find(|one| one.get("name").is_some_and(|name| name == SETTING))?;
    Some(checked.get("errors")?.as_array()?.is_empty())
}
