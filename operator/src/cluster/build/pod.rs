//! Builds the pod template of a broker.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, ConfigMapVolumeSource, Container, ContainerPort, EnvVar, EnvVarSource,
    HTTPGetAction, LocalObjectReference, ObjectFieldSelector, PodAffinityTerm, PodAntiAffinity,
    PodSecurityContext, PodSpec, PodTemplateSpec, Probe, ResourceRequirements, SeccompProfile,
    SecurityContext, TopologySpreadConstraint, Volume, VolumeMount, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use milena_crds::names;
use serde_json::Value;

use super::{config, label_selector, labels, pod_extensions, pool_label, rbac};
use crate::args::PullPolicy;
use crate::brokers::CONTAINER;
use crate::cluster::object_storage;
use crate::cluster::pools::Pool;
use crate::cluster::template_revisions::{
    DEFAULT_CONTAINER_REVISION, LOCAL_IMAGE_REVISION, NODE_SPREAD_REVISION, RESOURCE_REQUESTS_REVISION,
    TemplateInputs,
};
use crate::cluster::validate::ResolvedCluster;

/// Pod annotation that records the image the pod was created with.
pub(crate) const IMAGE: &str = "milena.dev/image";
/// Prefix of the images that users build and load onto their nodes. It is not a registry of this project, so
/// a pull could run somebody else's code. The chart has the same rule for the operator's image.
const LOCAL_IMAGE_PREFIX: &str = "milena.dev/";
/// Default resource requests. The kubelet evicts pods without requests first.
const REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "128Mi")];
/// Name of the first log volume and prefix of its PVCs, as in `data-demo-0`. Further volumes are `data-1`,
/// `data-2` and so on.
const DATA: &str = "data";
const DATA_DIR: &str = "/var/lib/milena";
pub(crate) const CONFIG: &str = "config";
const CONFIG_DIR: &str = "/etc/milena";
/// Unix user id of the broker process, chosen not to collide with other users.
const USER: i64 = 65532;
/// Termination grace period in seconds, for handing over leadership and syncing the logs.
const TERMINATION_GRACE_SECONDS: i64 = 120;

/// A volume that holds a log directory.
pub(crate) struct LogVolume {
    /// Name of the volume and of its claim template.
    pub name: String,
    /// Mount path.
    pub path: String,
}

/// Returns the volumes for a broker's log directories. The first volume's name does not depend on the number
/// of volumes.
pub(crate) fn volumes(pool: &Pool) -> impl Iterator<Item = LogVolume> {
    (0..pool.storage.volumes).map(|number| match number {
        0 => LogVolume { name: DATA.to_owned(), path: DATA_DIR.to_owned() },
        _ => LogVolume { name: format!("{DATA}-{number}"), path: format!("{DATA_DIR}-{number}") },
    })
}

/// Returns whether this is the name of a log volume.
pub(crate) fn is_log_volume(name: &str) -> bool {
    let is_number = |text: &str| text.parse::<u8>().is_ok();
    name.strip_prefix(DATA)
        .is_some_and(|rest| rest.is_empty() || rest.strip_prefix('-').is_some_and(is_number))
}

/// Builds the pod template of a pool. The user's additions never replace anything that the operator relies
/// on.
///
/// # Errors
/// Fails if the template cannot be serialized.
pub(crate) fn template(
    cluster: &ResolvedCluster,
    pool: &Pool,
    basis: &TemplateInputs,
) -> Result<Value, serde_json::Error> {
    let mut pod_labels = pool.pod.labels.clone();
    pod_labels.extend(labels(&cluster.name).into_iter().chain(pool_label(pool)));
    pod_labels.insert(names::REACHABLE.to_owned(), true.to_string());
    let mut annotations = pool.pod.annotations.clone();
    annotations.insert(names::RESTART_SETTINGS.to_owned(), basis.restart_settings.clone());
    if basis.revision >= RESOURCE_REQUESTS_REVISION {
        annotations.insert(IMAGE.to_owned(), cluster.image().to_owned());
    }
    if basis.revision >= DEFAULT_CONTAINER_REVISION {
        annotations.entry(names::DEFAULT_CONTAINER.to_owned()).or_insert_with(|| CONTAINER.to_owned());
    }
    object_storage::add_workload_identity(&cluster.spec, &mut pod_labels, &mut annotations);
    let mut template = serde_json::to_value(PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(pod_labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(pod_spec(cluster, pool, basis.revision)),
    })?;
    pod_extensions::add(&mut template, &pool.pod);
    Ok(template)
}

