//! This broker's Lease: taken at the start, renewed every second, given back at a clean stop.
//!
//! A Lease is a hint to others and no fence: a broker that cannot renew goes on serving (rule 10). It has a thread of
//! its own, because the threads that serve clients may all stand in a slow disk for longer than a Lease lasts.

pub mod record;
pub mod snapshots;
mod witness;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use k8s_openapi::{
    api::coordination::v1::Lease, apimachinery::pkg::apis::meta::v1::OwnerReference, jiff::Timestamp,
};
use kube::{Api, Client, Resource as _, api::PostParams};
use milena_crds::{KafkaCluster, partition::Offline};
use milena_kubeclient::{Access, Patience};
use milena_storage::LogDir;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tracing::{error, info, warn};
use uuid::Uuid;

use super::{
    AGENT, MANAGER,
    forbidden::Forbidden,
    outage::{Outage, causes},
    place::Place,
    refusal,
};
use record::{DURATION, Holder, LeaseReport, Life, Phase, epoch, next_epoch};
use snapshots::{Found, Snapshot, marked};

/// How often the Lease is renewed.
const PERIOD: Duration = Duration::from_secs(1);
/// A read that takes longer is given up, and so is a write unless writes are slow.
const ATTEMPT: Duration = Duration::from_secs(2);

/// What is known of the registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Registered {
    /// The broker epoch; none before the first registration of this life.
    pub epoch: Option<i32>,
    /// Whether the last attempt to write the Lease succeeded.
    pub reachable: bool,
    /// How often the API server showed an older version of the Lease than before: etcd was restored.
    pub restores: u32,
    /// The data directories were put back from a snapshot, or may have been.
    pub outdated: Option<Snapshot>,
}

/// Tells the operator, by the Lease, what this broker was shown and is older than what it remembers.
pub struct Reporter(watch::Sender<LeaseReport>);

impl Reporter {
    /// What was shown, after so many restores, was compared with what is remembered: `older` is of these partitions.
    /// Before that the Lease is neither taken nor renewed, so that no operator elects a broker before it has told.
    pub fn compared(&self, older: Offline, restores: u32) {
        self.0.send_if_modified(|report| {
            let new = LeaseReport { older, compared: Some(restores), ..report.clone() };
            let changed = *report != new;
            *report = new;
            changed
        });
    }

    /// Deletions that are for good are named until they have come to their end.
    pub fn forget_deletions(&self, is_leaving: impl Fn(Uuid, Uuid) -> bool) {
        self.0.send_if_modified(|report| {
            let before = report.deleted_for_good.0.len();
            report.deleted_for_good.0.retain(|topic, uid| is_leaving(*topic, *uid));
            report.deleted_for_good.0.len() != before
        });
    }
}

/// The running registration. Dropped, it leaves the Lease to expire.
pub struct Registration {
    report: watch::Sender<LeaseReport>,
    state: watch::Receiver<Registered>,
    /// What moves lack, for the next renewal: it is no reason for one.
    to_send: Arc<AtomicU64>,
}

impl Registration {
    /// Begins to register and renew, on a thread of its own. `remembered`: the broker epoch of the last life; `dirs`: where
    /// its data is.
    ///
    /// # Errors
    /// There is no thread to be had.
    pub fn start(
        api_server: Access,
        life: Life,
        remembered: i32,
        (dirs, found): (Vec<Arc<LogDir>>, Found),
    ) -> std::io::Result<Registration> {
        let (report, reports) = watch::channel(LeaseReport::default());
        let (states, state) = watch::channel(Registered::default());
        let to_send = Arc::new(AtomicU64::new(0));
        let lacking = Arc::clone(&to_send);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        thread::Builder::new().name("lease".to_owned()).spawn(move || {
            runtime.block_on(async {
                match milena_kubeclient::client(&api_server, AGENT) {
                    Ok(client) => {
                        let keeper = Keeper::new(client, life, (remembered, dirs, found), states);
                        keeper.run(reports, &lacking).await;
                    }
                    Err(error) => error!(%error, "no Lease: no client can be made for the API server"),
                }
            });
        })?;
        Ok(Registration { report, state, to_send })
    }

    /// What is known of the registration, and a signal at each change.
    pub fn state(&self) -> watch::Receiver<Registered> {
        self.state.clone()
    }

    /// Tells the operator of older states.
    pub fn reporter(&self) -> Reporter {
        Reporter(self.report.clone())
    }

    /// Tells the operator that this broker wants to be rid of its leadership.
    pub fn drain(&self) {
        self.report.send_modify(|report| report.phase = Phase::Draining);
    }

    /// Tells the operator which partitions others are to lead.
    pub fn cannot_serve(&self, offline: Offline) {
        self.report
            .send_if_modified(|report| std::mem::replace(&mut report.offline, offline.clone()) != offline);
    }

