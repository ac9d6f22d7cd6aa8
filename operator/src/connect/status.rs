//! Builds the statuses of KafkaConnects and KafkaConnectors.

use std::net::SocketAddr;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use milena_crds::cluster::PodPart;
use milena_crds::connector::{ConnectorState, TaskStatus};
use milena_reasons::Reason;
use serde_json::Value;

use super::decide::{ConnectorStatus, InstanceStatus, state_name};
use super::diagnostics::explain_trace;
use super::objects::drop_nulls;
use super::references::redact;
use super::{NotReady, Workers};

/// Maximum number of tasks and of topics in a status.
pub(crate) const MAX_LISTED: usize = 200;
/// Maximum total size, in bytes, of the connector offsets that a KafkaConnector's status lists.
const MAX_OFFSET_BYTES: usize = 32_000;

const RESTART_ADVICE: &str = "Fix the cause, then restart the connector unless spec.autoRestart does";

/// The content of a status condition: `Ok` with the reason and message if the condition is true, and `Err` if
/// it is false.
pub(crate) type Verdict = Result<(Reason, String), NotReady>;

/// Builds a condition, keeping `lastTransitionTime` if the status value is unchanged.
pub(crate) fn condition(
    type_: &str,
    verdict: Verdict,
    before: &[Condition],
    generation: Option<i64>,
) -> Condition {
    let (status, reason, message) = match verdict {
        Ok((reason, message)) => ("True", reason, message),
        Err(NotReady { reason, message }) => ("False", reason, message),
    };
    let same = before.iter().find(|before| before.type_ == type_ && before.status == status);
    Condition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: reason.to_string(),
        message,
        observed_generation: generation,
        last_transition_time: same.map_or_else(|| Time(now()), |same| same.last_transition_time.clone()),
    }
}

/// Returns the current time in whole seconds, as the API server stores it.
pub(crate) fn now() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}

/// Computes the `Ready` condition of a connector whose config matches its spec.
pub(crate) fn readiness(seen: &ConnectorStatus, state: ConnectorState, workers: &Workers) -> Verdict {
    if seen.connector.state == "FAILED" {
        let error = error_of(&seen.connector, workers).unwrap_or_default();
        return Err(NotReady::new(
            Reason::ConnectorFailed,
            format!("the connector has failed: {error}. {RESTART_ADVICE}"),
        ));
    }
    let failed: Vec<&InstanceStatus> = seen.tasks.iter().filter(|task| task.state == "FAILED").collect();
    if let Some(first) = failed.first() {
        let (id, error) = (first.id, error_of(first, workers).unwrap_or_default());
        let others = if failed.len() > 1 {
            format!(", as have {} other tasks", failed.len() - 1)
        } else {
            String::new()
        };
        return Err(NotReady::new(
            Reason::TaskFailed,
            format!("task {id} has failed{others}: {error}. {RESTART_ADVICE}"),
        ));
    }
    if !seen.is(state) {
        let message = format!("the connector and its tasks are not all {} yet", state_name(state));
        return Err(NotReady::new(Reason::Starting, message));
    }
    match state {
        ConnectorState::Running if seen.tasks.is_empty() => Err(NotReady::new(
            Reason::NoTasks,
            "the connector is running but has no tasks: either they are still being created, or its config \
             selects nothing to copy",
        )),
        ConnectorState::Running => {
            Ok((Reason::Running, "the connector and its tasks are running".to_owned()))
        }
        ConnectorState::Paused => Ok((Reason::Paused, "the connector and its tasks are paused".to_owned())),
        ConnectorState::Stopped => Ok((Reason::Stopped, "the connector is stopped".to_owned())),
    }
}

pub(crate) fn task(part: &InstanceStatus, workers: &Workers) -> TaskStatus {
    let address = part.worker_id.parse::<SocketAddr>().ok();
    let pod = workers.ready.iter().find(|(_, one)| Some(**one) == address).map(|(pod, _)| pod);
    TaskStatus {
        id: part.id,
        state: part.state.clone(),
        worker: pod.unwrap_or(&part.worker_id).clone(),
        error: error_of(part, workers),
    }
}

fn error_of(part: &InstanceStatus, workers: &Workers) -> Option<String> {
    Some(explain_trace(&redact(part.trace.as_deref()?, workers.secrets.as_ref())))
}

/// Returns as many entries from `GET /connectors/NAME/offsets` as fit into a status, in a stable order.
pub(crate) fn offsets(response: &Value, workers: &Workers) -> Vec<PodPart> {
    let all = response.get("offsets").and_then(Value::as_array).into_iter().flatten();
    // A source connector may identify its partitions by a URL that contains a password.
    let mut texts: Vec<String> = all.map(|one| redact(&one.to_string(), workers.secrets.as_ref())).collect();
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
            // Remove null fields, which a merge patch cannot store. Otherwise the stored status would never
            // equal the desired status, and every reconcile would write it again.
            drop_nulls(&mut one);
            PodPart(one)
        })
        .collect()
}
