//! Builds the routes of `tlsroute` and `route` listeners, and interprets their status. Does no I/O.
//!
//! The routes lead to the bootstrap Service and the per-broker Services, which expose every listener.

use std::collections::{BTreeMap, BTreeSet};

use kube::core::{ApiResource, DynamicObject};
use milena_crds::{
    KafkaClusterSpec,
    listeners::{Listener, ListenerType},
    names,
};
use serde_json::{Value, json};

use crate::cluster::{build, validate::ResolvedCluster};

/// One route that a listener needs.
pub(crate) struct Route<'a> {
    pub listener: &'a Listener,
    /// The broker that the route leads to, or `None` for the bootstrap route.
    pub broker: Option<i32>,
    /// The configured host name. OpenShift generates a missing one.
    pub host: Option<String>,
}

/// Returns a listener's bootstrap route, followed by one route for each broker in `pods`.
pub(crate) fn routes_of<'a>(listener: &'a Listener, pods: &BTreeMap<i32, String>) -> Vec<Route<'a>> {
    let options = listener.configuration.clone().unwrap_or_default();
    let brokers = pods.iter().map(|(id, pod)| {
        let explicit =
            options.brokers.iter().find(|broker| broker.broker == *id).and_then(|broker| broker.host.clone());
        let expand =
            |template: &String| template.replace("{nodeId}", &id.to_string()).replace("{nodePodName}", pod);
        (Some(*id), explicit.or_else(|| options.host_template.as_ref().map(expand)))
    });
    let bootstrap = (None, options.bootstrap.as_ref().and_then(|bootstrap| bootstrap.host.clone()));
    let normalize = |host: String| host.trim().trim_end_matches('.').to_ascii_lowercase();
    [bootstrap]
        .into_iter()
        .chain(brokers)
        .map(|(broker, host)| Route { listener, broker, host: host.map(normalize) })
        .collect()
}

/// Checks that every route has a valid host name of its own, and that TLSRoutes have a Gateway.
pub(crate) fn check_routes(spec: &KafkaClusterSpec, pods: &BTreeMap<i32, String>) -> Result<(), String> {
    let mut addresses = BTreeSet::new();
    for listener in spec.listeners.iter().flatten().filter(|listener| listener.kind.is_routed()) {
        let invalid =
            |cause: String| Err(format!("spec.listeners[{}].configuration: {cause}", listener.name));
        let needs_gateway = listener.kind == ListenerType::TlsRoute;
        if needs_gateway
            && listener.configuration.as_ref().is_none_or(|options| options.parent_refs.is_empty())
        {
            return invalid("set parentRefs to the Gateway that the routes attach to".to_owned());
        }
        for route in routes_of(listener, pods) {
            let field = if route.broker.is_some() { "hostTemplate" } else { "bootstrap.host" };
            match &route.host {
                None if needs_gateway => return invalid(format!("type tlsroute requires {field}")),
                Some(host) if !is_host_name(host) => {
                    return invalid(format!("{host:?} is not a valid host name; check {field}"));
                }
                Some(host) if !addresses.insert((host.clone(), route.port())) => {
                    return invalid(format!(
                        "two routes have the host {host}; put {{nodeId}} in hostTemplate"
                    ));
                }
                _ => {}
            }
        }
    }
    Ok(())
}

fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    // TLS clients send no server name for an IP address.
    host.len() <= 253 && host.split('.').all(is_label) && host.parse::<std::net::IpAddr>().is_err()
}

