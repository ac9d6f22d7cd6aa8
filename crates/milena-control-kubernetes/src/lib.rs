//! ControlPlane by Kubernetes: the objects are in the API server, the operator decides.
//!
//! The broker tells where it is by its [`lease`], sees the cluster through [`watches`], from which [`picture`] makes the
//! picture that it serves by, and keeps that in its [`memory`]. What Kafka clients want changed it changes in the
//! [`topics`]' objects. It goes on serving while the API server is away.

mod catch_up;
mod copy;
mod elections;
mod follow;
mod forbidden;
mod index;
mod isr;
mod keys;
mod known_users;
mod lease;
mod listeners;
pub mod memory;
mod mirrors;
mod outage;
mod picture;
mod place;
mod plans;
mod refusal;
mod settings;
mod topics;
mod users;
mod watches;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use futures::{FutureExt as _, future::BoxFuture};
use k8s_openapi::jiff::Timestamp;
use kafka_protocol::ResponseError;
use kube::Client;
use milena_control::{
    Answered, ConfigChanges, ControlPlane, IsrChange, Lineage, Mirrored, NewTopic, Refusal, Scope,
    cluster::{ClusterImage, Entity, Topic},
    listeners::WantedListeners,
    quotas::{QuotaChanges, QuotaEntity},
    users::{AclChanges, CredentialEdit, UserEdit},
};
use milena_crds::{
    KafkaMirror, KafkaUserSpec,
    elections::Wish,
    mirror::Serving,
    moves::Moves,
    partition::{Generation, Offline, PartitionKey, PartitionState, RemoteChange},
};
use milena_internal::{Endpoint, KeyPair, keys::NoKeyPair};
use milena_kubeclient::{Access, LONGEST_WRITE};
use milena_storage::LogDirs;
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
};
use uuid::Uuid;

use catch_up::CatchUp;
use follow::Follower;
use isr::Isr;
use known_users::KnownUsers;
use lease::{Registration, record::Life, snapshots::Found};
use listeners::Listeners;
use memory::{Home, Memory, Remembered};
use mirrors::Mirrors;
use picture::Picture;
use plans::KnownPlans;
use settings::Settings;
use topics::Topics;
use users::Users;

pub use copy::CopyWatch;
pub use lease::{Registered, snapshots::Snapshot};
pub use place::{KubernetesArgs, Place};

/// Field manager of everything that brokers write.
const MANAGER: &str = "milena-broker";
/// This program's name to the API server.
const AGENT: &str = concat!("milena-broker/", env!("CARGO_PKG_VERSION"));

/// How long a connection to the API server may take.
const CONNECT: Duration = Duration::from_secs(5);
/// How long an answer of the API server may take to begin, that to a list or to the start of a watch, too.
const ANSWER: Duration = Duration::from_secs(15);
/// How long nothing may come of an answer that has begun: longer than a watch.
const SILENCE: Duration = Duration::from_secs(40);

