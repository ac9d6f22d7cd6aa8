//! Validates a KafkaCluster's spec and resolves all defaults. Does no I/O.

use std::collections::BTreeSet;

use milena_crds::cluster::{Upgrade, ZooKeeper};
use milena_crds::configs::{
    check_broker_config, check_group_config, check_group_id, check_own_config, shown,
};
use milena_crds::listeners::{Listener, ListenerType};
use milena_crds::names;
use milena_crds::v1alpha1::{KafkaCluster, KafkaClusterSpec};
use milena_reasons::Reason;

use super::build;
use super::pools::{self, Pools};
use super::rollout_record::Record;
use super::stateful_sets::StatefulSets;
use super::upgrade::{Images, Windows};
use crate::api::owner;
use crate::context::Defaults;
use crate::ownership::Owner;

/// Maximum name length of a KafkaCluster or StatefulSet. The StatefulSet controller puts the name and a
/// 10-character hash into a pod label, and label values have at most 63 characters.
pub(crate) const MAX_NAME: usize = 52;

/// A validated KafkaCluster with resolved defaults.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedCluster {
    /// Name of the cluster, and prefix of the names of all its objects.
    pub name: String,
    /// Namespace of the cluster.
    pub namespace: String,
    /// UID of the cluster, for owner references.
    pub uid: String,
    /// The spec, without parts that cannot be applied.
    pub spec: KafkaClusterSpec,
    /// The StatefulSets and their brokers.
    pub pools: Pools,
    /// The desired broker image.
    pub wanted_image: String,
    /// The upgrade policy.
    pub upgrade: Upgrade,
    /// The parsed maintenance windows.
    pub windows: Windows,
    /// The rollout record, which says which image, broker config and pod templates the cluster's pods should
    /// use.
    pub record: Record,
    /// Whether the cluster runs on OpenShift, which assigns user and group ids to pods and rejects pods that
    /// ask for other ids.
    pub assigns_users: bool,
    /// Whether the cluster has had a KafkaMirror since the operator started. If so, brokers get the RBAC
    /// permissions for mirrors.
    pub has_mirrors: bool,
    /// Whether a KafkaConnect in the cluster's namespace uses the cluster, or has used it.
    pub has_connects: bool,
    /// Whether brokers are ready but none of their pods is, for example because of a sidecar.
    pub serves_only_in_unready_pods: bool,
    /// The brokers that `milena.dev/empty-brokers` names and that have no replica left.
    pub drained: BTreeSet<i32>,
    /// The operator's defaults.
    pub defaults: Defaults,
    /// Why `spec.zookeeper` is ignored, if it is.
    pub without_zookeeper: Option<String>,
}

/// Why a KafkaCluster cannot be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Invalid {
    /// Condition reason.
    pub reason: Reason,
    /// A description of the problem and how to fix it.
    pub message: String,
}

impl Invalid {
    fn new(reason: Reason, message: String) -> Self {
        Self { reason, message }
    }

    /// Returns an error for an invalid spec field.
    pub(crate) fn spec(message: String) -> Self {
        Self::new(Reason::InvalidSpec, message)
    }
}

impl ResolvedCluster {
    /// Returns the namespace, name and owner reference of the KafkaCluster, for creating Secrets that it
    /// owns.
    pub(crate) fn owner(&self) -> Owner {
        Owner {
            namespace: self.namespace.clone(),
            cluster: self.name.clone(),
            reference: owner(&self.name, &self.uid),
        }
    }

    /// Returns the ids of the brokers to run.
    pub(crate) fn brokers(&self) -> impl Iterator<Item = i32> {
        self.pools.pods.keys().copied()
    }

    /// Returns the image for new pods.
    pub(crate) fn image(&self) -> &str {
        &self.record.images.current
    }

    /// Returns the listeners for clients inside the Kubernetes cluster.
    pub(crate) fn internal_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.spec.listeners.iter().flatten().filter(|listener| listener.kind == ListenerType::Internal)
    }

    /// Returns the listeners that have external Services of their own.
    pub(crate) fn external_listeners(&self) -> impl Iterator<Item = &Listener> {
        let listeners = self.spec.listeners.iter().flatten();
        listeners
            .filter(|listener| matches!(listener.kind, ListenerType::NodePort | ListenerType::LoadBalancer))
    }

    /// Returns whether a broker that was removed from the spec must keep running.
    pub(crate) fn scale_down_blocked(&self) -> bool {
        let wanted = self.spec.broker_ids();
        self.brokers().any(|id| !wanted.contains(&id))
    }
}

