//! What is to be done next for a connector, and how it fares. Pure.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use milena_crds::KafkaConnector;
use milena_crds::connector::{
    ALTER_OFFSETS, AutoRestart, ConnectorState, RESET_OFFSETS, RESTART, RESTART_TASK,
};
use milena_crds::topic::requests::{Remembers as _, plain};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Trouble;
use super::references::{self, Found, Settings, Values};

/// Setting of a connector that has an object, see [`made_for`]. Connectors without it are never deleted.
pub const MADE_FOR: &str = "milena.object";
/// Setting of a connector that changes with its Secrets, so that it restarts with them.
const SECRETS_VERSION: &str = "milena.secrets.version";
/// The pause after the first restart, which doubles with each further one up to the longest.
const FIRST_PAUSE_SECONDS: i64 = 10;
const LONGEST_PAUSE_SECONDS: i64 = 600;
/// Restarts are forgotten once it has run so much longer than the next pause would be.
const STEADY: SignedDuration = SignedDuration::from_mins(2);

/// The answer to `GET /connectors/NAME/status`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Seen {
    pub connector: Part,
    pub tasks: Vec<Part>,
    #[serde(rename = "type")]
    pub kind: Option<String>,
}

/// The connector itself, or one task.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Part {
    pub id: i32,
    pub state: String,
    pub worker_id: String,
    pub trace: Option<String>,
}

impl Seen {
    pub fn has_failed(&self) -> bool {
        self.tasks.iter().chain([&self.connector]).any(|part| part.state == "FAILED")
    }

    /// Whether the connector and all its tasks are in that state.
    pub fn is(&self, state: ConnectorState) -> bool {
        self.tasks.iter().chain([&self.connector]).all(|part| part.state == state_name(state))
    }
}

/// What Kafka Connect calls a state.
pub fn state_name(state: ConnectorState) -> &'static str {
    match state {
        ConnectorState::Running => "RUNNING",
        ConnectorState::Paused => "PAUSED",
        ConnectorState::Stopped => "STOPPED",
    }
}

/// With the connector's name, so that a copy made through the REST interface does not count as having had an object.
pub fn made_for(namespace: &str, connect: &str, connector: &str) -> String {
    format!("{namespace}/{connect}/{connector}")
}

/// The settings in the spec, with the references that they have.
pub fn given_settings(connector: &KafkaConnector) -> Settings {
    connector.spec.config.iter().map(|(name, value)| (name.clone(), value.text())).collect()
}

/// The settings as workers are to have them, and the values of Secrets that they need for these.
///
/// # Errors
/// A reference has the wrong form, or its Secret is not there.
pub fn settings<'a>(
    connector: &KafkaConnector,
    secrets: Option<&'a Values>,
) -> Result<(Settings, Vec<&'a Found>), Trouble> {
    let (spec, namespace) = (&connector.spec, connector.namespace().unwrap_or_default());
    let mut all = given_settings(connector);
    let found = match secrets {
        Some(values) => references::look_up(&references::rewrite(&mut all, &namespace)?, values)?,
        None => Vec::new(),
    };
    let own = [
        ("name", Some(connector.name_any())),
        ("connector.class", Some(spec.class.clone())),
        ("connector.plugin.version", spec.version.clone()),
        ("tasks.max", spec.tasks_max.map(|most| most.to_string())),
        (MADE_FOR, Some(made_for(&namespace, &spec.connect, &connector.name_any()))),
        (SECRETS_VERSION, (!found.is_empty()).then(|| references::version(&found))),
    ];
    all.extend(own.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    Ok((all, found))
}

/// What an annotation asks for once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub annotation: &'static str,
    pub text: String,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    ResetOffsets,
    /// With the body of the request.
    AlterOffsets(Value),
    Restart,
    RestartTask(u32),
}

impl Request {
    /// Kafka Connect changes the offsets of stopped connectors alone.
    pub fn needs_stop(&self) -> bool {
        matches!(self.action, Action::ResetOffsets | Action::AlterOffsets(_))
    }
}

