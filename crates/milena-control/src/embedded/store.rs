//! The objects, the decisions on them, and the picture that follows.

mod adopt;
mod mirrors;
mod topics;
mod users;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::{apimachinery::pkg::api::resource::Quantity, jiff::Timestamp};
use kafka_protocol::ResponseError;
use milena_controller::{Broker, ChunkWrite, Cluster, Controller, HandledAnnotation, Liveness, Note, Plan};
use milena_crds::{
    KafkaCluster, KafkaClusterSpec, KafkaPartitions, KafkaTopic, KafkaUser,
    cluster::Storage,
    credentials::UserCredentials,
    deleted::{ForGood, kept_for},
    elections::Wish,
    names,
    partition::{Offline, PartitionKey, RemoteChange},
    settings::{Config, usual},
    user::SharedQuotas,
};
use milena_replication::Outcome;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};
use uuid::Uuid;

pub use users::check_rule;

use super::files::{FileError, ObjectFiles};
use crate::{
    ConfigChanges, IsrChange, Refusal,
    assembler::Assembler,
    cluster::{BrokerInfo, ClusterImage, Entity, Settings},
};

/// Folders, by the plural of the kind.
const CLUSTERS: &str = "kafkaclusters";
const TOPICS: &str = "kafkatopics";
const PARTITIONS: &str = "kafkapartitions";
const BROKERS: &str = "brokers";
const KAFKA: &str = "kafka";
const SETTINGS: &str = "settings";
/// The one object of that folder.
const OF_BROKERS: &str = "brokers";
/// Annotation of topics that were taken over from Apache Kafka.
const ADOPTED: &str = "milena.dev/adopted-from";
/// Name of the KafkaCluster until a user applies one.
const OWN_CLUSTER: &str = "milena";
/// Rounds of decisions until nothing is left to decide; two are what it takes.
const MAX_ROUNDS: usize = 16;

/// What a Lease is in Kubernetes: how often a broker was started.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct BrokerRecord {
    broker: i32,
    epoch: i64,
}

/// How far the log of Kafka's metadata was read, in a directory that is shared with it.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct KafkaRecord {
    position: String,
}

/// Everything that the embedded cluster knows.
pub struct Store {
    files: ObjectFiles,
    cluster: KafkaCluster,
    topics: BTreeMap<String, Arc<KafkaTopic>>,
    epochs: BTreeMap<i32, i64>,
    /// Brokers of this process, as they are.
    brokers: BTreeMap<i32, (BrokerInfo, Broker)>,
    /// The ids of all brokers, or of the first: 0, or what its data directory says.
    broker_ids: BTreeSet<i32>,
    /// Whether this process has made the KafkaCluster.
    fresh: bool,
    kafka_position: Option<String>,
    /// What all brokers are started with.
    started: Config,
    /// What clients have set since, which goes before that, and all settings of groups. It has an object of its own, for
    /// applying a KafkaCluster anew is no reason to lose it.
    settings: Settings,
    /// Quotas that belong to no single user, as clients have set them since, too.
    quotas: SharedQuotas,
    users: BTreeMap<String, KafkaUser>,
    /// What passwords are checked against, by Kafka's name of the user.
    credentials: BTreeMap<String, UserCredentials>,
    mirrors: mirrors::StoredMirrors,
    /// Permanent deletions that are not recorded yet. In Kubernetes, brokers list them in their Leases.
    purged: ForGood,
    controller: Controller,
    assembler: Assembler,
}

impl Store {
    /// Reads all objects.
    pub fn load(files: ObjectFiles, id: Uuid) -> Result<Store, FileError> {
        let (cluster, fresh) = match files.load::<KafkaCluster>(CLUSTERS)?.pop() {
            Some(cluster) => (cluster, false),
            None => (own_cluster(&files, id)?, true),
        };
        let name = cluster.metadata.name.clone().unwrap_or_default();
        let records: Vec<BrokerRecord> = files.load(BROKERS)?;
        let mut store = Store {
            controller: Controller::new(&name),
            assembler: Assembler::default(),
            topics: BTreeMap::new(),
            brokers: BTreeMap::new(),
            epochs: records.iter().map(|record| (record.broker, record.epoch)).collect(),
            broker_ids: BTreeSet::new(),
            fresh,
            kafka_position: files.load::<KafkaRecord>(KAFKA)?.pop().map(|record| record.position),
            started: cluster.spec.config.clone(),
            settings: files.load(SETTINGS)?.pop().unwrap_or_default(),
            quotas: SharedQuotas::default(),
            users: BTreeMap::new(),
            credentials: BTreeMap::new(),
            mirrors: Default::default(),
            purged: ForGood::default(),
            files,
            cluster,
        };
        let uid = store.cluster.metadata.uid.as_deref().and_then(|uid| Uuid::parse_str(uid).ok());
        store.assembler.set_cluster_id(Arc::from(names::kafka_uuid(uid.unwrap_or_default())));
        store.load_users()?;
        store.load_mirrors()?;
        store.show_cluster();
        for topic in store.files.load::<KafkaTopic>(TOPICS)? {
            store.show_topic(Arc::new(topic));
        }
        for object in store.files.load::<KafkaPartitions>(PARTITIONS)? {
            let object_name = object.metadata.name.clone().unwrap_or_default();
            if let Some(chunk) = names::chunk_of_object(&name, &object_name) {
                store.assembler.apply_partitions(&object);
                store.controller.apply_chunk(chunk, object.spec);
            }
        }
        Ok(store)
    }