/// Validates a KafkaCluster and fills in defaults. `live` has the cluster's existing StatefulSets. `in_use`
/// has the IDs of the brokers that hold partitions.
///
/// # Errors
/// The first problem found.
pub(crate) fn validate(
    cluster: &KafkaCluster,
    defaults: &Defaults,
    live: &StatefulSets,
    in_use: &BTreeSet<i32>,
) -> Result<ResolvedCluster, Invalid> {
    let (resolved, spec) = (resolve(cluster, defaults, live, in_use)?, &cluster.spec);
    check_broker_config(&spec.config)
        .map_err(|error| Invalid::new(Reason::InvalidConfig, format!("spec.config: {error}")))?;
    for (id, config) in &spec.config_by_broker {
        let wrong =
            |error| Invalid::new(Reason::InvalidConfig, format!("spec.configByBroker[{id}]: {error}"));
        check_own_config(config).map_err(wrong)?;
    }
    for (id, config) in &spec.config_by_group {
        let wrong = |error| {
            Invalid::new(Reason::InvalidConfig, format!("spec.configByGroup[{}]: {error}", shown(id)))
        };
        check_group_id(id).and_then(|()| check_group_config(config, &spec.config)).map_err(wrong)?;
    }
    Ok(resolved)
}

/// Validates everything except the configs, and resolves all defaults. That is enough for an accepted spec,
/// because brokers ignore invalid config entries.
pub(crate) fn resolve(
    cluster: &KafkaCluster,
    defaults: &Defaults,
    live: &StatefulSets,
    in_use: &BTreeSet<i32>,
) -> Result<ResolvedCluster, Invalid> {
    let metadata = &cluster.metadata;
    let (Some(name), Some(namespace), Some(uid)) = (&metadata.name, &metadata.namespace, &metadata.uid)
    else {
        return Err(Invalid::new(
            Reason::InvalidObject,
            "the object has no name, namespace or uid; re-create it".to_owned(),
        ));
    };
    check_name(name)?;
    let spec = &cluster.spec;
    super::object_storage::check(spec).map_err(Invalid::spec)?;
    let checked = spec.zones.iter().try_for_each(milena_crds::zones::Zones::check);
    checked.map_err(|error| Invalid::spec(format!("spec.zones.ranges: {error}")))?;
    let pools = pools::resolve(name, spec, live, in_use)?;
    let upgrade = spec.upgrade.clone().unwrap_or_else(Upgrade::at_once);
    let windows = Windows::of(&upgrade).map_err(|error| Invalid::spec(format!("spec.upgrade.{error}")))?;
    if spec.zookeeper.is_some() && spec.authorization.is_some() {
        let message = "spec.zookeeper and spec.authorization are mutually exclusive, because ZooKeeper clients do not \
             authenticate; remove spec.zookeeper and run tools with --bootstrap-server";
        return Err(Invalid::spec(message.to_owned()));
    }
    for listener in spec
        .listeners
        .iter()
        .flatten()
        .filter(|one| one.kind != ListenerType::Internal && !one.kind.is_routed())
    {
        // An external listener uses its own port for bootstrapping, and the following ports for the brokers,
        // one each.
        let (name, port, ports) =
            (&listener.name, listener.port, spec.broker_ids().last().map_or(0, |id| id + 1));
        if i32::from(port) + ports > i32::from(u16::MAX) {
            return Err(Invalid::spec(format!(
                "spec.listeners[{name}]: the brokers need {ports} ports above {port}, but the highest port \
                 is {}",
                u16::MAX
            )));
        }
        if name == "broker" && build::has_service_for_each_broker(listener) {
            let message = "spec.listeners[broker]: its Services would have the same names as the per-broker Services; \
                 use a different listener name";
            return Err(Invalid::spec(message.to_owned()));
        }
    }
    super::listeners::check_routes(spec, &pools.pods).map_err(Invalid::spec)?;
    let mut resolved = spec.clone();
    let refused = |requested: &ZooKeeper| ZooKeeper::refused(Some(requested), spec.listeners.as_deref()?);
    let without_zookeeper = spec.zookeeper.as_ref().and_then(refused);
    if without_zookeeper.is_some() {
        resolved.zookeeper = None;
    }
    let wanted_image = spec.image.clone().unwrap_or_else(|| defaults.image.clone());
    Ok(ResolvedCluster {
        name: name.clone(),
        namespace: namespace.clone(),
        uid: uid.clone(),
        spec: resolved,
        without_zookeeper,
        pools,
        record: Record { images: Images::running(&wanted_image, false), ..Record::default() },
        wanted_image,
        upgrade,
        windows,
        assigns_users: false,
        has_mirrors: false,
        has_connects: false,
        serves_only_in_unready_pods: false,
        drained: BTreeSet::new(),
        defaults: defaults.clone(),
    })
}

/// Checks that the name is a valid Service name (RFC 1035), because the headless Service is named after the
/// cluster.
fn check_name(name: &str) -> Result<(), Invalid> {
    let legal = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let begins = name.bytes().next().is_some_and(|byte| byte.is_ascii_lowercase());
    if legal && begins && !name.ends_with('-') && name.len() <= MAX_NAME {
        return Ok(());
    }
    let host = names::headless_service(name);
    let message = format!(
        "the name is not a valid Service name ({host}): it must start with a letter and have at most \
         {MAX_NAME} lowercase letters, digits and hyphens; re-create the KafkaCluster with a valid name"
    );
    Err(Invalid::new(Reason::InvalidName, message))
}
