//! Builds the pod template of a Connect worker. Does no I/O.

use kube::core::DynamicObject;
use milena_crds::KafkaConnect;
use milena_crds::cluster::PodPart;
use milena_crds::connect::{Artifact, ArtifactType, Setting, WorkerPod};
use milena_crds::names;
use serde_json::{Value, json};

use super::access::{Access, TOKEN_FOLDER, TOKEN_URL};
use super::objects::{account_name, base_name, labels, secret_name};
use super::properties::{CONFIG_FOLDER, REST_PORT};
use super::references::FOLDER;
use crate::cluster::diff;

/// Names of the worker container and of its port.
pub(crate) const CONTAINER: &str = "connect";
pub(crate) const PORT: &str = "rest";
/// Pod template annotation with a hash of the config and Secrets that workers read at startup. A change
/// restarts the workers.
const SETTINGS_VERSION: &str = "milena.dev/restart-settings";
/// The user id in Apache Kafka's and Confluent's images. Apache's image specifies the user by name, which
/// `runAsNonRoot` cannot verify.
const USER: i64 = 1000;
/// Termination grace period in seconds, for tasks to commit their offsets.
const TERMINATION_GRACE_SECONDS: i64 = 60;
const PLUGINS_FOLDER: &str = "/mnt/milena/plugins";

/// The inputs of a pod template other than the spec.
pub(crate) struct TemplateInputs<'a> {
    pub access: &'a Access,
    /// A hash of the workers' config files and the Secrets that they refer to.
    pub settings_version: &'a str,
    /// Whether the Kubernetes distribution assigns user ids to pods itself, as OpenShift does.
    pub assigns_users: bool,
}

/// The volumes, mounts and init containers of a worker pod that is being built.
#[derive(Default)]
struct Parts {
    volumes: Vec<Value>,
    mounts: Vec<Value>,
    init_containers: Vec<Value>,
}

impl Parts {
    fn mount(&mut self, name: &str, path: &str, kind: &str, source: Value) {
        self.volumes.push(json!({ "name": name, kind: source }));
        self.mounts.push(json!({ "name": name, "mountPath": path }));
    }

    fn add_plugin(&mut self, name: &str, path: &str, artifact: &Artifact) {
        let Artifact { kind, reference, pull_policy, path: inner } = artifact;
        match kind {
            ArtifactType::Image => {
                let source = json!({ "reference": reference, "pullPolicy": pull_policy });
                let inner =
                    inner.as_deref().map(|path| path.trim_matches('/')).filter(|path| !path.is_empty());
                self.volumes.push(json!({ "name": name, "image": source }));
                self.mounts.push(json!({ "name": name, "mountPath": path, "subPath": inner }));
            }
            ArtifactType::Copy => {
                const TARGET: &str = "/mnt/milena/plugin";
                self.mount(name, path, "emptyDir", json!({}));
                self.init_containers.push(json!({
                    "name": name, "image": reference, "imagePullPolicy": pull_policy,
                    "command": ["cp", "-RLf", inner, TARGET],
                    "volumeMounts": [{ "name": name, "mountPath": TARGET }],
                    "resources": { "requests": { "cpu": "10m", "memory": "32Mi" }, "limits": { "memory": "128Mi" } },
                    "securityContext": container_security(),
                    "terminationMessagePolicy": "FallbackToLogsOnError",
                }));
            }
        }
    }
}

