//! Collects the Kubernetes part of a support bundle. It never requests Secrets or ConfigMaps.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Event, ObjectReference, Pod};
use kube::{
    Api, Client, ResourceExt as _,
    api::{ListParams, LogParams},
    core::Request,
};
use serde_json::Value;

use super::{Metadata, access, cause, operator::OPERATOR_LABEL, select};
use crate::{
    CommandError, CommandResult,
    args::Connect,
    bundle::{Bundle, fetch_metrics},
};

const CUSTOM_RESOURCES: [&str; 8] = [
    "kafkaclusters",
    "kafkaconnectors",
    "kafkaconnects",
    "kafkamirrors",
    "kafkapartitions",
    "kafkaschemas",
    "kafkatopics",
    "kafkausers",
];
/// The API path and the plural of each kind that has the cluster's label.
const LABELED_RESOURCES: [(&str, &str); 5] = [
    ("api/v1", "persistentvolumeclaims"),
    ("api/v1", "services"),
    ("apis/apps/v1", "statefulsets"),
    ("apis/coordination.k8s.io/v1", "leases"),
    ("apis/policy/v1", "poddisruptionbudgets"),
];

/// Adds the resources, logs and metrics of the selected KafkaCluster and of the operator.
pub(crate) async fn collect(flags: &Connect, log_lines: u32, bundle: &mut Bundle) -> CommandResult {
    let (client, cluster) = match async { select(&access(flags)?, flags).await }.await {
        Ok(selected) => selected,
        Err(error) => {
            bundle.report("kubernetes", error);
            return Ok(());
        }
    };
    let Metadata { name, namespace } = &cluster.metadata;
    bundle.add_json("kubernetes/version", async { client.apiserver_version().await.map_err(failed) }).await?;
    let (all, labeled) =
        (ListParams::default(), ListParams::default().labels(&format!("milena.dev/cluster={name}")));
    let custom = CUSTOM_RESOURCES.map(|plural| ("apis/milena.dev/v1alpha1", plural, &all));
    let mut collected = Collected::default();
    for (api, plural, selector) in
        custom.into_iter().chain(LABELED_RESOURCES.map(|(api, plural)| (api, plural, &labeled)))
    {
        let request = Request::new(format!("/{api}/namespaces/{namespace}/{plural}"))
            .list(selector)
            .map_err(CommandError::new)?;
        bundle
            .add_json(&format!("kubernetes/{plural}"), async {
                client
                    .request::<Value>(request)
                    .await
                    .inspect(|list| collected.add_list(list))
                    .map_err(failed)
            })
            .await?;
    }
    // Connect's workers are left out, because connectors log their configs and records.
    let brokers = format!("milena.dev/cluster={name},app.kubernetes.io/component=broker");
    for (container, pods, labels) in [
        ("broker", Api::<Pod>::namespaced(client.clone(), namespace), brokers.as_str()),
        ("operator", Api::all(client.clone()), OPERATOR_LABEL),
    ] {
        match pods.list(&ListParams::default().labels(labels)).await {
            Ok(pods) => {
                for pod in pods {
                    if pod.metadata.namespace.as_ref() == Some(namespace) {
                        collected.0.insert(("Pod".to_owned(), pod.name_any()));
                    }
                    collect_pod(&client, &pod, container, log_lines, bundle).await?;
                }
            }
            Err(error) => bundle.report(&format!("{container} pods"), failed(error)),
        }
    }
    let events = async {
        let mut events =
            Api::<Event>::namespaced(client.clone(), namespace).list(&all).await.map_err(failed)?;
        events.items.retain(|event| collected.includes(&event.involved_object));
        Ok::<_, CommandError>(events)
    };
    Ok(bundle.add_json("kubernetes/events", events).await?)
}

/// The kinds and names of the objects in the bundle. Events have no labels, so these select them.
#[derive(Default)]
struct Collected(BTreeSet<(String, String)>);

