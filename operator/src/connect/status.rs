//! What people see of a KafkaConnect and of a KafkaConnector.

use std::net::SocketAddr;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use milena_crds::cluster::PodPart;
use milena_crds::connector::{ConnectorState, TaskStatus};
use serde_json::Value;

use super::decide::{Part, Seen, state_name};
use super::diagnostics::explain_trace;
use super::objects::drop_nulls;
use super::references::hide;
use super::{Trouble, Workers};

pub const READY: &str = "Ready";
/// Most tasks and topics in a status, and most bytes of offsets.
pub const MAX_LISTED: usize = 200;
const MAX_OFFSET_BYTES: usize = 32_000;

/// Reason and message of what is as its spec says, or of what is not.
pub type Verdict = Result<(&'static str, String), Trouble>;

/// The time of the transition stays while the status does.
pub fn condition(type_: &str, verdict: Verdict, before: &[Condition], generation: Option<i64>) -> Condition {
    let (status, reason, message) = match verdict {
        Ok((reason, message)) => ("True", reason, message),
        Err(Trouble { reason, message }) => ("False", reason, message),
    };
    let same = before.iter().find(|before| before.type_ == type_ && before.status == status);
    Condition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: generation,
        last_transition_time: same.map_or_else(|| Time(now()), |same| same.last_transition_time.clone()),
    }
}

/// To the second, as the API server keeps times.
pub fn now() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}

/// How a connector fares whose settings are those of its spec.
pub fn judge(seen: &Seen, state: ConnectorState, workers: &Workers) -> Verdict {
    if seen.connector.state == "FAILED" {
        let error = error_of(&seen.connector, workers).unwrap_or_default();
        return Err(Trouble::new("ConnectorFailed", format!("the connector has failed: {error}")));
    }
    let failed: Vec<&Part> = seen.tasks.iter().filter(|task| task.state == "FAILED").collect();
    if let Some(first) = failed.first() {
        let (id, error) = (first.id, error_of(first, workers).unwrap_or_default());
        let others =
            if failed.len() > 1 { format!(", as {} others have", failed.len() - 1) } else { String::new() };
        return Err(Trouble::new("TaskFailed", format!("task {id} has failed{others}: {error}")));
    }
    if !seen.is(state) {
        let message = format!("the connector and its tasks are not all {} yet", state_name(state));
        return Err(Trouble::new("Starting", message));
    }
    match state {
        ConnectorState::Running if seen.tasks.is_empty() => Err(Trouble::new(
            "NoTasks",
            "the connector runs and has no tasks: they are being made, or its settings select nothing to copy",
        )),
        ConnectorState::Running => Ok(("Running", "the connector and its tasks run".to_owned())),
        ConnectorState::Paused => Ok(("Paused", "the connector and its tasks are paused".to_owned())),
        ConnectorState::Stopped => Ok(("Stopped", "the connector is stopped".to_owned())),
    }
}

pub fn task(part: &Part, workers: &Workers) -> TaskStatus {
    let address = part.worker_id.parse::<SocketAddr>().ok();
    let pod = workers.ready.iter().find(|(_, one)| Some(**one) == address).map(|(pod, _)| pod);
    TaskStatus {
        id: part.id,
        state: part.state.clone(),
        worker: pod.unwrap_or(&part.worker_id).clone(),
        error: error_of(part, workers),
    }
}

fn error_of(part: &Part, workers: &Workers) -> Option<String> {
    Some(explain_trace(&hide(part.trace.as_deref()?, workers.secrets.as_ref())))
}

/// As many of the answer to `GET /connectors/NAME/offsets` as a status takes, in an order that stays.
pub fn offsets(answer: &Value, workers: &Workers) -> Vec<PodPart> {
    let all = answer.get("offsets").and_then(Value::as_array).into_iter().flatten();
    // A source may name its partitions by a URL with the password in it.
    let mut texts: Vec<String> = all.map(|one| hide(&one.to_string(), workers.secrets.as_ref())).collect();
    let mut bytes = 0;
    let partition = |text: &String| {
        serde_json::from_str::<Value>(text).ok().and_then(|one| one.get("partition").map(Value::to_string))
    };
    texts.sort_by_cached_key(partition);
    texts.retain(|text| {
        bytes += text.len();
        bytes <= MAX_OFFSET_BYTES
    });
    texts
        .iter()
        .filter_map(|text| serde_json::from_str(text).ok())
        .filter(Value::is_object)
        .map(|mut one| {
            // The API server drops them from a merge patch, and the status would be written again at each look.
            drop_nulls(&mut one);
            PodPart(one)
        })
        .collect()
}
