//! Condenses stack traces, REST errors and pod states into short messages. Does no I/O.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt as _;

/// Maximum number of characters in a condensed error message for a status.
const MAX_MESSAGE_CHARS: usize = 600;
const CAUSE: &str = "Caused by: ";

/// Returns the exception and its root cause, without stack frames or package names.
pub(crate) fn explain_trace(trace: &str) -> String {
    let is_frame = |line: &&str| line.starts_with('\t') || line.trim().is_empty();
    let mut lines = trace.lines().skip_while(is_frame).peekable();
    // An exception message can span several lines.
    let mut reported = Vec::new();
    while let Some(line) = lines.next_if(|line| !line.starts_with('\t') && !line.starts_with(CAUSE)) {
        reported.push(line.trim());
    }
    let first = without_package(&reported.join(" "));
    let cause = lines.filter_map(|line| line.strip_prefix(CAUSE)).last().map(without_package);
    match cause {
        Some(cause) if !first.contains(&cause) => {
            format!("{}; caused by {}", shorten(&first), shorten(&cause))
        }
        _ => shorten(&first),
    }
}

fn without_package(line: &str) -> String {
    let class = line.split_once(": ").map_or(line, |(class, _)| class);
    let package = class.rsplit_once('.').filter(|_| !class.contains(' ')).map(|(package, _)| package);
    let rest = package.and_then(|package| line.strip_prefix(package)?.strip_prefix('.'));
    rest.unwrap_or(line).trim().to_owned()
}

/// Condenses a worker's error message about a connector config.
pub(crate) fn explain_rejection(message: &str) -> String {
    if let Some((missing, _)) = message.split_once(", available connectors are") {
        let class = missing.rsplit(' ').next().unwrap_or_default();
        return format!(
            "the workers have no class {class}: see status.connectorPlugins of the KafkaConnect for the \
             installed classes, and add plugins with spec.plugins"
        );
    }
    let reported = message.split("You can also find the above list").next().unwrap_or_default();
    shorten(&reported.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn shorten(text: &str) -> String {
    let mut short: String = text.chars().take(MAX_MESSAGE_CHARS).collect();
    if short.len() < text.len() {
        short.push('…');
    }
    short
}

/// Returns why a worker is not running, or None if it is just starting.
pub(crate) fn explain_pod(pod: &Pod) -> Option<String> {
    let (name, status) = (pod.name_any(), pod.status.as_ref()?);
    let mut conditions = status.conditions.iter().flatten();
    if let Some(unplaced) = conditions.find(|one| one.type_ == "PodScheduled" && one.status == "False") {
        return Some(format!(
            "the pod {name} cannot be scheduled: {}",
            unplaced.message.as_deref().unwrap_or_default()
        ));
    }
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    containers.filter(|container| !container.ready).find_map(|container| {
        Some(format!("the container {} of the pod {name} {}", container.name, explain_container(container)?))
    })
}

fn explain_container(container: &ContainerStatus) -> Option<String> {
    let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
    let reason = waiting.and_then(|waiting| waiting.reason.as_deref());
    if let Some(reason) = reason.filter(|one| one.contains("Image") || one.ends_with("Error")) {
        let message = waiting.and_then(|waiting| waiting.message.as_deref()).unwrap_or_default();
        return Some(format!("cannot start, {reason}: {}", shorten(message)));
    }
    let states = container.state.iter().chain(&container.last_state);
    let ended = states.filter_map(|state| state.terminated.as_ref()).find(|ended| ended.exit_code != 0)?;
    if ended.reason.as_deref() == Some("OOMKilled") {
        return Some("ran out of memory: raise the limit in spec.resources".to_owned());
    }
    // SIGKILL leaves no trace in the log.
    if ended.exit_code == 137 {
        return Some("was killed and is restarting".to_owned());
    }
    // The termination message is the tail of the log.
    let log = ended.message.as_deref().unwrap_or_default();
    let is_relevant = |line: &&str| !line.starts_with('\t') && !line.trim().is_empty();
    let mut lines = log.lines().filter(is_relevant);
    let last = lines.clone().rfind(|line| line.contains("Exception")).or_else(|| lines.next_back());
    let last = last.map(|line| shorten(&without_package(line.trim_start_matches(CAUSE))));
    let last = last.unwrap_or_else(|| "see its log".to_owned());
    Some(format!("exited with code {}: {last}", ended.exit_code))
}
