//! From what the watches show to the picture of the cluster. No I/O and no clock: the time comes in.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::{coordination::v1::Lease, core::v1::Secret};
use kube::ResourceExt as _;
use milena_control::{
    Lineage,
    assembler::Assembler,
    cluster::{BrokerInfo, ClusterImage, Features, Settings},
};
use milena_controller::{
    Liveness,
    lease::{Instant, LeaseSnapshot, Leases, Verdict},
};
use milena_crds::{
    KafkaCluster, KafkaTopic, KafkaUser, credentials::UserCredentials, mirror::MIRRORS_KEY, names,
    restore::Declared, topic::requests::Remembers as _,
};
use milena_internal::{Endpoint, introduction::members, read_operator};
use parking_lot::RwLock;
use tokio::sync::watch;
use tracing::warn;
use uuid::Uuid;

use super::{
    catch_up::Versions,
    index::{Index, expected_partitions},
    isr::Objects,
    lease::record,
    place::Place,
    plans,
    watches::{Change, ObjectChange, operator_judges},
};

/// What the objects of a cluster say together.
pub struct Picture {
    place: Place,
    /// Where the others reach this broker, and by which key they know it.
    endpoint: Endpoint,
    assembler: Assembler,
    /// Renewals are not watched: a broker lives unless it is among the `gone`.
    operator_judges: bool,
    /// Brokers whose Leases say that they are gone.
    gone: BTreeSet<i32>,
    leases: Leases,
    /// Before that, others have not had the time to renew since the API server is back.
    blind_until: Instant,
    /// Brokers with a Lease, as they are believed to be.
    brokers: BTreeMap<i32, BrokerInfo>,
    /// Brokers that the KafkaCluster asks for; none before it was seen.
    wanted: Option<BTreeSet<i32>>,
    topics: Arc<RwLock<Index>>,
    objects: Arc<RwLock<Objects>>,
    lineage: watch::Sender<Lineage>,
    listed: Listed,
    versions: Versions,
    /// Something was seen that brokers are to be judged by at once.
    unjudged: bool,
    next_judgement: Instant,
}

/// Brokers are judged so often where nothing happens.
const JUDGED: Duration = Duration::from_secs(1);

/// Of which kinds the first list is complete.
#[derive(Default)]
struct Listed {
    cluster: bool,
    topics: bool,
    partitions: bool,
    leases: bool,
    users: bool,
    credentials: bool,
}

impl Picture {
    /// A picture in which there is this broker alone. `topics` is kept in line with the KafkaTopics, and
    /// `objects` with the KafkaPartitions.
    pub fn new(
        place: Place,
        endpoint: Endpoint,
        topics: Arc<RwLock<Index>>,
        objects: Arc<RwLock<Objects>>,
    ) -> Picture {
        let mut picture = Picture {
            assembler: Assembler::default(),
            operator_judges: false,
            gone: BTreeSet::new(),
            leases: Leases::default(),
            blind_until: Instant::ZERO,
            brokers: BTreeMap::new(),
            wanted: None,
            topics,
            objects,
            lineage: watch::Sender::default(),
            listed: Listed::default(),
            versions: Versions::default(),
            unjudged: false,
            next_judgement: Instant::ZERO,
            place,
            endpoint,
        };
        picture.show_brokers();
        picture
    }

    /// Whether every kind was listed: before that, what is missing says nothing.
    pub fn is_complete(&self) -> bool {
        let Listed { cluster, topics, partitions, leases, users, credentials } = self.listed;
        cluster && topics && partitions && leases && users && credentials
    }

    /// Everything is being listed anew: until that is done the picture is not complete.
    pub fn list_anew(&mut self) {
        self.listed = Listed::default();
    }