/// Builds the pod template of a Connect worker as JSON. Fields that should be omitted are set to null.
pub(crate) fn template(connect: &KafkaConnect, basis: &TemplateInputs<'_>) -> Value {
    let options = connect.spec.pod.clone().unwrap_or_default();
    let mut parts = Parts::default();
    parts.mount("milena-config", CONFIG_FOLDER, "configMap", json!({ "name": base_name(connect) }));
    parts.mount("milena-secrets", FOLDER, "secret", json!({ "secretName": secret_name(connect) }));
    if options.volume_mounts.iter().all(|given| given.0.get("mountPath") != Some(&json!("/tmp"))) {
        parts.mount("milena-tmp", "/tmp", "emptyDir", json!({}));
    }
    if let Some(audience) = &basis.access.audience {
        let token = json!({ "serviceAccountToken": { "audience": audience, "path": "token" } });
        parts.mount("milena-token", TOKEN_FOLDER, "projected", json!({ "sources": [token] }));
    }
    for (number, plugin) in connect.spec.plugins.iter().enumerate() {
        for (place, artifact) in plugin.artifacts.iter().enumerate() {
            let path = format!("{PLUGINS_FOLDER}/{}/{place}", plugin.name);
            parts.add_plugin(&format!("milena-plugin-{number}-{place}"), &path, artifact);
        }
    }
    let (mut pod_labels, mut annotations) = (options.labels.clone(), options.annotations.clone());
    pod_labels.extend(labels(connect));
    annotations.insert(SETTINGS_VERSION.to_owned(), basis.settings_version.to_owned());
    annotations.entry(names::DEFAULT_CONTAINER.to_owned()).or_insert_with(|| CONTAINER.to_owned());
    let is_user_open =
        basis.assigns_users || options.security_context.as_ref().is_some_and(|given| given.0 == json!({}));
    let user = (!is_user_open).then_some(USER);
    let security = json!({
        "runAsNonRoot": true, "runAsUser": user, "runAsGroup": user, "fsGroup": user,
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    let worker = container(connect, &options, basis.access, parts.mounts);
    json!({
        "metadata": { "labels": pod_labels, "annotations": annotations },
        "spec": {
            "serviceAccountName": account_name(connect),
            // With service links, a Service named `kafka` would add `KAFKA_*` environment variables, which
            // some images read as config.
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": TERMINATION_GRACE_SECONDS,
            "securityContext": override_with_user_fields(security, options.security_context.as_ref()),
            "initContainers": append_user_entries(parts.init_containers, &options.init_containers),
            "containers": append_user_entries(vec![worker], &options.sidecars),
            "volumes": append_user_entries(parts.volumes, &options.volumes),
            "affinity": options.affinity,
            "nodeSelector": Some(&options.node_selector).filter(|all| !all.is_empty()),
            "tolerations": append_user_entries(Vec::new(), &options.tolerations),
            "topologySpreadConstraints": append_user_entries(Vec::new(), &options.topology_spread_constraints),
            "imagePullSecrets": append_user_entries(Vec::new(), &options.image_pull_secrets),
            "priorityClassName": options.priority_class_name,
        },
    })
}

/// Returns a StatefulSet without the default container annotation, if adding it would be the only reason to
/// restart the workers. Earlier releases did not set it.
pub(crate) fn defer_default_container(
    desired: &DynamicObject,
    live: &DynamicObject,
) -> Option<DynamicObject> {
    const TEMPLATE: &str = "/spec/template";
    const ANNOTATIONS: &str = "/spec/template/metadata/annotations";
    if live.data.pointer(ANNOTATIONS)?.get(names::DEFAULT_CONTAINER).is_some() {
        return None;
    }
    let mut without = desired.clone();
    let removed = without.data.pointer_mut(ANNOTATIONS)?.as_object_mut()?.remove(names::DEFAULT_CONTAINER)?;
    // The hash also matches if the API server has normalized a quantity.
    let applied = live.metadata.annotations.as_ref().and_then(|all| all.get(names::APPLIED));
    let is_unchanged = applied == Some(&diff::format_hash(diff::hash(&without)))
        || diff::contains(live.data.pointer(TEMPLATE)?, without.data.pointer(TEMPLATE)?);
    (is_unchanged && removed.as_str() == Some(CONTAINER)).then_some(without)
}

fn container(connect: &KafkaConnect, options: &WorkerPod, access: &Access, mounts: Vec<Value>) -> Value {
    let spec = &connect.spec;
    let resources = spec.resources.as_ref().map(|given| given.0.clone());
    let resources = resources.unwrap_or_else(|| json!({ "requests": { "cpu": "100m", "memory": "512Mi" } }));
    let sizes_heap = |option: &String| option.starts_with("-Xms") || option.contains("RAMPercentage=");
    let heap = match resources.pointer("/limits/memory") {
        Some(_) => "-XX:MaxRAMPercentage=70",
        // Set no default heap size if the user sizes the heap. A default -Xmx would override the user's
        // percentage, and the JVM does not start if the user's -Xms is larger.
        None if spec.jvm_options.iter().any(sizes_heap) => "",
        None => "-Xmx1g",
    };
    let mut env = vec![
        json!({ "name": "MILENA_POD_IP", "valueFrom": { "fieldRef": { "fieldPath": "status.podIP" } } }),
        json!({ "name": "MILENA_HEAP", "value": heap }),
    ];
    let plugin_path = spec.config.get("plugin.path").map(Setting::text).filter(|path| !path.is_empty());
    env.extend(plugin_path.map(|path| json!({ "name": "MILENA_PLUGIN_PATH", "value": path })));
    let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={TOKEN_URL}");
    let mut command = vec!["sh".to_owned(), format!("{CONFIG_FOLDER}/start.sh")];
    command.extend(access.audience.as_ref().map(|_| allowed));
    command.extend(spec.jvm_options.iter().cloned());
    let probe = |kind: &str, action: Value, period: i32, failures: i32| {
        json!({
            kind: action, "periodSeconds": period, "failureThreshold": failures, "timeoutSeconds": 10,
        })
    };
    let listens = || json!({ "port": PORT });
    json!({
        "name": CONTAINER,
        "image": spec.image,
        "imagePullPolicy": options.image_pull_policy,
        "command": command,
        "env": append_user_entries(env, &options.env),
        "ports": [{ "name": PORT, "containerPort": REST_PORT, "protocol": "TCP" }],
        // The startup probe allows 15 minutes, because a worker scans all its plugins before it listens. The
        // liveness probe checks only that the port is open, so that a worker is not killed while brokers are
        // down.
        "startupProbe": probe("tcpSocket", listens(), 2, 450),
        "livenessProbe": probe("tcpSocket", listens(), 10, 6),
        "readinessProbe": probe("httpGet", json!({ "path": "/connectors", "port": PORT }), 3, 5),
        "resources": resources,
        "securityContext": override_with_user_fields(container_security(), options.container_security_context.as_ref()),
        "volumeMounts": append_user_entries(mounts, &options.volume_mounts),
        "terminationMessagePolicy": "FallbackToLogsOnError",
    })
}

/// Returns a container security context that meets the `restricted` Pod Security Standard.
fn container_security() -> Value {
    json!({ "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } })
}

fn override_with_user_fields(mut own: Value, given: Option<&PodPart>) -> Value {
    if let (Some(own), Some(PodPart(Value::Object(given)))) = (own.as_object_mut(), given) {
        own.extend(given.clone());
    }
    own
}

/// Returns the operator's entries followed by the user's, or None if both are empty.
fn append_user_entries(mut own: Vec<Value>, given: &[PodPart]) -> Option<Vec<Value>> {
    own.extend(given.iter().map(|part| part.0.clone()));
    Some(own).filter(|all| !all.is_empty())
}