fn pod_spec(cluster: &ResolvedCluster, pool: &Pool, revision: u8) -> PodSpec {
    let options = &pool.pod;
    let locations: &[&str] = if revision >= NODE_SPREAD_REVISION { &[ZONE, NODE] } else { &[ZONE] };
    let spread = || locations.iter().map(|locations| spread_constraint(locations, &cluster.name)).collect();
    let mut pull_secrets = options.image_pull_secrets.clone();
    for name in cluster
        .defaults
        .pull_secrets
        .iter()
        .map(|name| name.trim())
        .filter(|_| revision >= RESOURCE_REQUESTS_REVISION)
    {
        if !name.is_empty() && pull_secrets.iter().all(|own| own.name != name) {
            pull_secrets.push(LocalObjectReference { name: name.to_owned() });
        }
    }
    let is_user_open = pod_extensions::leaves_user_to_platform(options)
        || cluster.assigns_users && revision >= RESOURCE_REQUESTS_REVISION;
    let settings = Volume {
        name: CONFIG.to_owned(),
        config_map: Some(ConfigMapVolumeSource {
            name: names::config_map(&cluster.name),
            ..ConfigMapVolumeSource::default()
        }),
        ..Volume::default()
    };
    let credentials = object_storage::credentials(&cluster.spec).map(|(volume, _)| volume);
    PodSpec {
        service_account_name: Some(rbac::account_name(&cluster.name)),
        // Service link variables would only slow down startup.
        enable_service_links: Some(false),
        termination_grace_period_seconds: Some(TERMINATION_GRACE_SECONDS),
        security_context: Some(pod_security((!is_user_open).then_some(USER))),
        containers: vec![container(cluster, pool, revision)],
        volumes: Some([settings].into_iter().chain(credentials).collect()),
        affinity: Some(options.affinity.clone().unwrap_or_else(|| anti_affinity(&cluster.name))),
        topology_spread_constraints: Some(options.topology_spread_constraints.clone().unwrap_or_else(spread)),
        node_selector: non_empty(options.node_selector.clone()),
        tolerations: Some(options.tolerations.clone()).filter(|all| !all.is_empty()),
        image_pull_secrets: Some(pull_secrets).filter(|all| !all.is_empty()),
        priority_class_name: options.priority_class_name.clone(),
        ..PodSpec::default()
    }
}

fn container(cluster: &ResolvedCluster, pool: &Pool, revision: u8) -> Container {
    let mount = |name: &str, path: &str, read_only: bool| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    };
    let mut volume_mounts: Vec<VolumeMount> =
        volumes(pool).map(|volume| mount(&volume.name, &volume.path, false)).collect();
    volume_mounts.push(mount(CONFIG, CONFIG_DIR, true));
    volume_mounts.extend(object_storage::credentials(&cluster.spec).map(|(_, mount)| mount));
    Container {
        name: CONTAINER.to_owned(),
        image: Some(cluster.image().to_owned()),
        image_pull_policy: Some(pull_policy(cluster, revision).name().to_owned()),
        env: Some(environment(cluster, pool)),
        ports: Some(ports(cluster)),
        // The startup probe need not allow for log recovery, which can take minutes, because the process
        // responds to /livez in the meantime.
        startup_probe: Some(probe("/livez", 1, 120)),
        liveness_probe: Some(probe("/livez", 10, 6)),
        readiness_probe: Some(probe("/readyz", 1, 3)),
        resources: pool
            .resources
            .clone()
            .or_else(|| (revision >= RESOURCE_REQUESTS_REVISION).then(default_resources)),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
            ..SecurityContext::default()
        }),
        volume_mounts: Some(volume_mounts),
        ..Container::default()
    }
}

/// Returns the configured pull policy, or else the default for the cluster's image.
fn pull_policy(cluster: &ResolvedCluster, revision: u8) -> PullPolicy {
    let is_local = revision >= LOCAL_IMAGE_REVISION && cluster.image().starts_with(LOCAL_IMAGE_PREFIX);
    cluster.defaults.pull_policy.unwrap_or(if is_local {
        PullPolicy::Never
    } else {
        PullPolicy::IfNotPresent
    })
}

fn default_resources() -> ResourceRequirements {
    let requests = REQUESTS.map(|(name, amount)| (name.to_owned(), Quantity(amount.to_owned())));
    ResourceRequirements { requests: Some(requests.into()), ..ResourceRequirements::default() }
}