    /// Tells the operator that a topic, deleted by the deletion of that KafkaTopic, is not to be kept.
    pub fn delete_for_good(&self, topic: Uuid, uid: Uuid) {
        self.report.send_if_modified(|report| report.deleted_for_good.0.insert(topic, uid) != Some(uid));
    }

    /// Tells the operator, with the next renewal, how many bytes replicas that are being added lack.
    pub fn lacks(&self, bytes: u64) {
        self.to_send.store(bytes, Ordering::Relaxed);
    }

    /// Tells the operator how this broker fares with its bucket.
    pub fn report_object_storage(&self, state: String) {
        self.report.send_if_modified(|report| report.object_storage.replace(state.clone()) != Some(state));
    }

    /// Publishes this broker's bucket ownership tokens in its Lease.
    pub fn share_owner_tokens(&self, tokens: Vec<Uuid>) {
        self.report
            .send_if_modified(|report| std::mem::replace(&mut report.owner_tokens, tokens.clone()) != tokens);
    }

    /// Tells the operator that this broker is willing to lead again.
    pub fn serve(&self) {
        self.report.send_if_modified(|report| {
            let drained = report.phase == Phase::Draining;
            if drained {
                report.phase = Phase::Serving;
            }
            drained
        });
    }

    /// Gives the Lease back. Ends when that is done, or has failed.
    pub async fn release(&self) {
        self.report.send_modify(|report| report.phase = Phase::Stopped);
        let mut state = self.state.clone();
        // The sender goes with the thread.
        while state.changed().await.is_ok() {}
    }
}

/// Why a Lease could not be written.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{}", causes(.0))]
    Api(#[from] kube::Error),
    #[error("the API server does not answer in time")]
    Silent,
    #[error(
        "the API server has gone back in time: etcd was restored from a backup. Everything is listed anew"
    )]
    BackInTime,
    #[error("there is no KafkaCluster of that name")]
    NoCluster,
    #[error("{0}")]
    Outdated(Snapshot),
    #[error("another process, {0}, holds the Lease of this broker in a later broker epoch")]
    Superseded(String),
}

/// Keeps one Lease.
struct Keeper {
    leases: Api<Lease>,
    clusters: Api<KafkaCluster>,
    life: Life,
    /// The highest broker epoch known; this life's own once it is registered.
    remembered: i32,
    dirs: Vec<Arc<LogDir>>,
    found: Found,
    states: watch::Sender<Registered>,
    /// The Lease as this life wrote it last.
    held: Option<Lease>,
    /// Its annotations, which are known beyond an attempt that failed.
    written: BTreeMap<String, String>,
    patience: Patience,
    /// A Lease of a process that took this life's place, and when it was first seen like that.
    rival: Option<(Lease, Instant)>,
    outage: Outage,
    forbidden: Forbidden,
    /// The highest resourceVersion of the Lease, and how often a lower one came after it.
    version: u64,
    restores: u32,
}

impl Keeper {
    fn new(
        client: Client,
        life: Life,
        (remembered, dirs, found): (i32, Vec<Arc<LogDir>>, Found),
        states: watch::Sender<Registered>,
    ) -> Keeper {
        let namespace = life.place.namespace.clone();
        Keeper {
            leases: Api::namespaced(client.clone(), &namespace),
            clusters: Api::namespaced(client, &namespace),
            life,
            remembered,
            dirs,
            found,
            states,
            held: None,
            written: BTreeMap::new(),
            patience: Patience::new(ATTEMPT),
            rival: None,
            outage: Outage::default(),
            forbidden: Forbidden::default(),
            version: 0,
            restores: 0,
        }
    }

