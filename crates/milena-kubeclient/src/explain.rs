//! Turns API errors and pod statuses into messages for users.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};

/// Returns the cause of an error. kube's own text includes the `Debug` form of the API server's response.
pub fn explain_error(error: &kube::Error) -> String {
    match error {
        kube::Error::Service(cause) => cause.to_string(),
        kube::Error::Api(status) => format!("{} (HTTP {})", status.message.trim(), status.code),
        other => other.to_string(),
    }
}

/// Returns why a broker's pod is not ready, or `None` if it is ready or its status gives no cause.
pub fn explain_unready_pod(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let condition = |type_: &str, value: &str| {
        status
            .conditions
            .iter()
            .flatten()
            .find(|condition| condition.type_ == type_ && condition.status == value)
    };
    if condition("Ready", "True").is_some() {
        return None;
    }
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    condition("PodScheduled", "False")
        .and_then(|unscheduled| unscheduled.message.clone())
        .or_else(|| status.message.clone())
        .or_else(|| containers.filter(|it| !it.ready).find_map(|container| explain_container(pod, container)))
        .or_else(|| explain_sidecars(status))
}

/// Names the unready sidecars of a pod whose broker is ready.
fn explain_sidecars(status: &PodStatus) -> Option<String> {
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let unready: Vec<&str> = containers.filter(|it| !it.ready).map(|it| it.name.as_str()).collect();
    (!unready.is_empty() && !unready.contains(&"broker"))
        .then(|| format!("the broker is ready, but its sidecar {} is not", unready.join(", ")))
}

fn explain_container(pod: &Pod, container: &ContainerStatus) -> Option<String> {
    let (state, name) = (container.state.as_ref()?, &container.name);
    let waiting = state.waiting.as_ref().and_then(|it| it.reason.as_deref().zip(it.message.as_deref()));
    if let Some((reason, message)) = waiting.filter(|(reason, _)| *reason != "CrashLoopBackOff") {
        return Some(format!("{reason}: {message}"));
    }
    let exit = state.terminated.as_ref().or_else(|| container.last_state.as_ref()?.terminated.as_ref())?;
    let prefix = waiting.map(|(reason, _)| format!("{reason}: ")).unwrap_or_default();
    if exit.reason.as_deref() == Some("OOMKilled") {
        let field =
            if name == "broker" { " in the KafkaCluster's spec.resources, or in its pool's" } else { "" };
        return Some(format!(
            "{prefix}container {name} ran out of memory (OOMKilled); raise its memory limit{field}"
        ));
    }
    let (namespace, pod) = (pod.metadata.namespace.as_ref()?, pod.metadata.name.as_ref()?);
    // While a container is not running, `kubectl logs` shows its last run.
    let logs = format!("kubectl -n {namespace} logs {pod} -c {name}");
    state
        .running
        .is_none()
        .then(|| format!("{prefix}container {name} exited with code {}; see `{logs}`", exit.exit_code))
}