impl Route<'_> {
    /// Returns the name of the route's object.
    pub(crate) fn name(&self, cluster: &str) -> String {
        let suffix = self.broker.map_or_else(|| "bootstrap".to_owned(), |id| id.to_string());
        format!("{cluster}-{}-{suffix}", self.listener.name)
    }

    /// Returns the port at which clients reach the gateway or router.
    pub(crate) fn port(&self) -> u16 {
        self.listener.configuration.as_ref().and_then(|options| options.advertised_port).unwrap_or(443)
    }

    /// Builds the TLSRoute or Route.
    pub(crate) fn build(&self, cluster: &ResolvedCluster, resource: &ApiResource) -> DynamicObject {
        let options = self.listener.configuration.clone().unwrap_or_default();
        let service = match self.broker {
            Some(id) => names::broker_service(&cluster.name, id),
            None => names::bootstrap_service(&cluster.name),
        };
        let mut spec = match self.listener.kind {
            ListenerType::TlsRoute => json!({
                "parentRefs": options.parent_refs,
                "hostnames": [self.host],
                "rules": [{ "backendRefs": [{ "name": service, "port": self.listener.port }] }],
            }),
            _ => json!({
                "host": self.host,
                "to": { "kind": "Service", "name": service },
                "port": { "targetPort": format!("tcp-{}", self.listener.name) },
                "tls": { "termination": "passthrough" },
            }),
        };
        if let Some(fields) = spec.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        let name = self.name(&cluster.name);
        let mut metadata = build::metadata(cluster, name.clone());
        metadata.labels =
            Some(options.route_labels.into_iter().chain(metadata.labels.unwrap_or_default()).collect());
        let annotations = names::NOT_FROM_GIT.map(|(name, value)| (name.to_owned(), value.to_owned()));
        metadata.annotations =
            Some(annotations.into_iter().chain(options.bootstrap.unwrap_or_default().annotations).collect());
        DynamicObject { metadata, ..DynamicObject::new(&name, resource).data(json!({ "spec": spec })) }
    }

    /// Returns the reason if a Gateway, or a router that selects the route, has not accepted its current spec.
    pub(crate) fn check_accepted(&self, live: &DynamicObject) -> Result<(), String> {
        let (path, accepted, expected, pending) = match self.listener.kind {
            ListenerType::TlsRoute => (
                "/status/parents",
                "Accepted",
                items(&live.data, "/spec/parentRefs").count(),
                "waiting for the Gateway; check parentRefs, and that its controller supports TLSRoutes",
            ),
            _ => ("/status/ingress", "Admitted", 1, "waiting for a router to admit it"),
        };
        let mut acceptances = 0;
        for condition in items(&live.data, path).flat_map(|parent| items(parent, "/conditions")) {
            let text = |field| condition.get(field).and_then(Value::as_str).unwrap_or_default();
            let observed = condition.get("observedGeneration").and_then(Value::as_i64);
            if observed.is_some() && observed < live.metadata.generation {
                continue;
            }
            if text("status") == "False" && [accepted, "ResolvedRefs"].contains(&text("type")) {
                let cause = format!("{} {}", text("reason"), text("message"));
                return Err(format!("{}; check the Gateway or router", cause.trim()));
            }
            acceptances += usize::from(text("status") == "True" && text("type") == accepted);
        }
        if acceptances >= expected { Ok(()) } else { Err(pending.to_owned()) }
    }
}

fn items<'a>(value: &'a Value, path: &str) -> std::slice::Iter<'a, Value> {
    value.pointer(path).and_then(Value::as_array).map(|items| items.iter()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(template: &str) -> KafkaClusterSpec {
        let options = json!({ "hostTemplate": template, "bootstrap": { "host": "a.example" }, "parentRefs": [{ "name": "edge" }] });
        let listener =
            json!({ "name": "out", "port": 9094, "type": "tlsroute", "tls": true, "configuration": options });
        serde_json::from_value(json!({ "storage": { "size": "1Gi" }, "listeners": [listener] })).unwrap()
    }

    #[test]
    fn host_template_must_yield_distinct_host_names() {
        let pods = [(0, "demo-0".to_owned()), (1, "demo-1".to_owned())].into();
        assert_eq!(check_routes(&spec("{nodePodName}.Example.com."), &pods), Ok(()));
        for (template, cause) in [
            ("b.example", "two routes"),
            ("b{id}.example", "not a valid"),
            ("10.0.0.{nodeId}", "not a valid"),
            ("b{nodeId}.example:443", "not a valid"),
        ] {
            assert!(check_routes(&spec(template), &pods).unwrap_err().contains(cause), "{template}");
        }
    }

    #[test]
    fn every_parent_must_accept_the_current_generation() {
        let listeners = spec("b{nodeId}.example").listeners.unwrap();
        let route = Route { listener: &listeners[0], broker: None, host: None };
        let parent = |status, generation| {
            let condition = json!({ "type": "Accepted", "status": status, "reason": "No", "observedGeneration": generation });
            json!({ "conditions": [condition] })
        };
        let check = |second: Value| {
            let status = json!({ "parents": [parent("True", 2), second] });
            let live = json!({ "metadata": { "generation": 2 }, "spec": { "parentRefs": [{}, {}] }, "status": status });
            route.check_accepted(&serde_json::from_value(live).unwrap())
        };
        assert_eq!(check(parent("True", 2)), Ok(()));
        assert_eq!(check(parent("False", 2)), Err("No; check the Gateway or router".to_owned()));
        assert!(check(parent("True", 1)).unwrap_err().starts_with("waiting"));
    }
}