    async fn run(mut self, mut reports: watch::Receiver<LeaseReport>, to_send: &AtomicU64) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut stops, mut last_took) = (reports.clone(), Duration::ZERO);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                changed = reports.changed() => if changed.is_err() { return },
            }
            let report = LeaseReport {
                to_send: to_send.load(Ordering::Relaxed),
                ..reports.borrow_and_update().clone()
            };
            if report.phase == Phase::Stopped {
                return self.release().await;
            }
            if report.compared != Some(self.restores) {
                continue;
            }
            let began = Instant::now();
            let done = tokio::select! {
                done = self.keep(&report) => done,
                () = stop_is_held_up(&mut stops) => Err(Failure::Silent),
            };
            let took = if done.is_ok() { began.elapsed() } else { Duration::ZERO };
            // Slow writes, one after the other, would each overtake the operator's write to this Lease, for ever.
            let slow = took.min(std::mem::replace(&mut last_took, took));
            if slow >= ATTEMPT {
                ticks.reset_after(slow + PERIOD);
            }
            self.note(done);
        }
    }

    /// Tells everybody how it went: the log once an outage, the others at once.
    fn note(&mut self, done: Result<(), Failure>) {
        let reachable = done.is_ok();
        let outdated = if let Err(Failure::Outdated(snapshot)) = done { Some(snapshot) } else { None };
        match done {
            Ok(()) => {
                self.forbidden.clear();
                if let Some(outage) = self.outage.ends() {
                    info!(?outage, "the Lease is renewed again");
                }
            }
            Err(failure @ (Failure::BackInTime | Failure::Outdated(_))) => {
                error!(lease = self.life.place.pod, "{failure}")
            }
            Err(Failure::Api(kube::Error::Api(status)))
                if status.code == 403 && !self.forbidden.persists(Instant::now()) =>
            {
                tracing::debug!(
                    error = status.message,
                    "writing the Lease is forbidden; waiting for the Role"
                );
            }
            Err(failure) if !self.outage.begins() => {
                tracing::debug!(%failure, "the Lease still cannot be renewed")
            }
            Err(failure @ Failure::Superseded(_)) => {
                error!(%failure, lease = self.life.place.pod, "no longer renewing; clients are still served");
            }
            Err(failure) => {
                warn!(%failure, lease = self.life.place.pod, "the Lease cannot be renewed; clients are still served");
            }
        }
        self.states.send_if_modified(|state| {
            let epoch = if reachable { Some(self.remembered) } else { state.epoch };
            let new = Registered { epoch, reachable, restores: self.restores, outdated };
            std::mem::replace(state, new) != new
        });
    }

    /// One renewal, or one attempt to register.
    async fn keep(&mut self, report: &LeaseReport) -> Result<(), Failure> {
        if let Some(held) = self.held.take() {
            match self.replace(held, self.remembered, report).await {
                Err(Failure::Api(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => {}
                done => return done,
            }
        }
        self.register(report).await
    }

    /// Takes the Lease as it is in the API server now.
    async fn register(&mut self, report: &LeaseReport) -> Result<(), Failure> {
        let registered = self.states.borrow().epoch;
        let lease = read(self.leases.get_opt(&self.life.place.pod)).await?;
        // A first write of this life may have succeeded without an answer.
        let is_mine = lease.as_ref().is_some_and(|lease| self.life.holder(lease) == Holder::Me);
        if registered.is_none()
            && !is_mine
            && let Some(snapshot) = self.found.judge(lease.as_ref(), Timestamp::now())
        {
            return Err(Failure::Outdated(snapshot));
        }
        let Some(lease) = lease else {
            // It was deleted; the epoch of this life is still its own.
            let epoch = registered.unwrap_or_else(|| next_epoch(None, self.remembered));
            self.note_epoch(epoch);
            return self.create(epoch, report).await;
        };
        if self.look_at_version(&lease) {
            return Err(Failure::BackInTime);
        }
        let epoch = match (self.life.holder(&lease), registered) {
            (Holder::Me, _) => epoch(&lease),
            (Holder::Other { identity, epoch }, Some(mine))
                if epoch > mine && !self.rival_is_gone(&lease) =>
            {
                return Err(Failure::Superseded(identity));
            }
            _ => next_epoch(Some(&lease), self.remembered),
        };
        self.note_epoch(epoch);
        self.replace(lease, epoch, report).await
    }

    /// Before the Lease has it: no later life than the one that the directories know of is registered because this process
    /// ended in between.
    fn note_epoch(&self, epoch: i32) {
        for dir in self.dirs.iter().filter(|dir| dir.failure().is_none()) {
            if let Err(error) = dir.note_broker_epoch(epoch) {
                warn!(%error, "the broker epoch is not noted: the next start will take the data for a copy");
            }
        }
    }

    /// Whether a Lease that another process took was not renewed for a whole duration, on this process's own clock.
    ///
    /// The newer process of a pod is the one that Kubernetes means: this one must not wrestle with it.
    fn rival_is_gone(&mut self, lease: &Lease) -> bool {
        match &self.rival {
            Some((seen, since)) if seen.spec == lease.spec => since.elapsed() >= DURATION,
            _ => {
                self.rival = Some((lease.clone(), Instant::now()));
                false
            }
        }
    }

    async fn create(&mut self, epoch: i32, report: &LeaseReport) -> Result<(), Failure> {
        let cluster =
            read(self.clusters.get_opt(&self.life.place.cluster)).await?.ok_or(Failure::NoCluster)?;
        let lease = self.life.first(epoch, owner(&cluster)?, Timestamp::now());
        let lease = marked(self.life.renewed(lease, epoch, report, Timestamp::now()), &self.dirs);
        let written = self.patience.wait_for(self.leases.create(&parameters(), &lease)).await;
        self.wrote(written.ok_or(Failure::Silent)??);
        Ok(())
    }

    async fn replace(&mut self, before: Lease, epoch: i32, report: &LeaseReport) -> Result<(), Failure> {
        let mut lease = self.life.renewed(before.clone(), epoch, report, Timestamp::now());
        record::label_renewal(&mut lease, &before, &self.written);
        // The mark is no news to other brokers.
        let lease = marked(lease, &self.dirs);
        let written =
            self.patience.wait_for(self.leases.replace(&self.life.place.pod, &parameters(), &lease)).await;
        self.wrote(written.ok_or(Failure::Silent)??);
        Ok(())
    }

    /// An API server's versions rise: where a Lease has a lower one than before, it is that of a restored backup.
    fn look_at_version(&mut self, lease: &Lease) -> bool {
        let version = lease.metadata.resource_version.as_deref().and_then(|text| text.parse::<u64>().ok());
        let Some(version) = version else { return false };
        let back = version < self.version;
        self.version = version;
        self.restores = self.restores.saturating_add(u32::from(back));
        back
    }

    fn wrote(&mut self, lease: Lease) {
        witness::compare_clocks(&lease);
        if self.look_at_version(&lease) {
            error!(lease = self.life.place.pod, "{}", Failure::BackInTime);
        }
        let epoch = epoch(&lease);
        if self.held.is_none() && self.states.borrow().epoch != Some(epoch) {
            info!(lease = self.life.place.pod, broker_epoch = epoch, generation = %self.life.generation, "registered");
            self.dirs.iter().for_each(|dir| dir.start_witness(false));
        }
        self.remembered = epoch;
        self.rival = None;
        self.written = lease.metadata.annotations.clone().unwrap_or_default();
        self.held = Some(lease);
    }

    /// Gives the Lease back, if it is this life's.
    async fn release(mut self) {
        let Some(held) = self.held.take() else { return };
        // A witness lets a broker replicate without taking the Lease, so it must not outlive the release (rule 3).
        if let Err(error) = self.dirs.iter().try_for_each(|dir| dir.remove_witness()) {
            return warn!(%error, "cannot remove the witness file; leaving the Lease to expire");
        }
        match timeout(ATTEMPT, self.write_release(held)).await {
            Ok(Ok(())) => info!(lease = self.life.place.pod, "the Lease is given back"),
            Ok(Err(error)) => {
                warn!(%error, "the Lease could not be given back; it expires");
                if !matches!(refusal::Failure::from(error), refusal::Failure::Unknown(_)) {
                    // The Lease is certainly still held.
                    self.dirs.iter().for_each(|dir| dir.start_witness(false));
                }
            }
            Err(_) => warn!("the Lease could not be given back, the API server does not answer; it expires"),
        }
    }

    /// Writes the released Lease, and retries if the operator has annotated it meanwhile.
    async fn write_release(&self, mut held: Lease) -> kube::Result<()> {
        loop {
            let lease = marked(self.life.released(held, self.remembered, Timestamp::now()), &self.dirs);
            match self.leases.replace(&self.life.place.pod, &parameters(), &lease).await {
                Err(kube::Error::Api(status)) if status.code == 409 => {
                    held = self.leases.get(&self.life.place.pod).await?;
                    if self.life.holder(&held) != Holder::Me {
                        return Err(kube::Error::Api(status));
                    }
                }
                result => return result.map(drop),
            }
        }
    }
}

/// No admission webhook holds a read up.
async fn read<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
    Ok(timeout(ATTEMPT, request).await.map_err(|_| Failure::Silent)??)
}

/// Ends when an attempt has had its usual time, and the broker has stopped.
async fn stop_is_held_up(reports: &mut watch::Receiver<LeaseReport>) {
    sleep(ATTEMPT).await;
    // Without a sender the broker is gone, too.
    let _ = reports.wait_for(|report| report.phase == Phase::Stopped).await;
}

/// The Lease that the last life left, if it left one; none where the API server does not say in time.
pub async fn left_behind(client: &Client, place: &Place) -> Option<Option<Lease>> {
    let leases: Api<Lease> = Api::namespaced(client.clone(), &place.namespace);
    timeout(ATTEMPT, leases.get_opt(&place.pod)).await.ok()?.ok()
}

fn parameters() -> PostParams {
    PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() }
}

fn owner(cluster: &KafkaCluster) -> Result<OwnerReference, Failure> {
    cluster.owner_ref(&()).ok_or(Failure::NoCluster)
}

/// A text that no other process has.
pub fn identity(pod: &str) -> String {
    format!("{pod}_{}", uuid::Uuid::new_v4())
}
