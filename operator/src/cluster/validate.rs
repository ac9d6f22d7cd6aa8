//! Step two: from what the user wrote to what can be built. Pure; everything is resolved here.

use std::collections::BTreeSet;

use milena_crds::cluster::{KafkaCluster, KafkaClusterSpec, Upgrade, ZooKeeper};
use milena_crds::listeners::{Listener, ListenerType};
use milena_crds::names;
use milena_crds::settings::{
    check_broker_config, check_group_config, check_group_id, check_own_config, shown,
};

use super::build;
use super::pools::{self, Pools};
use super::rollout_record::Record;
use super::stateful_sets::Sets;
use super::upgrade::{Images, Windows};
use crate::api::owner;
use crate::context::Defaults;
use crate::ownership::Owner;

/// Longest name of a KafkaCluster, and of a StatefulSet: the StatefulSet controller puts it, with a hash of ten characters, into a
/// label of the pods, and labels end at 63.
pub const MAX_NAME: usize = 52;

/// A KafkaCluster that can be built.
#[derive(Clone, Debug)]
pub struct Resolved {
    /// Its name, and the prefix of all its objects' names.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Its uid, for owner references.
    pub uid: String,
    /// The specification, as it was written, without what cannot be.
    pub spec: KafkaClusterSpec,
    /// Its StatefulSets, and their brokers.
    pub pools: Pools,
    /// The image that brokers are to have in the end.
    pub wanted_image: String,
    /// When they take a new one.
    pub upgrade: Upgrade,
    /// The hours of that.
    pub windows: Windows,
    /// How its pods are made now.
    pub record: Record,
    /// The platform gives each pod its user and groups, and refuses others.
    pub assigns_users: bool,
    /// It has a KafkaMirror, or had one lately.
    pub has_mirrors: bool,
    /// What the operator was installed with.
    pub defaults: Defaults,
    /// Why `spec.zookeeper` is left out, where it is.
    pub without_zookeeper: Option<String>,
}

/// Why a KafkaCluster cannot be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Invalid {
    /// The reason, as a condition names it.
    pub reason: &'static str,
    /// What is wrong, and what to do.
    pub message: String,
}

impl Invalid {
    fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message }
    }

    /// A field of the spec is wrong.
    pub fn spec(message: String) -> Self {
        Self::new("InvalidSpec", message)
    }
}

impl Resolved {
    /// The KafkaCluster as the owner of Secrets.
    pub fn owner(&self) -> Owner {
        Owner {
            namespace: self.namespace.clone(),
            cluster: self.name.clone(),
            reference: owner(&self.name, &self.uid),
        }
    }

    /// The ids of the brokers that run.
    pub fn brokers(&self) -> impl Iterator<Item = i32> {
        self.pools.pods.keys().copied()
    }

    /// The image of new pods.
    pub fn image(&self) -> &str {
        &self.record.images.current
    }

    /// Listeners by which clients come from inside the Kubernetes cluster.
    pub fn internal_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.spec.listeners.iter().flatten().filter(|listener| listener.kind == ListenerType::Internal)
    }

    /// Listeners by which clients come from outside the Kubernetes cluster.
    pub fn outside_listeners(&self) -> impl Iterator<Item = &Listener> {
        let listeners = self.spec.listeners.iter().flatten();
        listeners.filter(|listener| listener.kind != ListenerType::Internal)
    }

    /// Whether a broker that the spec takes away has to stay.
    pub fn scale_down_blocked(&self) -> bool {
        let wanted = self.spec.broker_ids();
        self.brokers().any(|id| !wanted.contains(&id))
    }
}

/// Checks a KafkaCluster and fills in what it leaves open. It has the `live` StatefulSets, and partitions on the brokers `in_use`.
///
/// # Errors
/// The first thing that is wrong with it.
pub fn validate(
    cluster: &KafkaCluster,
    defaults: &Defaults,
    live: &Sets,
    in_use: &BTreeSet<i32>,
) -> Result<Resolved, Invalid> {
    let metadata = &cluster.metadata;
    let (Some(name), Some(namespace), Some(uid)) = (&metadata.name, &metadata.namespace, &metadata.uid)
    else {
        return Err(Invalid::new("InvalidObject", "the object has no name, namespace or uid".to_owned()));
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
        let message = "spec.zookeeper and spec.authorization exclude each other: tools that ask ZooKeeper do not say who \
                       they are; leave spec.zookeeper out, and use tools with --bootstrap-server";
        return Err(Invalid::spec(message.to_owned()));
    }
    for listener in spec.listeners.iter().flatten().filter(|one| one.kind != ListenerType::Internal) {
        // The first port is for all brokers, and each has one after it.
        let (name, port, ports) =
            (&listener.name, listener.port, spec.broker_ids().last().map_or(0, |id| id + 1));
        if i32::from(port) + ports > i32::from(u16::MAX) {
            return Err(Invalid::spec(format!(
                "spec.listeners[{name}]: the brokers need {ports} ports above {port}, and there are none above {}",
                u16::MAX
            )));
        }
        if name == "broker" && build::has_service_for_each_broker(listener) {
            let message = "spec.listeners[broker]: its Services would have the names of the brokers' own; use another name";
            return Err(Invalid::spec(message.to_owned()));
        }
    }
    check_broker_config(&spec.config)
        .map_err(|error| Invalid::new("InvalidConfig", format!("spec.config: {error}")))?;
    for (id, config) in &spec.config_by_broker {
        let wrong = |error| Invalid::new("InvalidConfig", format!("spec.configByBroker[{id}]: {error}"));
        check_own_config(config).map_err(wrong)?;
    }
    for (id, config) in &spec.config_by_group {
        let wrong =
            |error| Invalid::new("InvalidConfig", format!("spec.configByGroup[{}]: {error}", shown(id)));
        check_group_id(id).and_then(|()| check_group_config(config, &spec.config)).map_err(wrong)?;
    }
    let mut resolved = spec.clone();
    let refused = |asked: &ZooKeeper| ZooKeeper::refused(Some(asked), spec.listeners.as_deref()?);
    let without_zookeeper = spec.zookeeper.as_ref().and_then(refused);
    if without_zookeeper.is_some() {
        resolved.zookeeper = None;
    }
    let wanted_image = spec.image.clone().unwrap_or_else(|| defaults.image.clone());
    Ok(Resolved {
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
        defaults: defaults.clone(),
    })
}

/// A Service's name begins with a letter and has no dots (RFC 1035), and one of ours has the cluster's name.
fn check_name(name: &str) -> Result<(), Invalid> {
    let legal = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let begins = name.bytes().next().is_some_and(|byte| byte.is_ascii_lowercase());
    if legal && begins && !name.ends_with('-') && name.len() <= MAX_NAME {
        return Ok(());
    }
    let host = names::headless_service(name);
    let message = format!(
        "the name cannot be that of a Service ({host}): use at most {MAX_NAME} lower case letters, digits and \
         hyphens, with a letter first; create the KafkaCluster anew under such a name"
    );
    Err(Invalid::new("InvalidName", message))
}
