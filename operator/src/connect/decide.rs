//! Decides the next step for a connector. Does no I/O.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use milena_crds::KafkaConnector;
use milena_crds::connector::{
    ALTER_OFFSETS, AutoRestart, ConnectorState, RESET_OFFSETS, RESTART, RESTART_TASK,
};
use milena_crds::topic::requests::{HasCompletedRequests as _, plain};
use serde::Deserialize;
use serde_json::{Value, json};

use super::NotReady;
use super::references::{self, SecretValue, Settings, Values};

/// Config key that marks a connector as managed by a KafkaConnector; see [`owner_value`]. Connectors without it
/// are never deleted.
pub(crate) const OWNER_KEY: &str = "milena.object";
/// Connector config key whose value changes whenever a Secret that the connector uses changes. The config
/// change makes Kafka Connect restart the connector.
const SECRETS_VERSION: &str = "milena.secrets.version";
/// Back-off after the first restart. It doubles with each restart, up to the maximum.
const MIN_BACKOFF_SECONDS: i64 = 10;
const MAX_BACKOFF_SECONDS: i64 = 600;
/// How long a connector must stay healthy, in addition to its current restart back-off, before its count of
/// automatic restarts is reset.
const STABLE_PERIOD: SignedDuration = SignedDuration::from_mins(2);

/// The response to `GET /connectors/NAME/status`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ConnectorStatus {
    pub connector: InstanceStatus,
    pub tasks: Vec<InstanceStatus>,
    #[serde(rename = "type")]
    pub kind: Option<String>,
}

/// The status of the connector or of one task.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct InstanceStatus {
    pub id: i32,
    pub state: String,
    pub worker_id: String,
    pub trace: Option<String>,
}

impl ConnectorStatus {
    pub(crate) fn has_failed(&self) -> bool {
        self.tasks.iter().chain([&self.connector]).any(|part| part.state == "FAILED")
    }

    /// Returns whether the connector and all its tasks are in this state.
    pub(crate) fn is(&self, state: ConnectorState) -> bool {
        self.tasks.iter().chain([&self.connector]).all(|part| part.state == state_name(state))
    }
}

/// Returns Kafka Connect's name for a state.
pub(crate) fn state_name(state: ConnectorState) -> &'static str {
    match state {
        ConnectorState::Running => "RUNNING",
        ConnectorState::Paused => "PAUSED",
        ConnectorState::Stopped => "STOPPED",
    }
}

/// Returns the value of [`OWNER_KEY`]. It includes the connector's name, so that a copy created through the
/// REST API does not count as managed.
pub(crate) fn owner_value(namespace: &str, connect: &str, connector: &str) -> String {
    format!("{namespace}/{connect}/{connector}")
}

/// Returns the config in the spec, with Secret references unresolved.
pub(crate) fn spec_config(connector: &KafkaConnector) -> Settings {
    connector.spec.config.iter().map(|(name, value)| (name.clone(), value.text())).collect()
}

/// Returns the config to submit to the workers, and the Secret values that it needs.
///
/// # Errors
/// Fails if a reference is malformed or its Secret is missing.
pub(crate) fn settings<'a>(
    connector: &KafkaConnector,
    secrets: Option<&'a Values>,
) -> Result<(Settings, Vec<&'a SecretValue>), NotReady> {
    let (spec, namespace) = (&connector.spec, connector.namespace().unwrap_or_default());
    let mut all = spec_config(connector);
    let found = match secrets {
        Some(values) => references::look_up(&references::rewrite(&mut all, &namespace)?, values)?,
        None => Vec::new(),
    };
    let own = [
        ("name", Some(connector.name_any())),
        ("connector.class", Some(spec.class.clone())),
        ("connector.plugin.version", spec.version.clone()),
        ("tasks.max", spec.tasks_max.map(|most| most.to_string())),
        (OWNER_KEY, Some(owner_value(&namespace, &spec.connect, &connector.name_any()))),
        (SECRETS_VERSION, (!found.is_empty()).then(|| references::version(&found))),
    ];
    all.extend(own.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    Ok((all, found))
}

/// A one-time request made through an annotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub annotation: &'static str,
    pub text: String,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    ResetOffsets,
    /// Changes the connector's offsets. Holds the REST request body.
    AlterOffsets(Value),
    Restart,
    RestartTask(u32),
}

impl Request {
    /// Returns whether the connector must be stopped first. Kafka Connect only changes the offsets of stopped
    /// connectors.
    pub(crate) fn needs_stop(&self) -> bool {
        matches!(self.action, Action::ResetOffsets | Action::AlterOffsets(_))
    }
}