    /// The picture as it is now.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.assembler.image()
    }

    /// Returns how far each watch has been applied to the image.
    pub fn versions(&self) -> Versions {
        self.versions
    }

    /// Which objects the cluster is made of, now and later.
    pub fn lineage(&self) -> watch::Receiver<Lineage> {
        self.lineage.subscribe()
    }

    /// Whether what was deleted by the deletion of that KafkaTopic is still there, and has no other one since.
    pub fn is_leaving(&self, topic: Uuid, uid: Uuid) -> bool {
        let image = self.assembler.image();
        let is_back =
            || self.topics.read().by_id(topic).is_some_and(|(_, entry)| entry.uid != uid.to_string());
        image.known.contains(&topic) && !image.deleted.contains(&topic) && !is_back()
    }

    /// Takes a change in.
    pub fn apply_change(&mut self, change: Change, now: Instant) {
        match change {
            Change::Cluster(ObjectChange::Reached(version)) => self.versions.cluster = version,
            Change::Topic(ObjectChange::Reached(version)) => self.versions.topics = version,
            Change::Partitions(ObjectChange::Reached(version)) => self.versions.partitions = version,
            Change::User(ObjectChange::Reached(version)) => self.versions.users = version,
            Change::Credentials(ObjectChange::Reached(version)) => self.versions.credentials = version,
            Change::Lease(ObjectChange::Reached(_)) => {}
            Change::Cluster(ObjectChange::Applied(cluster)) => self.apply_cluster(&cluster, now),
            // Brokers serve on without their KafkaCluster; Kubernetes stops them when they are to go.
            Change::Cluster(ObjectChange::Gone(_) | ObjectChange::Broken | ObjectChange::Refused) => {}
            Change::Cluster(ObjectChange::Listed) => self.listed.cluster = true,
            Change::Topic(ObjectChange::Applied(topic)) => self.apply_topic(&topic),
            Change::Topic(ObjectChange::Gone(name)) => {
                let former = self.topics.write().remove(&name);
                self.forget_topic(former);
            }
            Change::Topic(ObjectChange::Listed) => self.listed.topics = true,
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
            Change::Lease(ObjectChange::Applied(lease)) => self.apply_lease(&lease, now),
            Change::Lease(ObjectChange::Gone(name)) => self.remove_lease(&name),
            Change::Lease(ObjectChange::Listed) => self.listed.leases = true,
            Change::Lease(ObjectChange::Broken | ObjectChange::Refused) => self.leases.watch_broken(now),
            Change::Topic(ObjectChange::Broken | ObjectChange::Refused)
            | Change::Partitions(ObjectChange::Broken | ObjectChange::Refused)
            | Change::User(ObjectChange::Broken)
            | Change::Credentials(ObjectChange::Broken) => {}
            Change::User(ObjectChange::Applied(user)) => self.apply_user(&user),
            Change::User(ObjectChange::Gone(name)) => {
                self.assembler.change_users(|users| users.remove(&name));
            }
            Change::User(ObjectChange::Listed | ObjectChange::Refused) => self.listed.users = true,
            Change::Credentials(ObjectChange::Applied(secret)) => {
                self.assembler.change_users(|users| users.set_credentials(credentials(&secret)));
                plans::read(&secret).into_iter().for_each(|plans| self.assembler.set_mirrors(plans));
            }
            // Plans stay until the operator has made another.
            Change::Credentials(ObjectChange::Gone(_)) => {
                self.assembler.change_users(|users| users.set_credentials(std::iter::empty()));
            }
            Change::Credentials(ObjectChange::Listed | ObjectChange::Refused) => {
                self.listed.credentials = true;
            }
        }
    }

    /// Believes of every broker what its Lease says by now. A renewal is no reason to judge all the others.
    pub fn judge_brokers(&mut self, now: Instant) {
        if !self.unjudged && now < self.next_judgement {
            return;
        }
        self.unjudged = false;
        self.next_judgement = now.saturating_add(JUDGED);
        if self.operator_judges {
            for (id, broker) in &mut self.brokers {
                broker.alive = !self.gone.contains(id);
            }
        } else {
            self.judge_by_renewals(now);
        }
        self.show_brokers();
    }

    /// This broker's own Lease tells which side is away: unless it goes on being renewed on time it is the API server, and no expiry is
    /// believed then that was not believed before.
    fn judge_by_renewals(&mut self, now: Instant) {
        let is_held_up = self.leases.is_held_up(self.place.broker, now);
        match self.leases.judge(now) {
            Verdict::Brokers(verdicts) => {
                for (id, broker) in &mut self.brokers {
                    match verdicts.get(id) {
                        Some(Liveness::Alive) => broker.alive = true,
                        Some(Liveness::Dead) if is_held_up && !self.leases.is_gone(*id) => {}
                        Some(Liveness::Dead) => broker.alive = false,
                        Some(Liveness::Unknown) | None => {}
                    }
                }
            }
            Verdict::Suspicious(expired) if expired.contains(&self.place.broker) => {
                self.blind_until = now.saturating_add(record::DURATION);
            }
            Verdict::Suspicious(expired) if now >= self.blind_until && !is_held_up => {
                for id in expired {
                    if let Some(broker) = self.brokers.get_mut(&id) {
                        broker.alive = false;
                    }
                }
            }
            Verdict::Suspicious(_) => {}
        }
        let expiry = self.leases.next_expiry(now).unwrap_or(Instant::MAX);
        self.next_judgement = expiry.min(self.next_judgement);
    }

    /// When to judge again if nothing changes.
    pub fn next_judgement(&self) -> Instant {
        self.next_judgement
    }

    fn apply_cluster(&mut self, cluster: &KafkaCluster, now: Instant) {
        if std::mem::replace(&mut self.operator_judges, operator_judges(cluster)) {
            // What is known of renewals is old.
            self.leases.watch_broken(now);
        }
        let takes_over = cluster.annotations().get(names::TAKES_OVER).map(|uid| uid.trim().to_owned());
        self.lineage
            .send_modify(|lineage| (lineage.cluster, lineage.takes_over) = (cluster.uid(), takes_over));
        if let Some(id) = cluster.cluster_id() {
            self.assembler.set_cluster_id(Arc::from(id));
        }
        self.assembler.set_settings(Settings::of(&cluster.spec));
        self.assembler.set_zones(cluster.spec.zones.clone().unwrap_or_default());
        self.assembler.change_users(|users| users.apply_cluster(&cluster.spec));
        let declared = Declared::of(cluster.clone().with_open_requests().metadata.annotations.as_ref());
        self.assembler.set_declared(declared.map(|declared| declared.id));
        self.wanted = Some(cluster.spec.broker_ids());
        self.unjudged = true;
    }

    fn apply_topic(&mut self, topic: &KafkaTopic) {
        if topic.cluster_name() != self.place.cluster {
            // It may have been ours, without partitions.
            let former = self.topics.write().remove(&topic.name_any());
            return self.forget_topic(former);
        }
        let difference = self.topics.write().apply(topic);
        self.forget_topic(difference.former);
        if difference.changed {
            // An ordinary topic from before this broker's start is served even if the state of its last partitions is missing.
            let must_be_whole = self.listed.topics || names::is_internal(topic.topic_name());
            let min_partitions = if must_be_whole { expected_partitions(topic) } else { 0 };
            self.assembler.apply_topic_expecting(topic, min_partitions);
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
        }
    }

    fn apply_lease(&mut self, lease: &Lease, now: Instant) {
        let Some(id) = names::broker_of_lease(&self.place.cluster, &lease.name_any()) else { return };
        let Some(mut broker) = broker_info(lease) else { return };
        // A Lease that was restored from another namespace would send clients to the cluster there.
        let namespace = broker.host.as_deref().and_then(|host| host.strip_suffix(".svc")?.rsplit('.').next());
        if namespace.is_some_and(|namespace| namespace != self.place.namespace) {
            return;
        }
        // They stay when the Lease is deleted: a broker that is scaled away may have written the current token.
        if let Some(tokens) = record::owner_tokens(lease) {
            self.lineage
                .send_if_modified(|lineage| lineage.owner_tokens.insert(id, tokens.clone()) != Some(tokens));
        }
        let spec = lease.spec.clone().unwrap_or_default();
        let epoch = i64::from(record::epoch(lease));
        let stamp = spec.renew_time.map(|time| time.0.to_string()).unwrap_or_default();
        let seconds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let duration = seconds.map_or(record::DURATION, Duration::from_secs);
        // What is seen first may come from a list, and be old.
        self.leases.observe(id, &LeaseSnapshot { epoch, stamp: &stamp, duration }, false, now);
        let gone = record::says_gone(lease);
        if gone {
            self.leases.gone(id, epoch);
            self.gone.insert(id);
        } else {
            self.gone.remove(&id);
        }
        broker.alive = self.brokers.get(&id).is_none_or(|known| known.alive);
        // A renewal by a broker that is believed to be alive says nothing new.
        self.unjudged |= gone || !broker.alive || self.brokers.get(&id) != Some(&broker);
        self.brokers.insert(id, broker);
    }

    fn remove_lease(&mut self, name: &str) {
        if let Some(id) = names::broker_of_lease(&self.place.cluster, name) {
            self.leases.removed(id);
            self.gone.remove(&id);
            self.brokers.remove(&id);
            self.unjudged = true;
        }
    }

    /// Shows clients the brokers that are there, or that are wanted and may come back; this one always.
    fn show_brokers(&mut self) {
        let stays = |id: &i32, broker: &BrokerInfo| {
            broker.alive || self.wanted.as_ref().is_none_or(|wanted| wanted.contains(id))
        };
        let mut shown: BTreeMap<i32, BrokerInfo> = self
            .brokers
            .iter()
            .filter(|(id, broker)| stays(id, broker))
            .map(|(id, info)| (*id, info.clone()))
            .collect();
        shown.insert(self.place.broker, self.myself());
        for id in self.assembler.brokers() {
            if !shown.contains_key(&id) {
                self.assembler.remove_broker(id);
            }
        }
        for (id, broker) in shown {
            self.assembler.set_broker(id, broker);
        }
    }

    fn myself(&self) -> BrokerInfo {
        let told = self.brokers.get(&self.place.broker);
        let zone = || told?.rack.clone();
        BrokerInfo {
            host: Some(Arc::from(self.place.host())),
            port: names::KAFKA_PORT,
            pod_ip: self.place.pod_ip.as_deref().map(Arc::from),
            rack: self.place.rack.as_deref().map(Arc::from).or_else(zone),
            alive: true,
            offline: told.map(|told| told.offline.clone()).unwrap_or_default(),
            features: Features::own(),
            internal: Some(self.endpoint),
            operator: told.and_then(|told| told.operator),
        }
    }
}