/// Why a broker cannot take its place in the cluster.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// No client can be made from the configuration.
    #[error("no client can be made for the Kubernetes API server: {0}")]
    Client(#[from] milena_kubeclient::Error),
    /// What was seen last cannot be read.
    #[error(transparent)]
    Memory(#[from] memory::FileError),
    /// No thread can be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
    /// What the broker acknowledged last is not in the data, or may not be.
    #[error("{0}")]
    Outdated(Snapshot),
    /// The others could not know this broker.
    #[error(transparent)]
    Key(#[from] NoKeyPair),
    /// What follows the cluster ended.
    #[error("the cluster's objects cannot be followed")]
    Ended,
}

/// A broker's place in a cluster that Kubernetes keeps.
pub struct Kubernetes {
    client: Client,
    namespace: String,
    images: watch::Receiver<Arc<ClusterImage>>,
    catch_up: CatchUp,
    listeners: watch::Receiver<WantedListeners>,
    topics: Topics,
    settings: Settings,
    users: Users,
    mirrors: Mirrors,
    isr: Isr,
    owner: copy::Owner,
    lineage: watch::Receiver<Lineage>,
    registration: Registration,
    /// The key by which the others know this broker.
    key: KeyPair,
    /// Whether what was seen last is not on the disk.
    forgetful: Arc<AtomicBool>,
    /// What is remembered.
    remembered: Arc<ArcSwap<Remembered>>,
    /// In which leader epochs this broker led before it started.
    led: BTreeMap<PartitionKey, i32>,
    /// Ends with this.
    follower: Mutex<JoinSet<()>>,
}

impl Kubernetes {
    /// Registers the broker and waits for the first picture of the cluster: that of the API server, or, where it cannot
    /// be reached within two seconds, the one that the broker remembers in its log directories. A broker that may not go by what
    /// it remembers waits for the API server. `internal_port`: where other brokers and the operator will reach it.
    ///
    /// # Errors
    /// Nothing that waiting would help with; [`StartError::Outdated`] before anything was done.
    pub async fn start(
        place: Place,
        generation: Generation,
        dirs: &LogDirs,
        internal_port: u16,
        api_server: Access,
    ) -> Result<Kubernetes, StartError> {
        // A machine of the control plane that vanishes says nothing more, and TCP gives up after a quarter of an hour.
        let api_server =
            Access { connect: CONNECT, answer: Some(ANSWER), silence: Some(SILENCE), ..api_server };
        let client = milena_kubeclient::client(&api_server, AGENT)?;
        // For the writes that a cluster cannot do without, however long admission webhooks take. Each has a limit of its own:
        // silence would count from the answer before.
        let api_server = Access { answer: Some(LONGEST_WRITE), silence: None, ..api_server };
        let patient = milena_kubeclient::client(&api_server, AGENT)?;
        let (memory, found) =
            (Memory::open(Home::in_all(dirs), place.broker, generation)?, Found::new(dirs, generation));
        let mut left = lease::left_behind(&client, &place).await;
        if left.is_none() && found.has_past() && (found.is_copy() || memory.resume().is_none()) {
            tracing::warn!(
                "waiting for the API server: this broker cannot go by what it knew before it stopped"
            );
            while left.is_none() {
                tokio::time::sleep(Duration::from_millis(500)).await;
                left = lease::left_behind(&client, &place).await;
            }
        }
        if let Some(snapshot) = left.as_ref().and_then(|left| found.judge(left.as_ref(), Timestamp::now())) {
            return Err(StartError::Outdated(snapshot));
        }
        if found.is_witnessed() {
            dirs.opened().iter().for_each(|dir| dir.start_witness(true));
        }
        let needs_lease = found.has_past() && !found.is_witnessed();
        let unchecked = (left.is_none() && found.has_past()).then_some(found);
        let key = keys::of_this_life(dirs, left.is_some())?;
        let endpoint = Endpoint { port: internal_port, key: key.public() };
        let (api_client, namespace) = (client.clone(), place.namespace.clone());
        let index = Arc::new(RwLock::default());
        let life = Life { identity: lease::identity(&place.pod), place: place.clone(), generation, endpoint };
        let (forgetful, remembered, led) = (memory.behind(), memory.shared(), memory.led());
        let registration =
            Registration::start(api_server, life, memory.broker_epoch(), (dirs.opened().to_vec(), found))?;
        let owner = copy::Owner::default();
        let topics =
            Topics::new(client.clone(), &place.namespace, &place.cluster, &place.pod, Arc::clone(&index))
                .owned_by(owner.clone());
        let settings = Settings::new(client.clone(), &place);
        let (images, shown) = watch::channel(Arc::default());
        let users = Users::new(client.clone(), &place, shown.clone(), owner.clone());
        let known_users = dirs.opened().first().map(|dir| KnownUsers::of(dir.path()));
        let (first, seen) = oneshot::channel();
        let objects = Arc::new(RwLock::default());
        let isr = Isr::new(patient.clone(), &place, Arc::clone(&objects));
        let (versions, applied) = watch::channel(catch_up::Versions::default());
        let (catch_up, reader) =
            CatchUp::new(client.clone(), &place, applied, shown.clone(), Arc::clone(&index));
        let picture = Picture::new(place.clone(), endpoint, index, objects);
        let (lineage, reporter) = (picture.lineage(), registration.reporter());
        let mut tasks = JoinSet::new();
        tasks.spawn(reader.run());
        if let Some(known_users) = known_users.clone() {
            tasks.spawn(known_users.follow(shown.clone()));
        }
        let main = dirs.opened().first().ok_or(StartError::Ended)?;
        let plans = KnownPlans::remembered(main.path());
        let needs_users = Arc::new(AtomicBool::new(false));
        let follower = Follower {
            picture,
            memory,
            known_users,
            plans,
            images,
            versions,
            reporter,
            unchecked,
            needs_lease,
            needs_users: needs_users.clone(),
            first: Some(first),
        };
        tasks.spawn(follower.run(client.clone(), patient, place.clone(), registration.state()));
        seen.await.map_err(|_| StartError::Ended)?;
        let listeners = Listeners::remembered(main.path());
        let wanted = listeners.wanted();
        tasks.spawn(listeners.start(&client, &place, &registration.state(), needs_users).await);
        Ok(Kubernetes {
            client: api_client,
            namespace,
            images: shown,
            catch_up,
            listeners: wanted,
            topics,
            settings,
            users,
            mirrors: Mirrors::new(client, &place),
            isr,
            owner,
            lineage,
            registration,
            key,
            forgetful,
            remembered,
            led,
            follower: Mutex::new(tasks),
        })
    }

    /// The API server's client, and the namespace of the cluster.
    pub fn api_server(&self) -> (Client, &str) {
        (self.client.clone(), &self.namespace)
    }

    /// The broker epoch and whether the API server is reached, and a signal at each change.
    pub fn registration(&self) -> watch::Receiver<Registered> {
        self.registration.state()
    }

    /// Which objects the cluster is made of.
    pub fn lineage(&self) -> watch::Receiver<Lineage> {
        self.lineage.clone()
    }

    /// The key by which the others know this broker.
    pub fn key(&self) -> &KeyPair {
        &self.key
    }

    /// Asks the operator to move leadership away; it sees it in the Lease.
    pub fn drain(&self) {
        self.registration.drain();
    }

    /// This broker is willing to lead again.
    pub fn serve(&self) {
        self.registration.serve();
    }

    /// Gives the Lease back, after all is stopped and synced.
    pub async fn release(&self) {
        self.registration.release().await;
        // Waited for: it may be at a disk, and is to be gone before the runtime is.
        let mut follower = std::mem::take(&mut *self.follower.lock());
        follower.shutdown().await;
    }

    /// What is remembered shows topics, and not which objects they are.
    fn check_objects_known(&self) -> Result<(), Refusal> {
        if self.images.borrow().from_memory {
            let message = "The Kubernetes API server cannot be reached since this broker was started.";
            return Err(Refusal::new(ResponseError::NotController, message));
        }
        Ok(())
    }

    /// The id of the topic that clients see under that name.
    fn topic_id(&self, name: &str) -> Result<Uuid, Refusal> {
        self.check_objects_known()?;
        let image = self.images.borrow();
        image.topic(name).map(|topic| topic.id).ok_or_else(|| {
            Refusal::new(ResponseError::UnknownTopicOrPartition, format!("There is no topic '{name}'."))
        })
    }
}

impl ControlPlane for Kubernetes {
    fn image(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.images.clone()
    }

    fn catch_up<'a>(&'a self, scope: Scope<'a>) -> BoxFuture<'a, Result<(), Refusal>> {
        self.catch_up.wait(scope).boxed()
    }

    fn listeners(&self, _broker: i32) -> watch::Receiver<WantedListeners> {
        self.listeners.clone()
    }

    fn create_topic(&self, topic: NewTopic) -> BoxFuture<'_, Result<Uuid, Refusal>> {
        async move { self.topics.create(&topic).await }.boxed()
    }

    fn grow_topic(&self, name: &str, count: i32, assignment: Moves) -> BoxFuture<'_, Result<(), Refusal>> {
        let id = self.topic_id(name);
        async move { self.topics.grow(id?, count, &assignment).await }.boxed()
    }

    fn alter_topic(&self, name: &str, changes: ConfigChanges) -> BoxFuture<'_, Result<(), Refusal>> {
        let id = self.topic_id(name);
        async move { self.topics.alter(id?, &changes).await }.boxed()
    }

    fn give_to_mirror(&self, topic: Uuid, mirrored: Mirrored) -> BoxFuture<'_, Result<(), Refusal>> {
        async move { self.topics.give_to_mirror(topic, &mirrored).await }.boxed()
    }

    fn put_user(&self, object: &str, spec: Option<KafkaUserSpec>) -> BoxFuture<'_, Result<(), Refusal>> {
        let object = object.to_owned();
        async move { self.users.put(&object, spec).await }.boxed()
    }

    fn mirrors(&self) -> BoxFuture<'_, Result<Vec<KafkaMirror>, Refusal>> {
        self.mirrors.list().boxed()
    }

    fn set_serving(
        &self,
        mirror: &str,
        serving: Serving,
        without_source: bool,
    ) -> BoxFuture<'_, Result<(), Refusal>> {
        let mirror = mirror.to_owned();
        async move { self.mirrors.set_serving(&mirror, serving, without_source).await }.boxed()
    }

    fn alter_brokers(
        &self,
        broker: Option<i32>,
        changes: ConfigChanges,
    ) -> BoxFuture<'_, Result<(), Refusal>> {
        async move { self.settings.alter(broker.into(), &changes).await }.boxed()
    }

    fn alter_group(&self, group: &str, changes: ConfigChanges) -> BoxFuture<'_, Result<(), Refusal>> {
        let group = group.to_owned();
        async move { self.settings.alter(Entity::Group(&group), &changes).await }.boxed()
    }

    fn alter_acls(&self, user: &str, changes: AclChanges) -> BoxFuture<'_, Result<(), Refusal>> {
        let user = user.to_owned();
        async move { self.users.alter(&user, &UserEdit::Acls(changes)).await }.boxed()
    }

    fn alter_quotas(&self, entity: QuotaEntity, changes: QuotaChanges) -> BoxFuture<'_, Result<(), Refusal>> {
        async move { self.users.alter_quotas(entity, changes).await }.boxed()
    }

    fn alter_credentials(&self, user: &str, edit: CredentialEdit) -> BoxFuture<'_, Result<(), Refusal>> {
        let user = user.to_owned();
        async move { self.users.alter_credentials(&user, &edit).await }.boxed()
    }

    fn reassign(
        &self,
        name: &str,
        moves: Moves,
        replicas: Option<i32>,
    ) -> BoxFuture<'_, Result<(), Refusal>> {
        let id = self.topic_id(name);
        async move { self.topics.reassign(id?, &moves, replicas).await }.boxed()
    }

    fn change_isr<'a>(&'a self, changes: Vec<IsrChange>, answered: Answered<'a>) -> BoxFuture<'a, ()> {
        async move { self.isr.change(&changes, answered).await }.boxed()
    }

    fn change_remote(&self, changes: Vec<RemoteChange>) -> BoxFuture<'_, Result<(), Refusal>> {
        async move { self.isr.change_remote(&changes).await.map_err(Refusal::from) }.boxed()
    }

    fn cannot_serve(&self, _broker: i32, partitions: BTreeSet<PartitionKey>) {
        self.registration.cannot_serve(Offline::named(partitions));
    }

    fn delete_for_good(&self, topic: Uuid, uid: Uuid) {
        self.registration.delete_for_good(topic, uid);
    }

    fn report_object_storage(&self, state: String) {
        self.registration.report_object_storage(state);
    }

    fn share_owner_tokens(&self, tokens: Vec<Uuid>) {
        self.registration.share_owner_tokens(tokens);
    }

    fn lacks(&self, _broker: i32, bytes: u64) {
        self.registration.lacks(bytes);
    }

    fn elect_leaders(&self, topic: Uuid, wishes: Vec<Wish>) -> BoxFuture<'_, Result<(), Refusal>> {
        let known = self.check_objects_known();
        async move {
            known?;
            self.topics.elect(topic, &wishes).await
        }
        .boxed()
    }

    fn remembered(&self, key: &PartitionKey) -> Option<PartitionState> {
        self.remembered.load().state(key).cloned()
    }

    fn missing_topics(&self) -> Vec<Arc<Topic>> {
        self.remembered.load().missing().cloned().collect()
    }

    fn was_soft_deleted(&self, topic: Uuid) -> bool {
        self.remembered.load().was_soft_deleted(topic)
    }

    fn led_before(&self, key: &PartitionKey) -> i32 {
        self.led.get(key).copied().unwrap_or(-1)
    }

    fn is_remembered(&self) -> bool {
        !self.forgetful.load(Ordering::Acquire)
    }

    fn soft_delete_topic(&self, id: Uuid) -> BoxFuture<'_, Result<(), Refusal>> {
        let known = self.check_objects_known();
        async move {
            known?;
            self.topics.delete(id).await.map(drop)
        }
        .boxed()
    }

    fn delete_topic(&self, id: Uuid) -> BoxFuture<'_, Result<(), Refusal>> {
        let known = self.check_objects_known();
        async move {
            known?;
            // Only now, and of that object alone: what people delete through Kubernetes can be brought back.
            if let Some(uid) = self.topics.delete(id).await? {
                self.registration.delete_for_good(id, uid);
            }
            Ok(())
        }
        .boxed()
    }
}
