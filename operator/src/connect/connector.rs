//! Reconciles a KafkaConnector: reads its state from a worker, takes the next step, and writes its status.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::ExponentialBuilder;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_crds::connector::ConnectorState;
use milena_crds::{KafkaConnector, KafkaConnectorStatus};
use milena_reasons::Reason;
use milena_reasons::condition_type::{READY, REQUESTS};

use super::connector_api::{Worker, has_secrets};
use super::decide::{self, ConnectorStatus, Request, Restarts, Step, StepInputs};
use super::references::{self, Settings};
use super::rest::Failure;
use super::status::{self, Verdict};
use super::{
    BUSY_INTERVAL, IDLE_INTERVAL, NOT_READY_BACKOFF, NotReady, Shared, Workers, connect_of,
    is_paused_or_deleting,
};
use crate::conditions::publish_new_failures;
use crate::context::Context;
use crate::error::Error;
use crate::reconciler::{Reconciler, Requeue};
use crate::requests::{self, HandledRequest};

/// Delay before repeating a REST request that a worker rejected, or a pause, resume or stop that the
/// connector's status does not show yet.
const REQUEST_RETRY_DELAY: Duration = Duration::from_secs(20);
/// Delay before repeating a rejected request to change offsets. Workers reject them briefly while a sink's
/// consumers leave their group.
const OFFSET_REQUEST_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time after which the operator assumes that a connector's Secrets have reached a Connect worker, if the
/// worker cannot confirm it.
const SECRET_PROPAGATION_DELAY: Duration = Duration::from_secs(10);

/// A connector config or a one-time request from an annotation that a Connect worker rejected, with the time
/// and the reason of the rejection.
struct Rejection<T> {
    what: T,
    at: Instant,
    not_ready: NotReady,
}

impl<T: PartialEq> Rejection<T> {
    /// Returns the reason of the `last` rejection, if that was for the same config or request (`what`) and
    /// happened less than `time` ago.
    fn recent(last: Option<&Self>, what: &T, time: Duration) -> Option<NotReady> {
        last.filter(|last| last.what == *what && last.at.elapsed() < time).map(|last| last.not_ready.clone())
    }
}

/// Reconciles one KafkaConnector. It does not handle deletion: after the KafkaConnector is deleted, the
/// KafkaConnect's reconciler removes the connector from the workers.
pub(crate) struct ConnectorReconciler {
    shared: Arc<Shared>,
    /// The newest version of the KafkaConnector that the running reconcile knows.
    object: Arc<KafkaConnector>,
    context: Context,
    /// While this guard is held, the operator keeps renewing its Lease on the connector's namespace. It needs
    /// that Lease to manage resources there.
    _claim: Arc<()>,
    restarts: Restarts,
    /// The spec generation that `restarts` belongs to.
    generation: Option<i64>,
    requested: Option<(ConnectorState, Instant)>,
    rejected_config: Option<Rejection<Settings>>,
    rejected_request: Option<Rejection<Request>>,
    /// A hash of the Secret values that the connector's config refers to, and when the operator began to wait
    /// for these values to reach the workers.
    awaited_secrets: Option<(String, Instant)>,
    /// Number of reconciles in which the chosen Connect worker did not respond. The choice of worker depends
    /// on this count, so the next reconcile tries another worker.
    misses: usize,
}

impl Reconciler for ConnectorReconciler {
    type Object = KafkaConnector;
    const NAME: &'static str = "connectors";
    const BACKOFF: ExponentialBuilder = NOT_READY_BACKOFF;

    async fn wait_until_active(&mut self) -> bool {
        self.context.wait_until_active().await
    }