/// Reads the one-time requests in a KafkaConnector's annotations, such as a restart or an offset reset.
/// Returns the first request that is still pending, and a message for each annotation that is ignored.
pub(crate) fn request(connector: &KafkaConnector) -> (Option<Request>, Vec<String>) {
    let open = connector.clone().with_open_requests();
    let (mut first, mut ignored) = (None, Vec::new());
    for annotation in [RESET_OFFSETS, ALTER_OFFSETS, RESTART, RESTART_TASK] {
        let Some(text) = connector.annotations().get(annotation) else { continue };
        let action = match annotation {
            _ if !open.annotations().contains_key(annotation) => {
                Err("was already processed: to repeat it, change its value or append #2")
            }
            RESET_OFFSETS | RESTART if plain(text).eq_ignore_ascii_case("false") => continue,
            RESET_OFFSETS => Ok(Action::ResetOffsets),
            RESTART => Ok(Action::Restart),
            RESTART_TASK => plain(text).parse().map(Action::RestartTask).or(Err("must be a task id")),
            _ => parse_offsets(text).map(Action::AlterOffsets).ok_or(
                "must be JSON in the format of status.offsets: [{\"partition\": {…}, \"offset\": {…}}]",
            ),
        };
        match action {
            Ok(action) => _ = first.get_or_insert(Request { annotation, text: text.clone(), action }),
            Err(why) => ignored.push(format!("{annotation} {why}")),
        }
    }
    (first, ignored)
}

/// Parses connector offsets from JSON: a list of entries, a single entry, or the REST API's `{"offsets":
/// […]}`. Ignores text after the JSON, such as the `#2` that users append to repeat a request.
fn parse_offsets(text: &str) -> Option<Value> {
    let given = serde_json::Deserializer::from_str(text).into_iter::<Value>().next()?.ok()?;
    let list = match given.get("offsets").unwrap_or(&given) {
        Value::Array(list) => list.clone(),
        one => vec![one.clone()],
    };
    // Each entry must have both `partition` and `offset`. If `offset` were missing, Kafka Connect would reset
    // that partition's offset.
    let is_whole = |one: &Value| one.get("partition").is_some() && one.get("offset").is_some();
    (!list.is_empty() && list.iter().all(is_whole)).then(|| json!({ "offsets": list }))
}

/// The automatic restarts since a connector was last healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Restarts {
    pub count: i32,
    pub last: Option<Timestamp>,
}

impl Restarts {
    /// Returns when to restart a failed connector or task, or None if it must not be restarted.
    pub(crate) fn next(self, policy: Option<&AutoRestart>) -> Option<Timestamp> {
        let is_over = |policy: &AutoRestart| {
            !policy.enabled || policy.max_restarts.is_some_and(|most| self.count >= most)
        };
        if policy.is_some_and(is_over) {
            return None;
        }
        self.last.map_or(Some(Timestamp::UNIX_EPOCH), |last| last.checked_add(self.backoff()).ok())
    }

    /// Returns whether a running connector has been healthy long enough to reset the restart count.
    pub(crate) fn can_reset(self, now: Timestamp) -> bool {
        self.last.is_none_or(|last| now.duration_since(last) >= self.backoff() + STABLE_PERIOD)
    }

    fn backoff(self) -> SignedDuration {
        let doublings = self.count.saturating_sub(1).clamp(0, 16);
        SignedDuration::from_secs((MIN_BACKOFF_SECONDS << doublings).min(MAX_BACKOFF_SECONDS))
    }
}

/// The inputs for choosing the next step.
pub(crate) struct StepInputs<'a> {
    /// The desired state.
    pub state: ConnectorState,
    pub request: Option<&'a Request>,
    /// The connector's current config on the Connect workers. None if the connector does not exist there.
    pub running: Option<&'a Settings>,
    /// The connector's desired config. None if it cannot be submitted now, because its Secret references
    /// cannot be resolved or the Connect workers rejected it recently.
    pub wanted: Option<&'a Settings>,
    /// The connector's status. None until a worker has started the connector.
    pub seen: Option<&'a ConnectorStatus>,
    /// The state, such as paused or running, that the operator recently asked the Connect workers to put the
    /// connector in. The same request must not be repeated yet.
    pub requested: Option<ConnectorState>,
    pub is_restart_due: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Create the connector directly in this state, so that a paused or stopped connector never processes
    /// records.
    Create(ConnectorState),
    Configure,
    SetState(ConnectorState),
    Execute(Request),
    RestartFailed,
}

/// Returns the next step. A requested pause or stop happens before config or offset changes, and a resume
/// happens after them.
pub(crate) fn next_step(inputs: &StepInputs<'_>) -> Option<Step> {
    let needs_stop = inputs.request.is_some_and(Request::needs_stop);
    let state = if needs_stop { ConnectorState::Stopped } else { inputs.state };
    let Some(running) = inputs.running else { return inputs.wanted.map(|_| Step::Create(state)) };
    let reported = inputs.seen.map(|seen| seen.connector.state.as_str());
    let may_request =
        inputs.requested != Some(state) && reported.is_some_and(|reported| reported != state_name(state));
    if state != ConnectorState::Running && may_request {
        return Some(Step::SetState(state));
    }
    if inputs.wanted.is_some_and(|wanted| wanted != running) {
        return Some(Step::Configure);
    }
    let (seen, is_configured) = (inputs.seen?, inputs.wanted.is_some());
    if let Some(request) = inputs.request {
        let may_begin = !needs_stop || is_configured && seen.is(ConnectorState::Stopped);
        return may_begin.then(|| Step::Execute(request.clone()));
    }
    if may_request && is_configured && matches!(reported, Some("PAUSED" | "STOPPED")) {
        return Some(Step::SetState(state));
    }
    (state == ConnectorState::Running && inputs.is_restart_due && seen.has_failed())
        .then_some(Step::RestartFailed)
}