/// The first request that is open, and why each annotation is passed over that is.
pub fn request(connector: &KafkaConnector) -> (Option<Request>, Vec<String>) {
    let open = connector.clone().with_open_requests();
    let (mut first, mut passed_over) = (None, Vec::new());
    for annotation in [RESET_OFFSETS, ALTER_OFFSETS, RESTART, RESTART_TASK] {
        let Some(text) = connector.annotations().get(annotation) else { continue };
        let action = match annotation {
            _ if !open.annotations().contains_key(annotation) => {
                Err("was carried out before: to ask again, give it another text, or add #2 to it")
            }
            RESET_OFFSETS | RESTART if plain(text).eq_ignore_ascii_case("false") => continue,
            RESET_OFFSETS => Ok(Action::ResetOffsets),
            RESTART => Ok(Action::Restart),
            RESTART_TASK => {
                plain(text).parse().map(Action::RestartTask).or(Err("takes the number of a task"))
            }
            _ => offsets_in(text)
                .map(Action::AlterOffsets)
                .ok_or("takes JSON as in status.offsets: [{\"partition\": {…}, \"offset\": {…}}]"),
        };
        match action {
            Ok(action) => _ = first.get_or_insert(Request { annotation, text: text.clone(), action }),
            Err(why) => passed_over.push(format!("{annotation} {why}")),
        }
    }
    (first, passed_over)
}

/// From a list, one entry of it, or the REST interface's own `{"offsets": […]}`; `#2` may follow.
fn offsets_in(text: &str) -> Option<Value> {
    let given = serde_json::Deserializer::from_str(text).into_iter::<Value>().next()?.ok()?;
    let list = match given.get("offsets").unwrap_or(&given) {
        Value::Array(list) => list.clone(),
        one => vec![one.clone()],
    };
    // An entry without an offset would reset its partition.
    let is_whole = |one: &Value| one.get("partition").is_some() && one.get("offset").is_some();
    (!list.is_empty() && list.iter().all(is_whole)).then(|| json!({ "offsets": list }))
}

/// The restarts since a connector last ran well.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restarts {
    pub count: i32,
    pub last: Option<Timestamp>,
}

impl Restarts {
    /// When what has failed is restarted; none where it is to stay so.
    pub fn next(self, policy: Option<&AutoRestart>) -> Option<Timestamp> {
        let is_over = |policy: &AutoRestart| {
            !policy.enabled || policy.max_restarts.is_some_and(|most| self.count >= most)
        };
        if policy.is_some_and(is_over) {
            return None;
        }
        self.last.map_or(Some(Timestamp::UNIX_EPOCH), |last| last.checked_add(self.pause()).ok())
    }

    /// Whether a connector that runs now has done so for long enough that its next failure counts as the first.
    pub fn are_over(self, now: Timestamp) -> bool {
        self.last.is_none_or(|last| now.duration_since(last) >= self.pause() + STEADY)
    }

    fn pause(self) -> SignedDuration {
        let doublings = self.count.saturating_sub(1).clamp(0, 16);
        SignedDuration::from_secs((FIRST_PAUSE_SECONDS << doublings).min(LONGEST_PAUSE_SECONDS))
    }
}

/// All that the next step depends on.
pub struct Scene<'a> {
    /// What the spec says.
    pub state: ConnectorState,
    pub request: Option<&'a Request>,
    /// The settings that workers have; none where they do not know the connector.
    pub running: Option<&'a Settings>,
    /// Those that they are to have; none while these cannot be had, or were refused a moment ago.
    pub wanted: Option<&'a Settings>,
    /// None until a worker has begun with the connector.
    pub seen: Option<&'a Seen>,
    /// The state that was asked for a moment ago, and is not asked for again yet.
    pub asked: Option<ConnectorState>,
    pub is_restart_due: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// In that state from the start, so that no record moves before it is to.
    Create(ConnectorState),
    Configure,
    SetState(ConnectorState),
    CarryOut(Request),
    RestartFailed,
}

/// A connector is halted before its settings or offsets change, and goes on only once they have.
pub fn next_step(scene: &Scene<'_>) -> Option<Step> {
    let needs_stop = scene.request.is_some_and(Request::needs_stop);
    let state = if needs_stop { ConnectorState::Stopped } else { scene.state };
    let Some(running) = scene.running else { return scene.wanted.map(|_| Step::Create(state)) };
    let shown = scene.seen.map(|seen| seen.connector.state.as_str());
    let may_ask = scene.asked != Some(state) && shown.is_some_and(|shown| shown != state_name(state));
    if state != ConnectorState::Running && may_ask {
        return Some(Step::SetState(state));
    }
    if scene.wanted.is_some_and(|wanted| wanted != running) {
        return Some(Step::Configure);
    }
    let (seen, is_configured) = (scene.seen?, scene.wanted.is_some());
    if let Some(request) = scene.request {
        let may_begin = !needs_stop || is_configured && seen.is(ConnectorState::Stopped);
        return may_begin.then(|| Step::CarryOut(request.clone()));
    }
    if may_ask && is_configured && matches!(shown, Some("PAUSED" | "STOPPED")) {
        return Some(Step::SetState(state));
    }
    (state == ConnectorState::Running && scene.is_restart_due && seen.has_failed())
        .then_some(Step::RestartFailed)
}
