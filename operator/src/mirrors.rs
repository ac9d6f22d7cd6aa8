//! Reconciles KafkaMirrors: reads their Secrets, collects reports from brokers, and writes what
//! [`Mirrors::step`] decides.

mod records;
mod sources;
mod statuses;

use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use milena_controller::Liveness;
use milena_controller::mirrors::{MirrorStep, Mirrors, Now, Reports, WantedMirror, hibernated_status};
use milena_crds::KafkaMirror;
use milena_crds::mirror::{MirrorRecords, Phase};
use milena_crds::v1alpha1::KafkaCluster;
use tokio::time::{sleep, timeout};
use tracing::Instrument as _;

use crate::api::{owner, with_timeout};
use crate::broker_client::BrokerClient;
use crate::clock::Clock;
use crate::context::Context;
use crate::error::Error;
use crate::ownership::Owner;
use crate::reconciler;
use crate::state::{Handle, State};
use records::Records;
use sources::Sources;
use statuses::Statuses;

/// Exponential back-off after a failure. It starts short, because clients may be blocked during a cutover or
/// failback.
const RECONCILE_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(20))
    .with_max_delay(Duration::from_secs(2))
    .without_max_times();
/// Interval between checks whether the partition controller has reconciled the cluster at least once. Mirrors
/// are not reconciled before that, because the operator does not know the cluster's brokers yet.
const FIRST_PLAN_WAIT: Duration = Duration::from_millis(50);

/// Reconciles the mirrors of one cluster until the cluster is gone or the operator stops.
pub(crate) async fn run(handle: Arc<Handle>, context: Context, clock: Clock) {
    while context.wait_until_active().await && context.wait_for_mirror_cache().await && !handle.is_closed() {
        let mut task = Task {
            handle: &handle,
            context: &context,
            clock,
            broker_client: BrokerClient::new(context.identity.clone()),
            rounds: Mirrors::default(),
            records: Records::default(),
            sources: Sources::default(),
            statuses: Statuses::default(),
            reports: Reports::new(),
        };
        // Drop the in-memory mirror state when this operator replica loses leadership, because the state
        // would be stale when the replica leads again.
        tokio::select! {
            () = task.run() => return,
            () = context.wait_until_standby() => {}
        }
    }
}

struct Task<'a> {
    handle: &'a Handle,
    context: &'a Context,
    clock: Clock,
    broker_client: BrokerClient,
    rounds: Mirrors,
    records: Records,
    sources: Sources,
    statuses: Statuses,
    reports: Reports,
}

