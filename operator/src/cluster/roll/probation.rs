//! Decides how long a restarted broker must stay ready before the next one restarts. A broker with too little
//! memory becomes ready, and fails only when its clients return. Does no I/O.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use milena_controller::roll::Pods;

use crate::brokers::CONTAINER;

/// Seconds for which every broker must stay ready.
const SHORT_SECONDS: i64 = 10;
/// Seconds for which a broker must stay ready if it is the first with other resource limits, or has crashed.
const LONG_SECONDS: i64 = 60;
/// Maximum multiple of [`LONG_SECONDS`] for a broker that keeps running out of memory.
const MAX_FACTOR: i32 = 10;

/// Returns what a rolling restart waits for, if an up-to-date broker has not been ready for long enough.
pub fn find(pods: &Pods, found: &[Pod], now: Timestamp) -> Option<String> {
    let select = |is_current: bool| -> Vec<&Pod> {
        let ids = pods.by_broker.iter().filter(|(_, pod)| pod.is_current == is_current);
        let names = ids.filter_map(|(id, _)| pods.wanted.get(id));
        names.filter_map(|name| found.iter().find(|pod| pod.metadata.name.as_ref() == Some(name))).collect()
    };
    let (updated, outdated) = (select(true), select(false));
    updated.iter().find_map(|pod| {
        let in_pool = |other: &&&Pod| other.metadata.generate_name == pod.metadata.generate_name;
        let tries_limits = updated.iter().filter(in_pool).count() == 1
            && outdated.iter().filter(in_pool).any(|old| limits(old) != limits(pod));
        check(pod, tries_limits, now)
    })
}

fn limits(pod: &Pod) -> Option<impl PartialEq> {
    pod.spec.as_ref()?.containers.iter().find(|it| it.name == CONTAINER)?.resources.as_ref()?.limits.as_ref()
}

fn check(pod: &Pod, tries_limits: bool, now: Timestamp) -> Option<String> {
    let status = pod.status.as_ref()?;
    let ready = status.conditions.iter().flatten().find(|it| it.type_ == "Ready" && it.status == "True")?;
    let broker = status.container_statuses.iter().flatten().find(|it| it.name == CONTAINER);
    // A quick restart may leave the `Ready` condition unchanged.
    let started = broker.and_then(|it| it.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    let since = ready.last_transition_time.iter().chain(started).map(|time| time.0).max()?;
    let exit = broker.and_then(|it| it.last_state.as_ref()?.terminated.as_ref()?.reason.as_deref());
    let (seconds, why) = match broker.map_or(0, |it| it.restart_count) {
        0 if tries_limits => (LONG_SECONDS, " with its new resource limits"),
        0 => (SHORT_SECONDS, ""),
        restarts if exit == Some("OOMKilled") => (
            LONG_SECONDS * i64::from(restarts.min(MAX_FACTOR)),
            ", because it ran out of memory (OOMKilled); raise its memory limit",
        ),
        _ => (LONG_SECONDS, ", because it has crashed"),
    };
    (now.duration_since(since) < SignedDuration::from_secs(seconds))
        .then(|| format!("waiting for {} to stay ready for {seconds} s{why}", pod.name_any()))
}

#[cfg(test)]
mod tests {
    use milena_controller::roll::{self, Stage};
    use serde_json::json;

    use super::*;

    /// Returns the seconds until the next restart, if `updated` of 3 brokers have the memory limit `limit`.
    fn seconds(updated: i32, limit: &str, restarts: i32, exit: &str) -> Option<i64> {
        let (mut pods, mut found) = (Pods::default(), Vec::new());
        for id in 0..3 {
            let (name, is_current) = (format!("demo-{id}"), id < updated);
            let limits = json!({ "memory": if is_current { limit } else { "1Gi" } });
            let pod = json!({
                "metadata": { "name": name },
                "spec": { "containers": [{ "name": CONTAINER, "resources": { "limits": limits } }] },
                "status": {
                    "conditions": [{ "type": "Ready", "status": "True", "lastTransitionTime": "1970-01-01T00:00:00Z" }],
                    "containerStatuses": [
                        { "name": CONTAINER, "restartCount": restarts, "lastState": { "terminated": { "reason": exit } } },
                    ],
                },
            });
            found.push(serde_json::from_value(pod).unwrap());
            pods.wanted.insert(id, name);
            pods.by_broker.insert(id, roll::Pod { is_current, stage: Stage::Ready });
        }
        (0..1000).find(|second| find(&pods, &found, Timestamp::from_second(*second).unwrap()).is_none())
    }

    #[test]
    fn probation_grows_with_the_risk_and_ends() {
        assert_eq!(seconds(0, "2Gi", 5, "OOMKilled"), Some(0), "crashes of outdated pods delay no fix");
        assert_eq!(seconds(1, "1Gi", 0, ""), Some(10));
        assert_eq!(seconds(1, "64Mi", 0, ""), Some(60));
        assert_eq!(seconds(2, "64Mi", 0, ""), Some(10));
        assert_eq!(seconds(2, "1Gi", 3, "Error"), Some(60));
        assert_eq!(seconds(1, "64Mi", 3, "OOMKilled"), Some(180));
        assert_eq!(seconds(1, "64Mi", 99, "OOMKilled"), Some(600));
    }
}
