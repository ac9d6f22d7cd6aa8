//! Builds the metadata image from watch events. Does no I/O.

mod refused_topics;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::{coordination::v1::Lease, core::v1::Secret};
use kube::ResourceExt as _;
use milena_cluster_protocol::{
    Endpoint,
    introduction::members,
    lease::{LeaseReport, OperatorAnnotations},
};
use milena_control::{
    Lineage,
    assembler::Assembler,
    cluster::{BrokerInfo, ClusterImage, CredentialsSecret, Settings},
};
use milena_crds::{
    KafkaCluster, KafkaClusterSpec, KafkaTopic, KafkaUser,
    accepted::Accepted,
    credentials::UserCredentials,
    mirror::MIRRORS_KEY,
    names,
    restore::DeclaredRestore,
    rollback::{self, RollbackReport},
    topic::requests::HasCompletedRequests as _,
};
use parking_lot::RwLock;
use tokio::sync::watch;
use tracing::warn;
use uuid::Uuid;

use super::{
    broker_identity::BrokerIdentity,
    catch_up::Versions,
    index::{Index, expected_partitions},
    isr::Objects,
    json_error,
    lease::record,
    metadata_cache::MetadataCache,
    mirror_plans,
    retention_guard::Resources,
    watches::{Change, ObjectChange},
};
use refused_topics::RefusedTopics;

/// Combines the objects of a cluster into a metadata image.
pub(crate) struct ImageBuilder {
    place: BrokerIdentity,
    /// This broker's internal port and public key.
    endpoint: Endpoint,
    assembler: Assembler,
    resources: Resources,
    /// Brokers that have a Lease. A broker is alive unless its Lease is released or the operator has marked it as dead.
    brokers: BTreeMap<i32, BrokerInfo>,
    /// The KafkaCluster's last accepted spec.
    accepted: Option<Accepted<KafkaClusterSpec>>,
    refused_topics: RefusedTopics,
    /// The brokers in the KafkaCluster's spec; `None` until it has been seen.
    wanted: Option<BTreeSet<i32>>,
    topics: Arc<RwLock<Index>>,
    objects: Arc<RwLock<Objects>>,
    lineage: watch::Sender<Lineage>,
    spec_refusal: watch::Sender<Option<String>>,
    is_hibernating: watch::Sender<bool>,
    listed: Listed,
    /// Whether the KafkaUsers were listed, or the broker started without authorization. Otherwise a refused list
    /// would leave it without deny rules.
    has_initial_acls: bool,
    has_authorization: bool,
    versions: Versions,
}

/// The resource kinds whose watch has completed its initial list.
#[derive(Default)]
struct Listed {
    cluster: bool,
    topics: bool,
    partitions: bool,
    leases: bool,
    users: bool,
    credentials: bool,
}

impl ImageBuilder {
    /// Creates a builder whose image contains only this broker. It keeps `topics` in sync with the
    /// KafkaTopics, and `objects` with the KafkaPartitions.
    pub(crate) fn new(
        place: BrokerIdentity,
        endpoint: Endpoint,
        topics: Arc<RwLock<Index>>,
        objects: Arc<RwLock<Objects>>,
    ) -> ImageBuilder {
        let mut builder = ImageBuilder {
            assembler: Assembler::default(),
            resources: Resources::default(),
            brokers: BTreeMap::new(),
            accepted: None,
            refused_topics: RefusedTopics::default(),
            wanted: None,
            topics,
            objects,
            lineage: watch::Sender::default(),
            spec_refusal: watch::Sender::default(),
            is_hibernating: watch::Sender::default(),
            listed: Listed::default(),
            has_initial_acls: false,
            has_authorization: false,
            versions: Versions::default(),
            place,
            endpoint,
        };
        builder.update_brokers();
        builder
    }

    /// Loads the topic settings that the previous process applied.
    pub(crate) fn resume(&mut self, cache: &MetadataCache) {
        self.refused_topics.cached = Some((cache.shared().load_full(), cache.history().revisions.clone()));
    }