    async fn reconcile(&mut self, connector: Arc<KafkaConnector>) -> Result<Requeue, Error> {
        if is_paused_or_deleting(&*connector) {
            return Ok(Requeue::After(IDLE_INTERVAL));
        }
        self.object = connector;
        let started = Instant::now();
        let progress = self.sync().await;
        self.context.metrics.record_reconcile(Self::NAME, progress.is_ok(), started.elapsed());
        Ok(match progress? {
            Progress::Settled => Requeue::After(IDLE_INTERVAL),
            Progress::Stepped => Requeue::After(BUSY_INTERVAL),
            Progress::Waiting => Requeue::Backoff,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Settled,
    Stepped,
    Waiting,
}

impl ConnectorReconciler {
    pub(super) fn new(shared: &Arc<Shared>, connector: &Arc<KafkaConnector>) -> Self {
        let (context, claim) = shared.claimed.context_in(&connector.namespace().unwrap_or_default());
        Self {
            shared: Arc::clone(shared),
            object: Arc::clone(connector),
            context,
            _claim: claim,
            restarts: Restarts::default(),
            generation: None,
            requested: None,
            rejected_config: None,
            rejected_request: None,
            awaited_secrets: None,
            misses: 0,
        }
    }

    /// Makes the next change that brings the connector closer to its spec, and updates the KafkaConnector's
    /// status.
    async fn sync(&mut self) -> Result<Progress, Error> {
        let connector = Arc::clone(&self.object);
        let before = connector.status.clone().unwrap_or_default();
        let generation = connector.metadata.generation;
        if std::mem::replace(&mut self.generation, generation) != generation {
            // Restore the connector's count of automatic restarts from its status, so that the count survives
            // an operator restart. Reset the count if the spec has changed since the status was written.
            let known =
                Restarts { count: before.restarts, last: before.last_restart.as_ref().map(|time| time.0) };
            self.restarts =
                if before.observed_generation == generation { known } else { Restarts::default() };
        }
        let mut status = KafkaConnectorStatus {
            observed_generation: generation,
            kind: before.kind.clone(),
            topics: before.topics.clone(),
            offsets: before.offsets.clone(),
            ..KafkaConnectorStatus::default()
        };
        let (request, ignored) = decide::request(&connector);
        let mut progress = Progress::Waiting;
        let verdict = match find_worker(&self.shared, &connector, self.misses) {
            Ok((workers, address)) => {
                let worker = Worker { workers: &workers, address, name: connector.name_any() };
                self.step(&worker, request.as_ref(), &mut status, &mut progress).await?
            }
            Err(not_ready) => Err(not_ready),
        };
        if verdict.is_ok() {
            progress = Progress::Settled;
        }
        status.conditions.push(status::condition(READY, verdict, &before.conditions, generation));
        if !ignored.is_empty() {
            let verdict = Err(NotReady::new(
                Reason::PassedOver,
                ignored.join("; ") + ". Correct or remove the annotation",
            ));
            status.conditions.push(status::condition(REQUESTS, verdict, &before.conditions, generation));
        }
        (status.restarts, status.last_restart) = (self.restarts.count, self.restarts.last.map(Time));
        let newest = self.object.status.as_ref();
        status.carried_out = newest.map(|status| status.carried_out.clone()).unwrap_or_default();
        if let Some(updated) = self.context.update_status(&*self.object, &status).await? {
            self.shared.connectors.record_write(updated);
            publish_new_failures(&self.context, &*self.object, &before.conditions, &status.conditions).await;
        }
        Ok(progress)
    }

    /// Makes the next change that the connector needs, if any, and fills `status` with the connector's state
    /// as the worker reports it.
    async fn step(
        &mut self,
        worker: &Worker<'_>,
        request: Option<&Request>,
        status: &mut KafkaConnectorStatus,
        progress: &mut Progress,
    ) -> Result<Verdict, Error> {
        let connector = Arc::clone(&self.object);
        let (running, seen) = match worker.observe().await {
            Ok(observed) => observed,
            Err(failure) => {
                self.misses = self.misses.wrapping_add(1);
                return Ok(Err(NotReady::new(Reason::WorkersNotReady, worker.explain(&failure))));
            }
        };
        let wanted = self.desired_config(worker, running.as_ref()).await;
        let next_restart = self.restarts.next(connector.spec.auto_restart.as_ref());
        let step = decide::next_step(&StepInputs {
            state: connector.spec.state,
            request,
            running: running.as_ref(),
            wanted: wanted.as_ref().ok(),
            seen: seen.as_ref(),
            requested: self
                .requested
                .filter(|(_, at)| at.elapsed() < REQUEST_RETRY_DELAY)
                .map(|(state, _)| state),
            is_restart_due: next_restart.is_some_and(|at| at <= status::now()),
        });
        if let Some(seen) = &seen {
            worker.describe(seen, running.as_ref(), step.is_none(), status).await;
        }
        let readiness =
            seen.as_ref().map(|seen| status::readiness(seen, connector.spec.state, worker.workers));
        let readiness = readiness.unwrap_or_else(|| {
            Err(NotReady::new(Reason::Starting, "no worker has started the connector yet"))
        });
        let mut changing = request.map(|open| {
            NotReady::new(Reason::Changing, format!("processing the annotation {}", open.annotation))
        });
        if let Some(step) = &step {
            self.context.may_write()?;
            match self.take(worker, step, wanted.as_ref().ok(), &readiness).await? {
                Ok(()) => *progress = Progress::Stepped,
                Err(not_ready) => return Ok(Err(not_ready)),
            }
            if *step != Step::RestartFailed {
                changing.get_or_insert_with(|| {
                    NotReady::new(Reason::Changing, "the workers are applying the spec")
                });
            }
        }
        if seen.as_ref().is_some_and(ConnectorStatus::has_failed)
            && connector.spec.state == ConnectorState::Running
        {
            let next = self.restarts.next(connector.spec.auto_restart.as_ref());
            status.next_restart = next.filter(|_| self.restarts.last.is_some()).map(Time);
        } else if readiness.is_ok() && self.restarts.can_reset(status::now()) {
            self.restarts = Restarts::default();
        }
        Ok(wanted.and_then(|_| changing.map_or(readiness, Err)))
    }

    /// Returns the connector config from the spec, or the reason why it cannot be submitted now.
    async fn desired_config(
        &mut self,
        worker: &Worker<'_>,
        running: Option<&Settings>,
    ) -> Result<Settings, NotReady> {
        let (wanted, found) = decide::settings(&self.object, worker.workers.secrets.as_ref())?;
        if running == Some(&wanted) {
            return Ok(wanted);
        }
        if let Some(not_ready) =
            Rejection::recent(self.rejected_config.as_ref(), &wanted, REQUEST_RETRY_DELAY)
        {
            return Err(not_ready);
        }
        let version = references::version(&found);
        self.awaited_secrets.take_if(|(awaited, _)| *awaited != version);
        let waited = self.awaited_secrets.get_or_insert_with(|| (version, Instant::now())).1.elapsed();
        for (pod, address) in worker.workers.ready.iter().filter(|_| !found.is_empty()) {
            let has = has_secrets(*address, &self.object.spec.class, &found).await;
            if !has.unwrap_or(waited >= SECRET_PROPAGATION_DELAY) {
                return Err(NotReady::new(
                    Reason::Starting,
                    format!("the connector's Secrets have not reached the pod {pod} yet"),
                ));
            }
        }
        Ok(wanted)
    }

    async fn take(
        &mut self,
        worker: &Worker<'_>,
        step: &Step,
        wanted: Option<&Settings>,
        readiness: &Verdict,
    ) -> Result<Result<(), NotReady>, Error> {
        if let Step::Execute(request) = step
            && let Some(not_ready) =
                Rejection::recent(self.rejected_request.as_ref(), request, OFFSET_REQUEST_RETRY_DELAY)
        {
            return Ok(Err(not_ready));
        }
        let at = Instant::now;
        match (worker.take(step, wanted).await, step) {
            (Ok(()), Step::Create(state) | Step::SetState(state)) => self.requested = Some((*state, at())),
            (Ok(()), Step::Configure) => self.restarts = Restarts::default(),
            (Ok(()), Step::Execute(request)) => self.finish(request).await?,
            (Ok(()), Step::RestartFailed) => {
                self.restarts =
                    Restarts { count: self.restarts.count.saturating_add(1), last: Some(status::now()) };
                let why =
                    readiness.as_ref().err().map(|not_ready| not_ready.message.as_str()).unwrap_or_default();
                self.publish_event(
                    EventType::Warning,
                    Reason::Restarted,
                    format!("Restart {}: {why}", self.restarts.count),
                )
                .await;
            }
            (Err(failure @ Failure::Refused(_)), Step::Create(_) | Step::Configure) => {
                let stays =
                    if *step == Step::Configure { "; the connector keeps its previous config" } else { "" };
                let not_ready =
                    NotReady::new(Reason::ConfigRefused, format!("{}{stays}", worker.explain(&failure)));
                let what = wanted.cloned().unwrap_or_default();
                self.rejected_config = Some(Rejection { what, at: at(), not_ready: not_ready.clone() });
                return Ok(Err(not_ready));
            }
            (Err(failure @ (Failure::Refused(_) | Failure::Missing(_))), Step::Execute(request)) => {
                let (annotation, why) = (request.annotation, worker.explain(&failure));
                let message = format!("{annotation}: {why}; retrying until the annotation is removed");
                let not_ready = NotReady::new(Reason::RequestRefused, message);
                self.rejected_request =
                    Some(Rejection { what: request.clone(), at: at(), not_ready: not_ready.clone() });
                return Ok(Err(not_ready));
            }
            (Err(failure), _) => {
                return Ok(Err(NotReady::new(Reason::WorkersNotReady, worker.explain(&failure))));
            }
        }
        Ok(Ok(()))
    }

    /// Marks a one-time request, which the user made through an annotation, as handled. If this write fails,
    /// a request to change offsets runs again. That is harmless, because the connector stays stopped until
    /// the write succeeds.
    async fn finish(&mut self, request: &Request) -> Result<(), Error> {
        let (connector, Request { annotation, text, .. }) = (Arc::clone(&self.object), request);
        let done = HandledRequest {
            namespace: &connector.namespace().unwrap_or_default(),
            name: &connector.name_any(),
            uid: connector.metadata.uid.as_deref(),
            annotation,
            text,
            carried_out: text,
            left: None,
        };
        let finished: KafkaConnector = requests::finish(&self.context, &done).await?;
        self.shared.connectors.record_write(finished.clone());
        self.object = Arc::new(finished);
        self.publish_event(
            EventType::Normal,
            Reason::CarriedOut,
            format!("Processed the annotation {annotation}"),
        )
        .await;
        Ok(())
    }

    async fn publish_event(&self, type_: EventType, reason: Reason, note: String) {
        self.context.publish_event(&self.object.object_ref(&()), type_, reason, "Connect", note).await;
    }
}

/// Picks a ready worker. Any worker works, because it forwards changes to the Connect leader.
fn find_worker(
    shared: &Shared,
    connector: &KafkaConnector,
    turn: usize,
) -> Result<(Arc<Workers>, SocketAddr), NotReady> {
    let connect = connect_of(connector);
    let name = &connect.1;
    let Some(object) = shared.connects.get(&connect) else {
        let message =
            format!("there is no KafkaConnect {name} in this namespace: create it, or change spec.connect");
        return Err(NotReady::new(Reason::ConnectNotFound, message));
    };
    // Tasks fail without brokers, and must not use up their automatic restarts.
    shared.check_cluster_is_awake(&object)?;
    let found = shared.workers().get(&connect).and_then(|workers| {
        let address = workers.ready.values().nth(turn.checked_rem(workers.ready.len())?)?;
        Some((Arc::clone(workers), *address))
    });
    let message = || format!("the KafkaConnect {name} has no ready worker: see its conditions");
    found.ok_or_else(|| NotReady::new(Reason::WorkersNotReady, message()))
}