    /// The picture for the brokers.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.assembler.image()
    }

    /// The KafkaCluster.
    pub fn cluster(&self) -> &KafkaCluster {
        &self.cluster
    }

    /// Whether a user has applied a KafkaCluster.
    pub fn is_applied(&self) -> bool {
        self.cluster.metadata.name.as_deref() != Some(OWN_CLUSTER)
    }

    /// Number of topics.
    pub fn topics(&self) -> usize {
        self.topics.len()
    }

    /// The KafkaTopic of an object's name.
    pub fn topic(&self, object: &str) -> Option<&Arc<KafkaTopic>> {
        self.topics.get(object)
    }

    /// Another KafkaCluster in the place of this one; the uid, which is the cluster's id, stays.
    pub fn put_cluster(&mut self, spec: KafkaClusterSpec) -> Result<(), FileError> {
        let mut cluster = self.cluster.clone();
        cluster.spec = spec;
        self.files.put(CLUSTERS, &cluster.metadata.name.clone().unwrap_or_default(), &cluster)?;
        self.cluster = cluster;
        self.show_cluster();
        Ok(())
    }

    /// The name that a user gives the cluster. Objects of partitions carry it, so it is given once.
    pub fn rename_cluster(&mut self, name: &str) -> Result<(), Refusal> {
        let old = self.cluster.metadata.name.clone().unwrap_or_default();
        if old == name {
            return Ok(());
        }
        if old != OWN_CLUSTER || !self.topics.is_empty() {
            let message =
                format!("the data directory belongs to KafkaCluster '{old}'; '{name}' needs another one");
            return Err(Refusal::new(ResponseError::InvalidRequest, message));
        }
        self.cluster.metadata.name = Some(name.to_owned());
        self.files.put(CLUSTERS, name, &self.cluster)?;
        self.files.remove(CLUSTERS, &old)?;
        self.controller = Controller::new(name);
        self.show_cluster();
        Ok(())
    }

    /// How many brokers there are to be, and the settings that they are all started with.
    pub fn set_brokers(&mut self, brokers: i32, config: Config) -> Result<(), FileError> {
        let spec = KafkaClusterSpec { brokers, ..self.cluster.spec.clone() };
        if spec != self.cluster.spec {
            self.put_cluster(spec)?;
        }
        self.started = config;
        self.show_cluster();
        Ok(())
    }

    /// Sets and resets settings of one broker or group, or of all brokers.
    pub fn alter_settings(&mut self, entity: Entity<'_>, changes: &ConfigChanges) -> Result<(), FileError> {
        let mut settings = self.settings.clone();
        settings.change(entity, changes);
        if settings != self.settings {
            self.files.put(SETTINGS, OF_BROKERS, &settings)?;
            self.settings = settings;
            self.show_cluster();
        }
        Ok(())
    }

    /// The ids of the brokers, or the one that they are numbered from.
    pub fn set_broker_ids(&mut self, ids: &[i32]) {
        self.broker_ids = ids.iter().copied().collect();
    }

    /// The broker epoch of the last start, if there was one.
    pub fn last_epoch(&self, broker: i32) -> Option<i64> {
        self.epochs.get(&broker).copied()
    }

    /// Counts a start of a broker. With a full disk it serves what it has, in the leader epochs that it had.
    pub fn next_epoch(&mut self, broker: i32) -> i64 {
        let epoch = self.epochs.get(&broker).copied().unwrap_or(0).saturating_add(1);
        if let Err(error) = self.files.put(BROKERS, &broker.to_string(), &BrokerRecord { broker, epoch }) {
            warn!(broker, %error, "this start is not counted");
        }
        self.epochs.insert(broker, epoch);
        epoch
    }

    /// A broker as it is.
    pub fn set_broker(&mut self, id: i32, info: BrokerInfo, broker: Broker) {
        self.brokers.insert(id, (info.clone(), broker.clone()));
        self.assembler.set_broker(id, info);
        self.controller.apply_broker(id, Some(Broker { deleted_for_good: self.purged.clone(), ..broker }));
    }

    /// A broker that runs is to be rid of what it leads, or does not run any more.
    pub fn change_broker(&mut self, id: i32, liveness: Liveness, draining: bool) {
        if let Some((info, broker)) = self.brokers.get(&id).cloned() {
            let info = BrokerInfo { alive: liveness == Liveness::Alive, ..info };
            self.set_broker(id, info, Broker { liveness, draining, ..broker });
        }
    }

    /// The partitions that a broker cannot serve.
    pub fn set_offline(&mut self, id: i32, offline: BTreeSet<PartitionKey>) {
        if let Some((info, broker)) = self.brokers.get(&id).cloned() {
            let offline = Offline::These(offline);
            let info = BrokerInfo { offline: Arc::new(offline.clone()), ..info };
            self.set_broker(id, info, Broker { offline, ..broker });
        }
    }

    /// Whether no object was ever made here.
    pub fn is_fresh(&self) -> bool {
        self.fresh
    }

    /// How far the log of Kafka's metadata was read before.
    pub fn kafka_position(&self) -> Option<&str> {
        self.kafka_position.as_deref()
    }

    /// Makes every decision that is due, and writes what follows from it.
    pub fn decide(&mut self) -> Result<(), FileError> {
        for _ in 0..MAX_ROUNDS {
            self.vouch();
            let plan = self.controller.plan(Timestamp::now());
            self.keep_settled();
            if plan == Plan::default() {
                self.forget_purged();
                return Ok(());
            }
            self.carry_out(plan)?;
        }
        warn!("decisions did not come to an end in {MAX_ROUNDS} rounds; going on at the next change");
        Ok(())
    }

    /// Which brokers run in this process is known at first hand.
    fn vouch(&mut self) {
        let runs = self.brokers.iter().filter(|(_, (_, broker))| broker.liveness == Liveness::Alive);
        let word = runs.map(|(id, (_, broker))| (*id, broker.generation)).collect();
        self.controller.confirm_alive(word);
    }

    /// Makes leaders' changes; each is made on the state that it names, or not at all (rule 1).
    pub fn change_isr(&mut self, changes: &[IsrChange]) -> Vec<Outcome> {
        let states = changes.iter().map(|change| (change.key, &change.change.old, &change.change.new));
        let (writes, done) = self.controller.swap(states);
        if let Err(error) = self.write_partitions(writes) {
            warn!(%error, "in-sync replicas cannot be changed");
            return vec![Outcome::Unknown; changes.len()];
        }
        done.into_iter().map(|done| if done { Outcome::Succeeded } else { Outcome::Conflict }).collect()
    }

    /// Applies leaders' changes of remote states.
    pub fn change_remote(&mut self, changes: &[RemoteChange]) -> Result<(), FileError> {
        let writes = self.controller.change_remote(changes);
        self.write_partitions(writes)
    }

    /// Decides on elections and moves.
    pub fn controller(&mut self) -> &mut Controller {
        &mut self.controller
    }

    /// When something is to be decided although nothing changed.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.controller.next_deadline()
    }

    /// Elections that a client asks for; they are held by [`Store::decide`].
    pub fn ask_elections(&mut self, topic: Uuid, wishes: Vec<Wish>) {
        self.controller.ask_elections(topic, wishes);
    }

    /// Writes KafkaPartitions objects, and shows those that are written.
    fn write_partitions(&mut self, writes: Vec<ChunkWrite>) -> Result<(), FileError> {
        let cluster = self.cluster.metadata.name.clone().unwrap_or_default();
        let object = |write: &ChunkWrite| {
            let name = names::partitions_object(&cluster, write.chunk);
            KafkaPartitions::new(&name, write.spec.clone())
        };
        let objects: Vec<KafkaPartitions> = writes.iter().map(object).collect();
        let named: Vec<(&str, &KafkaPartitions)> = objects
            .iter()
            .map(|object| (object.metadata.name.as_deref().unwrap_or_default(), object))
            .collect();
        if let Err(error) = self.files.put_all(PARTITIONS, &named) {
            writes.iter().for_each(|write| self.controller.chunk_failed(write));
            return Err(error);
        }
        for (write, object) in writes.into_iter().zip(&objects) {
            self.assembler.apply_partitions(object);
            self.controller.apply_chunk(write.chunk, write.spec);
        }
        Ok(())
    }

    fn carry_out(&mut self, plan: Plan) -> Result<(), FileError> {
        self.write_partitions(plan.chunks)?;
        for answer in &plan.answers {
            self.take_out(answer)?;
        }
        for write in plan.topics {
            if let Some(object) = self.topics.get(&write.name) {
                let mut object = object.as_ref().clone();
                object.status = Some(write.status);
                match write.id {
                    Some(id) => {
                        let annotations = object.metadata.annotations.get_or_insert_default();
                        annotations.insert(names::TOPIC_ID.to_owned(), id.to_string());
                        self.put_topic(object)?;
                    }
                    None => self.show_topic(Arc::new(object)),
                }
            }
            self.controller.status_done(&write.name);
        }
        for done in plan.wishes {
            if let Some(object) = self.topics.get(&done.name) {
                let mut object = object.as_ref().clone();
                object.metadata.annotations.iter_mut().for_each(|all| drop(all.remove(names::ELECT_LEADERS)));
                self.put_topic(object)?;
            }
            self.controller.election_request_done(&done.name);
        }
        plan.notes.iter().for_each(tell);
        Ok(())
    }

    /// Remembers which brokers have had their share of partitions: others join after a start with more of them.
    fn keep_settled(&mut self) {
        let settled = self.controller.summary().settled;
        let known = self.cluster.status.as_ref().and_then(|status| status.settled_brokers.as_ref());
        if known.is_some_and(|known| known.iter().eq(&settled)) {
            return;
        }
        let mut cluster = self.cluster.clone();
        cluster.status.get_or_insert_default().settled_brokers = Some(settled.iter().copied().collect());
        match self.files.put(CLUSTERS, &cluster.metadata.name.clone().unwrap_or_default(), &cluster) {
            Ok(()) => {
                self.cluster = cluster;
                self.controller.settle(settled);
            }
            Err(error) => warn!(%error, "it is not remembered which brokers have their share of partitions"),
        }
    }

    /// Takes the annotation of a request that is carried out from its KafkaTopic.
    fn take_out(&mut self, answer: &HandledAnnotation) -> Result<(), FileError> {
        let Some(object) = self.topics.get(&answer.topic) else { return Ok(()) };
        let mut object = object.as_ref().clone();
        let says = |all: &BTreeMap<String, String>| all.get(answer.annotation) == Some(&answer.value);
        if let Some(annotations) = object.metadata.annotations.as_mut().filter(|all| says(all)) {
            annotations.remove(answer.annotation);
            self.put_topic(object)?;
        }
        Ok(())
    }

    fn show_cluster(&mut self) {
        // `min.insync.replicas` stays 1: on a laptop people stop two of three brokers, and go on writing.
        let mut usual = usual(self.cluster.spec.brokers);
        usual.retain(|name, _| name == "default.replication.factor");
        self.assembler.set_settings(Settings { usual: usual.clone(), ..self.settings.clone() });
        self.assembler.set_zones(self.cluster.spec.zones.clone().unwrap_or_default());
        let (authorization, quotas) = (self.cluster.spec.authorization.as_ref(), &self.quotas);
        self.assembler.change_users(|users| users.set_shared(authorization, quotas));
        let mut config = self.started.clone();
        config.extend(self.settings.all.clone());
        let mut others = self.broker_ids.clone();
        let first_broker = others.pop_first().unwrap_or(0);
        // Objects and logs lie in one directory: there is no older copy of the one beside the other.
        let mut cluster = Cluster {
            deleted_kept: kept_for(&config),
            config,
            first_broker,
            restored: None,
            names_ids: false,
            usual,
            ..Cluster::from(&self.cluster)
        };
        if !others.is_empty() {
            // Ids need not be in a row, as those of a pool need not.
            (cluster.brokers, cluster.pooled) = (1, others);
        }
        self.controller.apply_cluster(Some(cluster));
    }
}

/// The KafkaCluster of a process to which none was applied.
fn own_cluster(files: &ObjectFiles, id: Uuid) -> Result<KafkaCluster, FileError> {
    let storage = Storage {
        size: Quantity("1Gi".to_owned()),
        volumes: 1,
        storage_class_name: None,
        delete_with_cluster: false,
    };
    let mut cluster = KafkaCluster::new(OWN_CLUSTER, KafkaClusterSpec::new(1, storage));
    cluster.metadata.uid = Some(id.to_string());
    files.put(CLUSTERS, OWN_CLUSTER, &cluster)?;
    Ok(cluster)
}

fn tell(note: &Note) {
    let topic = note.topic.as_deref().unwrap_or("-");
    if note.warning {
        warn!(topic, reason = note.reason, "{}", note.message);
    } else {
        info!(topic, reason = note.reason, "{}", note.message);
    }
}