/// Returns the broker's environment variables.
fn environment(cluster: &ResolvedCluster, pool: &Pool) -> Vec<EnvVar> {
    let fixed =
        |name: &str, value: String| EnvVar { name: name.to_owned(), value: Some(value), value_from: None };
    let field = |name: &str, path: &str| EnvVar {
        name: name.to_owned(),
        value: None,
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: path.to_owned(),
                api_version: Some("v1".to_owned()),
            }),
            ..EnvVarSource::default()
        }),
    };
    let mut all = vec![
        fixed("MILENA_CLUSTER", cluster.name.clone()),
        field("MILENA_NAMESPACE", "metadata.namespace"),
        field("MILENA_POD_NAME", "metadata.name"),
        field("MILENA_POD_IP", "status.podIP"),
        field("MILENA_NODE_NAME", "spec.nodeName"),
        // Kubernetes 1.35 and later copy the node's zone to the pod's labels. On older versions, and after
        // the node is relabeled, the operator writes the zone into the broker's Lease instead.
        field("MILENA_RACK", "metadata.labels['topology.kubernetes.io/zone']"),
        fixed("MILENA_DATA_DIR", volumes(pool).map(|volume| volume.path).collect::<Vec<_>>().join(",")),
        fixed("MILENA_LISTEN", format!("0.0.0.0:{}", names::KAFKA_PORT)),
        fixed("MILENA_HTTP_LISTEN", format!("0.0.0.0:{}", names::HTTP_PORT)),
        fixed("MILENA_CONFIG_FILE", format!("{CONFIG_DIR}/{}", config::FILE)),
        fixed("MILENA_LOG", cluster.defaults.log.clone()),
        fixed("MILENA_LOG_FORMAT", cluster.defaults.log_format.to_owned()),
    ];
    if cluster.spec.zookeeper.is_some() {
        all.push(fixed("MILENA_ZOOKEEPER_LISTEN", format!("0.0.0.0:{}", names::ZOOKEEPER_PORT)));
    }
    if let Some(registry) = &cluster.spec.schema_registry {
        all.push(fixed("MILENA_SCHEMAS_LISTEN", format!("0.0.0.0:{}", registry.port)));
        all.extend(registry.listener.clone().map(|name| fixed("MILENA_SCHEMAS_LISTENER", name)));
    }
    if let Some(api) = &cluster.spec.rest_api {
        all.push(fixed("MILENA_REST_LISTEN", format!("0.0.0.0:{}", api.port)));
        all.extend(api.listener.clone().map(|name| fixed("MILENA_REST_LISTENER", name)));
    }
    all.extend(object_storage::variables(&cluster.spec).map(|(name, value)| fixed(name, value)));
    all
}

fn ports(cluster: &ResolvedCluster) -> Vec<ContainerPort> {
    let zookeeper = cluster.spec.zookeeper.as_ref().map(|_| port("zookeeper", names::ZOOKEEPER_PORT));
    let schemas = cluster.spec.schema_registry.as_ref().map(|registry| port("schemas", registry.port));
    let rest = cluster.spec.rest_api.as_ref().map(|api| port("rest", api.port));
    let always = [port("kafka", names::KAFKA_PORT), port("http", names::HTTP_PORT)];
    always.into_iter().chain(zookeeper).chain(schemas).chain(rest).collect()
}

fn port(name: &str, number: u16) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: i32::from(number),
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    }
}

fn probe(path: &str, period: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("http".to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        failure_threshold: Some(failures),
        timeout_seconds: Some(5),
        ..Probe::default()
    }
}

/// Returns a security context that meets the `restricted` Pod Security Standard. `fsGroup` makes the volume
/// writable.
fn pod_security(user: Option<i64>) -> PodSecurityContext {
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: user,
        run_as_group: user,
        fs_group: user,
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
        ..PodSecurityContext::default()
    }
}

/// Returns a preferred anti-affinity that spreads brokers across nodes.
fn anti_affinity(cluster: &str) -> Affinity {
    let term = PodAffinityTerm {
        label_selector: Some(label_selector(cluster)),
        topology_key: NODE.to_owned(),
        ..PodAffinityTerm::default()
    };
    Affinity {
        pod_anti_affinity: Some(PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(vec![WeightedPodAffinityTerm {
                weight: 100,
                pod_affinity_term: term,
            }]),
            required_during_scheduling_ignored_during_execution: None,
        }),
        ..Affinity::default()
    }
}

/// Topology keys for zones and nodes.
const ZONE: &str = "topology.kubernetes.io/zone";
pub(crate) const NODE: &str = "kubernetes.io/hostname";

/// Returns a best-effort spread constraint for a topology key.
fn spread_constraint(locations: &str, cluster: &str) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: 1,
        topology_key: locations.to_owned(),
        when_unsatisfiable: "ScheduleAnyway".to_owned(),
        label_selector: Some(label_selector(cluster)),
        ..TopologySpreadConstraint::default()
    }
}

fn non_empty(map: BTreeMap<String, String>) -> Option<BTreeMap<String, String>> {
    Some(map).filter(|map| !map.is_empty())
}