impl Collected {
    fn add_list(&mut self, list: &Value) {
        let kind = list.get("kind").and_then(Value::as_str).unwrap_or_default().trim_end_matches("List");
        let items = list.get("items").and_then(Value::as_array).into_iter().flatten();
        let names = items.filter_map(|item| item.pointer("/metadata/name")?.as_str());
        self.0.extend(names.map(|name| (kind.to_owned(), name.to_owned())));
    }

    /// Also accepts deleted custom resources and deleted broker pods.
    fn includes(&self, object: &ObjectReference) -> bool {
        let [api, kind, name] =
            [&object.api_version, &object.kind, &object.name].map(|text| text.as_deref().unwrap_or_default());
        let has = |kind: &str, name: &str| self.0.contains(&(kind.to_owned(), name.to_owned()));
        let is_replica =
            |(set, ordinal): (&str, &str)| has("StatefulSet", set) && ordinal.parse::<u32>().is_ok();
        match api.split_once('/') {
            Some(("milena.dev", _)) => true,
            None | Some(("apps" | "coordination.k8s.io" | "policy", _)) => {
                has(kind, name) || kind == "Pod" && name.rsplit_once('-').is_some_and(is_replica)
            }
            // Other projects have kinds of the same name, such as Strimzi's KafkaTopic.
            Some(_) => false,
        }
    }
}

async fn collect_pod(
    client: &Client,
    pod: &Pod,
    container: &str,
    log_lines: u32,
    bundle: &mut Bundle,
) -> CommandResult {
    let (api, name) =
        (Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default()), pod.name_any());
    bundle.add_json(&format!("pods/{name}"), async { Ok::<_, CommandError>(pod) }).await?;
    let mut statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let has_restarted = statuses.any(|status| status.name == container && status.restart_count > 0);
    for (suffix, previous) in [("", false)].into_iter().chain(has_restarted.then_some((".previous", true))) {
        let options = LogParams {
            container: Some(container.to_owned()),
            previous,
            tail_lines: Some(log_lines.into()),
            ..LogParams::default()
        };
        bundle
            .add(&format!("logs/{name}{suffix}.log"), async {
                api.logs(&name, &options).await.map(String::into_bytes).map_err(failed)
            })
            .await?;
    }
    let metrics = async {
        let no_port = || CommandError::new("the pod has no HTTP port");
        let containers =
            pod.spec.iter().flat_map(|spec| &spec.containers).filter(|one| one.name == container);
        let port = containers
            .flat_map(|one| one.ports.iter().flatten())
            .find(|port| port.name.as_deref() == Some("http"));
        let port = port.and_then(|port| u16::try_from(port.container_port).ok()).ok_or_else(no_port)?;
        let mut forwarder = api.portforward(&name, &[port]).await.map_err(failed)?;
        fetch_metrics(forwarder.take_stream(port).ok_or_else(no_port)?).await
    };
    Ok(bundle.add(&format!("metrics/{name}.txt"), metrics).await?)
}

fn failed(error: kube::Error) -> CommandError {
    CommandError::new(cause(&error))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_of_other_applications_are_omitted() {
        let mut collected = Collected::default();
        for kind in ["StatefulSetList", "KafkaTopicList"] {
            collected.add_list(&json!({ "kind": kind, "items": [{ "metadata": { "name": "demo" } }] }));
        }
        for (api, kind, name, is_included) in [
            ("apps/v1", "StatefulSet", "demo", true),
            ("v1", "Pod", "demo-7", true),
            ("milena.dev/v1alpha1", "KafkaTopic", "deleted", true),
            ("apps/v1", "Deployment", "demo", false),
            ("v1", "Pod", "demo-shop-0", false),
            ("kafka.strimzi.io/v1", "KafkaTopic", "demo", false),
        ] {
            let object =
                serde_json::from_value(json!({ "apiVersion": api, "kind": kind, "name": name })).unwrap();
            assert_eq!(collected.includes(&object), is_included, "{kind} {name}");
        }
    }
}