    /// Returns whether the watch of every resource kind has finished its initial list. Until then, an object
    /// that is missing from the metadata image may still exist.
    ///
    /// The image also needs the KafkaCluster. Without it, the broker would have no cluster ID and would serve
    /// clients with authorization disabled.
    pub(crate) fn is_complete(&self) -> bool {
        let Listed { cluster, topics, partitions, leases, users, credentials } = self.listed;
        let has_seen_cluster = self.wanted.is_some();
        let has_acls = self.has_initial_acls || !self.has_authorization;
        has_seen_cluster && has_acls && cluster && topics && partitions && leases && users && credentials
    }

    /// Marks the metadata image as incomplete until every watch has listed its objects again.
    pub(crate) fn start_relist(&mut self) {
        self.listed = Listed::default();
    }

    /// Returns the current metadata image.
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.assembler.image()
    }

    /// Returns the state of the resources that the retention guard needs.
    pub(crate) fn resources(&self) -> &Resources {
        &self.resources
    }

    /// Returns, for each watched kind, the `resourceVersion` up to which the metadata image is current.
    pub(crate) fn versions(&self) -> Versions {
        self.versions
    }

    /// Subscribes to the values that distinguish this cluster from a clone restored from its backup: the UIDs
    /// of its Kubernetes objects, and its bucket ownership tokens.
    pub(crate) fn lineage(&self) -> watch::Receiver<Lineage> {
        self.lineage.subscribe()
    }

    /// Subscribes to [`KafkaCluster::refusal`].
    pub(crate) fn spec_refusal(&self) -> watch::Receiver<Option<String>> {
        self.spec_refusal.subscribe()
    }

    /// Subscribes to whether the operator is stopping all brokers.
    pub(crate) fn is_hibernating(&self) -> watch::Receiver<bool> {
        self.is_hibernating.subscribe()
    }

    /// Returns whether the deletion of a topic is still pending: its KafkaTopic (`uid`) was deleted, but the
    /// operator has not recorded the deletion yet. Returns false if a new KafkaTopic has adopted the topic.
    pub(crate) fn is_leaving(&self, topic: Uuid, uid: Uuid) -> bool {
        let image = self.assembler.image();
        let is_back =
            || self.topics.read().by_id(topic).is_some_and(|(_, entry)| entry.uid != uid.to_string());
        image.known.contains(&topic) && !image.deleted.contains(&topic) && !is_back()
    }

    /// Applies a watch event.
    pub(crate) fn apply_change(&mut self, change: Change) {
        match change {
            Change::Cluster(ObjectChange::Reached(version)) => self.versions.cluster = version,
            Change::Topic(ObjectChange::Reached(version)) => self.versions.topics = version,
            Change::Partitions(ObjectChange::Reached(version)) => self.versions.partitions = version,
            Change::User(ObjectChange::Reached(version)) => self.versions.users = version,
            Change::Credentials(ObjectChange::Reached(version)) => self.versions.credentials = version,
            Change::Lease(ObjectChange::Reached(_)) => {}
            Change::Cluster(ObjectChange::Applied(cluster)) => self.apply_cluster(&cluster),
            // Keep serving if the KafkaCluster is deleted or cannot be watched. If the deletion cascades to
            // the broker pods, Kubernetes stops this broker.
            Change::Cluster(ObjectChange::Gone(_) | ObjectChange::Broken | ObjectChange::Refused) => {}
            Change::Cluster(ObjectChange::Listed) => {
                self.listed.cluster = true;
                if self.wanted.is_none() {
                    warn!(
                        cluster = self.place.cluster,
                        "the KafkaCluster does not exist or cannot be parsed; this broker can use only its \
                         cached metadata until you re-create or fix the KafkaCluster"
                    );
                }
            }
            Change::Topic(ObjectChange::Applied(topic)) => self.apply_topic(&topic),
            Change::Topic(ObjectChange::Gone(name)) => {
                self.refused_topics.requested.remove(&name);
                let former = self.topics.write().remove(&name);
                self.forget_topic(former);
            }
            Change::Topic(ObjectChange::Listed) => {
                (self.listed.topics, self.refused_topics.cached) = (true, None)
            }
            Change::Partitions(ObjectChange::Applied(mut object)) => {
                object.hold_if_copy();
                self.lineage.send_if_modified(|lineage| {
                    object
                        .uid()
                        .is_some_and(|uid| lineage.partitions.insert(object.name_any(), uid) != object.uid())
                });
                if object.name_any() == members::object_name(&self.place.cluster) {
                    let text = object.annotations().get(names::NODE_RANGES);
                    let ranges = text.and_then(|text| serde_json::from_str(text).ok());
                    self.assembler.set_node_ranges(ranges.unwrap_or_default());
                }
                self.objects.write().apply(&object);
                self.assembler.apply_partitions(&object);
            }
            Change::Partitions(ObjectChange::Gone(name)) => {
                self.lineage.send_if_modified(|lineage| lineage.partitions.remove(&name).is_some());
                self.objects.write().remove(&name);
                self.assembler.remove_partitions(&name);
            }
            Change::Partitions(ObjectChange::Listed) => self.listed.partitions = true,
            Change::Lease(ObjectChange::Applied(lease)) => self.apply_lease(&lease),
            Change::Lease(ObjectChange::Gone(name)) => self.remove_lease(&name),
            Change::Lease(ObjectChange::Listed) => self.listed.leases = true,
            Change::Lease(ObjectChange::Broken | ObjectChange::Refused) => {}
            Change::Topic(ObjectChange::Broken | ObjectChange::Refused)
            | Change::Partitions(ObjectChange::Broken | ObjectChange::Refused)
            | Change::User(ObjectChange::Broken)
            | Change::Credentials(ObjectChange::Broken) => {}
            Change::User(ObjectChange::Applied(user)) => self.apply_user(&user),
            Change::User(ObjectChange::Gone(name)) => {
                self.assembler.change_users(|users| users.remove(&name));
            }
            Change::User(ObjectChange::Listed) => (self.listed.users, self.has_initial_acls) = (true, true),
            Change::User(ObjectChange::Refused) => self.listed.users = true,
            Change::Credentials(ObjectChange::Applied(secret)) => {
                let (facts, credentials) = parse_credentials(&secret);
                self.assembler.change_users(|users| users.apply_secret(facts, credentials));
                mirror_plans::read(&secret).into_iter().for_each(|plans| self.assembler.set_mirrors(plans));
            }
            // The credentials Secret also holds the brokers' instructions for KafkaMirrors. Clear only the
            // credentials, and keep following those instructions until the operator re-creates the Secret.
            Change::Credentials(ObjectChange::Gone(_)) => {
                self.assembler
                    .change_users(|users| users.apply_secret(CredentialsSecret::default(), Vec::new()));
            }
            Change::Credentials(ObjectChange::Listed | ObjectChange::Refused) => {
                self.listed.credentials = true;
            }
        }
        self.has_initial_acls |= self.is_complete();
    }

    fn apply_cluster(&mut self, requested: &KafkaCluster) {
        self.spec_refusal.send_replace(requested.refusal());
        self.is_hibernating.send_replace(crate::cluster_stop::is_hibernating(requested));
        self.accepted = requested.accepted(self.accepted.take());
        let cluster = &mut requested.in_effect(self.accepted.as_ref());
        if let Some(accepted) = &self.accepted {
            cluster.metadata.generation = Some(accepted.generation);
        }
        let takes_over = cluster.annotations().get(names::TAKES_OVER).map(|uid| uid.trim().to_owned());
        self.lineage
            .send_modify(|lineage| (lineage.cluster, lineage.takes_over) = (cluster.uid(), takes_over));
        if let Some(id) = cluster.cluster_id() {
            self.assembler.set_cluster_id(Arc::from(id));
        }
        let settings = Settings::of(&cluster.spec);
        let mut config = settings.all.clone();
        config.extend(settings.own.get(&self.place.broker).cloned().unwrap_or_default());
        self.resources.put(rollback::CLUSTER, &self.place.cluster, &cluster.metadata, &config);
        self.resources.accepted = rollback::accepted(cluster.annotations());
        self.assembler.set_settings(settings);
        self.assembler.set_zones(cluster.spec.zones.clone().unwrap_or_default());
        self.assembler.change_users(|users| users.apply_cluster(&cluster.spec));
        let declared =
            DeclaredRestore::of(cluster.clone().with_open_requests().metadata.annotations.as_ref());
        self.resources.declared = declared.map(|declared| declared.id);
        self.assembler.set_declared(self.resources.declared.clone());
        self.has_authorization = cluster.spec.authorization.is_some();
        self.wanted = Some(cluster.spec.broker_ids());
        self.update_brokers();
        for topic in std::mem::take(&mut self.refused_topics.requested).values() {
            self.apply_topic(topic);
        }
    }

    fn apply_topic(&mut self, topic: &KafkaTopic) {
        self.refused_topics.requested.remove(&topic.name_any());
        if topic.cluster_name() != self.place.cluster {
            // The KafkaTopic belongs to another cluster. It may still be in this cluster's index, because a
            // KafkaTopic's cluster can be changed until the topic has partitions.
            let former = self.topics.write().remove(&topic.name_any());
            return self.forget_topic(former);
        }
        let brokers = self.wanted.as_ref().and_then(|ids| i32::try_from(ids.len()).ok()).unwrap_or(0);
        let topic = self.refused_topics.in_effect(topic, brokers, &self.topics.read());
        let topic = topic.as_ref();
        let difference = self.topics.write().apply(topic);
        self.forget_topic(difference.former);
        if difference.changed {
            // Hide a newly created topic from clients until all its partitions have a state. A topic in the
            // watch's initial list existed before, so serve it even if its last partitions have no state yet.
            // An internal topic is always hidden until it is complete.
            let must_be_whole = self.listed.topics || names::is_internal(topic.topic_name());
            let min_partitions = if must_be_whole { expected_partitions(topic) } else { 0 };
            self.assembler.apply_topic_expecting(topic, min_partitions);
            if let Some(id) = topic.topic_id().filter(|id| *id != rollback::CLUSTER) {
                self.resources.put(id, topic.topic_name(), &topic.metadata, &topic.spec.config);
            }
        }
    }

    fn apply_user(&mut self, user: &KafkaUser) {
        let is_ours = user.cluster_name() == self.place.cluster;
        self.assembler.change_users(
            |users| {
                if is_ours { users.apply(user) } else { users.remove(&user.name_any()) }
            },
        );
    }

    fn forget_topic(&mut self, id: Option<Uuid>) {
        if let Some(id) = id {
            self.assembler.forget_topic(id);
            if id != rollback::CLUSTER {
                self.resources.revisions.remove(&id);
            }
        }
    }

    fn apply_lease(&mut self, lease: &Lease) {
        let Some(id) = names::broker_of_lease(&self.place.cluster, &lease.name_any()) else { return };
        let report = LeaseReport::decode(record::epoch(lease), lease.annotations());
        let Some(broker) = broker_info(lease, &report) else { return };
        if report.is_from_outside(&self.place.namespace) {
            return;
        }
        match RollbackReport::read(lease.annotations()) {
            Some(report) => self.resources.reports.insert(id, Arc::new(report)),
            None => self.resources.reports.remove(&id),
        };
        // Keep the tokens that prove this cluster's ownership of its bucket prefix even after a broker's
        // Lease is deleted. The removed broker may have written the token that is now in the bucket.
        let tokens = report.owner_tokens;
        if !tokens.is_empty() {
            self.lineage
                .send_if_modified(|lineage| lineage.owner_tokens.insert(id, tokens.clone()) != Some(tokens));
        }
        self.brokers.insert(id, broker);
        self.update_brokers();
    }

    fn remove_lease(&mut self, name: &str) {
        if let Some(id) = names::broker_of_lease(&self.place.cluster, name) {
            self.resources.reports.remove(&id);
            self.brokers.remove(&id);
            self.update_brokers();
        }
    }

    /// Updates the list of brokers in the metadata image. It has this broker, all live brokers, and the dead
    /// brokers that are still in the KafkaCluster's spec.
    fn update_brokers(&mut self) {
        let stays = |id: &i32, broker: &BrokerInfo| {
            broker.alive || self.wanted.as_ref().is_none_or(|wanted| wanted.contains(id))
        };
        let mut published: BTreeMap<i32, BrokerInfo> = self
            .brokers
            .iter()
            .filter(|(id, broker)| stays(id, broker))
            .map(|(id, info)| (*id, info.clone()))
            .collect();
        published.insert(self.place.broker, self.own_broker_info());
        for id in self.assembler.brokers() {
            if !published.contains_key(&id) {
                self.assembler.remove_broker(id);
            }
        }
        for (id, broker) in published {
            self.assembler.set_broker(id, broker);
        }
    }

    fn own_broker_info(&self) -> BrokerInfo {
        let reported = self.brokers.get(&self.place.broker);
        let pod_ip = self.place.pod_ip.as_deref().map(Arc::from);
        let reported_rack = reported.and_then(|reported| reported.rack.clone());
        let rack = if reported.is_some_and(|reported| reported.pod_ip == pod_ip) {
            reported_rack
        } else {
            // The Lease still describes the previous pod.
            self.place.rack.as_deref().map(Arc::from).or(reported_rack)
        };
        BrokerInfo {
            host: Some(Arc::from(self.place.host())),
            port: names::KAFKA_PORT,
            pod_ip,
            rack,
            alive: true,
            is_withdrawn: false,
            disk_fault: reported.and_then(|reported| reported.disk_fault),
            offline: reported.map(|reported| reported.offline.clone()).unwrap_or_default(),
            features: self.place.features.clone(),
            internal: Some(self.endpoint),
            operator: reported.and_then(|reported| reported.operator),
        }
    }
}