/// The entries of a Secret; one that cannot be read takes no other with it.
fn credentials(secret: &Secret) -> impl Iterator<Item = UserCredentials> {
    let entries = secret.data.iter().flatten().filter(|(key, _)| *key != MIRRORS_KEY);
    entries.filter_map(|(key, entry)| match serde_json::from_slice(&entry.0) {
        Ok(credentials) => Some(credentials),
        Err(error) => {
            // Its text may quote what stands there.
            let error = error.classify();
            warn!(
                key,
                ?error,
                "what a user's password is checked against cannot be read: they cannot log in with it"
            );
            None
        }
    })
}

/// A broker as its Lease describes it; none where it has no endpoint that can be read.
fn broker_info(lease: &Lease) -> Option<BrokerInfo> {
    let (host, port) = lease.annotations().get(names::ENDPOINT)?.rsplit_once(':')?;
    // What the operator knows of the node counts where the broker itself knows nothing.
    let mut rack = [names::RACK, names::ZONE].iter().filter_map(|name| lease.annotations().get(*name));
    let rack = rack.find(|rack| !rack.is_empty());
    let offline = lease.annotations().get(names::OFFLINE_PARTITIONS).and_then(|text| text.parse().ok());
    let note = |name: &str| lease.annotations().get(name);
    let epoch = record::epoch(lease);
    let internal = note(names::INTERNAL_ENDPOINT).and_then(|text| Endpoint::read(text, epoch));
    // Where a broker of the first release has taken over, which says nothing of them, they are those of a former life.
    let features = note(names::FEATURES).filter(|_| internal.is_some());
    Some(BrokerInfo {
        host: Some(Arc::from(host)),
        port: port.parse().ok()?,
        pod_ip: lease.annotations().get(names::POD_IP).map(|address| Arc::from(address.as_str())),
        rack: rack.map(|rack| Arc::from(rack.as_str())),
        alive: true,
        offline: offline.map(Arc::new).unwrap_or_default(),
        features: features.and_then(|text| text.parse().ok()).unwrap_or_default(),
        internal,
        operator: note(names::OPERATOR_KEY).and_then(|text| read_operator(text, epoch)),
    })
}

#[cfg(test)]
mod tests;