impl Task<'_> {
    /// Runs until the cluster is gone.
    async fn run(&mut self) {
        let mut waits = RECONCILE_BACKOFF.build();
        while !self.handle.is_closed() {
            let changed = self.handle.wake_mirrors.notified();
            let span = reconciler::span("mirrors", &self.handle.name);
            match self.reconcile().instrument(span).await {
                Ok(next) => {
                    waits = RECONCILE_BACKOFF.build();
                    drop(timeout(next, changed).await);
                }
                Err(error) => {
                    let (namespace, name) = &self.handle.name;
                    if !error.is_benign() {
                        tracing::warn!(namespace, name, %error, "failed to reconcile KafkaMirrors; retrying");
                    }
                    self.records.read_again();
                    sleep(waits.next().unwrap_or_default()).await;
                }
            }
        }
    }

    /// Advances the cluster's mirrors by one step. Returns the delay until the next step if nothing changes.
    async fn reconcile(&mut self) -> Result<Duration, Error> {
        let (cluster, objects) = {
            let state = self.handle.state();
            let is_leaving =
                state.cluster.as_ref().is_some_and(|one| one.metadata.deletion_timestamp.is_some());
            if !state.planned && !is_leaving {
                return Ok(FIRST_PLAN_WAIT);
            }
            let objects: Vec<Arc<KafkaMirror>> = state.mirrors.values().cloned().collect();
            (self.owner(&state).filter(|_| !is_leaving), objects)
        };
        let Some(cluster) = cluster else {
            self.records = Records::default();
            self.report_rejection(&objects, "the KafkaCluster is being deleted").await?;
            return Ok(Duration::MAX);
        };
        match self.step(&cluster, &objects).await {
            Err(Error::Refused(why)) if !objects.is_empty() => {
                self.report_rejection(
                    &objects,
                    &format!("the operator cannot read or write a Secret: {why}"),
                )
                .await?;
                Err(Error::Refused(why))
            }
            // The API server denied access to a Secret, but the cluster has no mirrors, so there is nothing
            // to report or retry.
            Err(Error::Refused(_)) => Ok(Duration::MAX),
            done => done,
        }
    }

    async fn step(&mut self, cluster: &Owner, objects: &[Arc<KafkaMirror>]) -> Result<Duration, Error> {
        let begun = Instant::now();
        self.records.refresh(self.context, self.handle, cluster, !objects.is_empty()).await?;
        let records = self.records.current().clone();
        self.apply_records(&records);
        if objects.is_empty() && records.is_empty() {
            return Ok(Duration::MAX);
        }
        if self.handle.state().is_hibernated() {
            // No step is taken, because a forced cutover would give up everything that the source got meanwhile.
            let status =
                |object: &Arc<KafkaMirror>| (object.name_any(), hibernated_status(object, Timestamp::now()));
            self.statuses
                .write(self.context, self.handle, objects, objects.iter().map(status).collect())
                .await?;
            return Ok(Duration::MAX);
        }
        let is_calm =
            records.values().all(|record| matches!(record.plan.phase, Phase::Following | Phase::Here));
        let mut wanted = self.sources.resolve(self.context, &cluster.namespace, objects, is_calm).await?;
        wanted.extend(self.find_misdirected(objects, &records).await?);
        // Do not collect the brokers' progress reports while a cutover is past the point at which it can be
        // aborted. The cutover no longer needs them, so waiting for them would only delay it.
        if !records.values().any(|record| record.decided && record.plan.phase == Phase::Holding) {
            self.collect_reports().await;
        }
        let now = self.now();
        let step = self.rounds.step(&self.handle.state().controller, &wanted, &records, &self.reports, now);
        let MirrorStep { records, switches, statuses, events, next_look: next_check, is_hurried } = step;
        self.records.write(self.context, cluster, &records, !switches.is_empty()).await?;
        self.handle.state().controller.permit_switches(switches);
        self.apply_records(&records);
        statuses::publish_events(self.context, self.handle, events);
        if !is_hurried {
            self.statuses.write(self.context, self.handle, objects, statuses).await?;
        }
        self.context.metrics.record_reconcile("mirrors", true, begun.elapsed());
        Ok(next_check)
    }

    /// Returns the running mirrors whose `spec.cluster` was changed to a cluster that does not exist. They keep
    /// their previous spec, instead of counting as deleted.
    async fn find_misdirected(
        &self,
        objects: &[Arc<KafkaMirror>],
        records: &MirrorRecords,
    ) -> Result<Vec<WantedMirror>, Error> {
        let (client, namespace) = (&self.context.client, &self.handle.name.0);
        let mut found = Vec::new();
        for (name, record) in records {
            if record.is_deleted || objects.iter().any(|object| object.name_any() == *name) {
                continue;
            }
            let mirror =
                with_timeout(Api::<KafkaMirror>::namespaced(client.clone(), namespace).get_opt(name)).await?;
            let Some(mirror) = mirror.filter(|it| it.uid().as_ref() == Some(&record.plan.uid)) else {
                continue;
            };
            let clusters = Api::<KafkaCluster>::namespaced(client.clone(), namespace);
            let clusters = with_timeout(clusters.list_metadata(&ListParams::default())).await?;
            // If the spec names this cluster again, the watch has yet to deliver that.
            let target = &mirror.spec.cluster;
            if *target == self.handle.name.1 || clusters.iter().all(|it| it.name_any() != *target) {
                let client = Err(format!("KafkaCluster {target} does not exist"));
                found.push(WantedMirror { object: Arc::new(mirror), client });
            }
        }
        Ok(found)
    }

    /// Reports in each mirror's status why its spec is not applied.
    async fn report_rejection(&mut self, objects: &[Arc<KafkaMirror>], why: &str) -> Result<(), Error> {
        let refused = |object: &Arc<KafkaMirror>| WantedMirror {
            object: Arc::clone(object),
            client: Err(why.to_owned()),
        };
        let wanted: Vec<WantedMirror> = objects.iter().map(refused).collect();
        let statuses =
            Mirrors::statuses(&self.handle.state().controller, &wanted, self.records.current(), self.now());
        self.statuses.write(self.context, self.handle, objects, statuses).await
    }

    fn apply_records(&self, records: &MirrorRecords) {
        let mut guard = self.handle.state();
        let State { controller, mirrors, .. } = &mut *guard;
        controller.apply_mirrors(records, mirrors.keys().map(String::as_str));
        if controller.is_dirty() {
            self.handle.wake_partitions.notify_one();
        }
    }

    async fn collect_reports(&mut self) {
        let (mut processes, brokers) = {
            let state = self.handle.state();
            (state.brokers.processes(), state.brokers.evaluate(self.clock.now()))
        };
        let responses = |id: &i32| brokers.get(id).is_some_and(|one| one.liveness != Liveness::Dead);
        processes.retain(|id, _| responses(id));
        self.reports = self.broker_client.mirror_reports(&processes).await;
    }

    fn owner(&self, state: &State) -> Option<Owner> {
        let (namespace, name) = self.handle.name.clone();
        let reference = owner(&name, &state.cluster.as_ref()?.uid()?);
        Some(Owner { namespace, cluster: name, reference })
    }

    fn now(&self) -> Now {
        Now { monotonic: self.clock.now(), wall: Timestamp::now() }
    }
}