/// Parses the credentials in a Secret, skipping invalid entries.
fn parse_credentials(secret: &Secret) -> (CredentialsSecret, Vec<UserCredentials>) {
    let uid = secret.metadata.uid.as_deref().map(Arc::from);
    let mut facts = CredentialsSecret { uid, ..CredentialsSecret::default() };
    let entries = secret.data.iter().flatten().filter(|(key, _)| *key != MIRRORS_KEY);
    let credentials = entries.filter_map(|(key, entry)| match serde_json::from_slice(&entry.0) {
        Ok(credentials) => Some(credentials),
        Err(error) => {
            warn!(
                key,
                error = %json_error::describe(&error),
                "invalid entry in the credentials Secret; this user cannot authenticate with a password"
            );
            facts.invalid_keys.insert(key.clone());
            None
        }
    });
    let credentials = credentials.collect();
    (facts, credentials)
}

/// Returns whether the last active operator has withdrawn the broker from its Services. The broker epoch does
/// not matter, because a restart does not restore the routes.
fn is_withdrawn(lease: &Lease) -> bool {
    let annotations = lease.annotations();
    let keys = annotations.get(names::WITHDRAWN).zip(annotations.get(names::OPERATOR_KEY));
    keys.is_some_and(|(key, operator)| {
        operator.split(' ').any(|field| field.strip_prefix("key=") == Some(key.as_str()))
    })
}

/// Returns the broker that a Lease describes, or `None` if it has no valid endpoint.
fn broker_info(lease: &Lease, report: &LeaseReport) -> Option<BrokerInfo> {
    let (host, port) = report.client_endpoint.as_ref()?.rsplit_once(':')?;
    let annotations = OperatorAnnotations::decode(record::epoch(lease), lease.annotations());
    Some(BrokerInfo {
        host: Some(Arc::from(host)),
        port: port.parse().ok()?,
        pod_ip: report.pod_ip.as_deref().map(Arc::from),
        rack: annotations.rack_of(report).map(Arc::from),
        alive: !record::is_holder_gone(lease),
        is_withdrawn: is_withdrawn(lease),
        disk_fault: annotations.disk_verdict().map(|verdict| verdict.fault),
        offline: Arc::new(report.offline.clone()),
        features: report.features.clone(),
        internal: report.internal,
        operator: annotations.key,
    })
}

#[cfg(test)]
mod tests;
