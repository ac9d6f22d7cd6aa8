//! Connections to the coordinators of a mirror's source.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicUsize},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use kafka_protocol::{
    ResponseError,
    messages::{FindCoordinatorRequest, list_groups_response::ListedGroup},
    protocol::Request,
};
use milena_admin::{Connection, Error, KafkaError, Resource};
use milena_control::cluster::{ClusterImage, Topic};
use milena_coordinators::groups::{self, Response};
use milena_coordinators_io::GroupCoordinator;
use milena_crds::mirror::{MirrorIssue, Phase};
use milena_mirror::coordinators::Stage;
use milena_reasons::Reason;
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use tracing::{debug, warn};

use super::{CoordinatorKind, CoordinatorProxy, NotProxied, UNAVAILABLE, plan_of, text};
use crate::Mirror;

/// Timeout of requests to the source that do not wait for other group members.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout of requests that wait for a rebalance. It is effectively unlimited, because the request ends when
/// the client disconnects.
pub(crate) const REBALANCE_TIMEOUT: Duration = Duration::from_secs(86_400);
/// Maximum number of idle connections kept per source broker.
const MAX_IDLE_CONNECTIONS: usize = 32;
/// Maximum number of cached coordinator locations.
const MAX_KNOWN_COORDINATORS: usize = 100_000;
/// Time for which the mirror's status reports that the source rejected a proxied request.
const TROUBLE_LIFETIME: Duration = Duration::from_secs(60);
/// The last version of FindCoordinator that takes a single key.
const FIND_ONE: i16 = 3;

/// A mirror's connections to the source's coordinators, and the state that proxied requests share with the
/// mirror's task.
pub(crate) struct CoordinatorLink {
    pub relay: Arc<CoordinatorProxy>,
    pub mirror: Arc<Mirror>,
    /// The groups in the source's latest ListGroups responses, limited to groups whose coordinator in this
    /// cluster is this broker.
    pub listed: Mutex<BTreeMap<String, ListedGroup>>,
    /// Groups that the source's ListGroups omits but that may still have offsets there, as on Azure Event
    /// Hubs, which lists only groups with members. The value counts how often the mirror has found offsets
    /// for the group.
    pub unlisted: Mutex<BTreeMap<String, u8>>,
    /// Number of transaction requests that may have reached the source but are not in the local log yet.
    pub transactions_in_flight: AtomicUsize,
    /// Transactional ids whose transaction a task is ending.
    pub ending: Mutex<HashSet<String>>,
    /// Transactions for which it is unknown whether the source committed them, so that the user must decide
    /// (`milena.dev/resolve-commits`). Maps the transactional id to the producer id and epoch. This is not
    /// persisted, because a new coordinator finds these transactions again when it retries their commits.
    pub unknown_outcomes: Mutex<BTreeMap<Arc<str>, String>>,
    /// The number of the last failback attempt in which this broker began to write group offsets back to the
    /// source. Once that has begun, no more transactional offset commits are accepted during the attempt.
    pub offsets_frozen_in: AtomicI64,
    coordinators: Mutex<HashMap<(CoordinatorKind, String), i32>>,
    idle: Mutex<HashMap<i32, Vec<Connection>>>,
    troubles: Mutex<BTreeMap<Reason, (Instant, String)>>,
}

/// A connection that one request uses exclusively, because Kafka handles a connection's requests one at a
/// time.
pub(crate) struct Call<'a> {
    pub connection: Connection,
    pub response_timeout: Duration,
    link: &'a CoordinatorLink,
    broker: i32,
    kind: CoordinatorKind,
    key: &'a str,
    /// Whether a response is outstanding. It would delay the next request, so the connection is then not
    /// reused.
    is_busy: bool,
}

/// A change to a local group. It delivers its result through the sender.
pub(crate) type GroupChange<'a> = Box<
    dyn FnOnce(
            &mut GroupCoordinator,
            oneshot::Sender<Response>,
            i64,
            &mut groups::Effects<oneshot::Sender<Response>>,
        ) + Send
        + 'a,
>;

/// Converts a nonzero error code to an error about `what`.
pub(crate) fn check(code: i16, what: &str) -> Result<(), Error> {
    let refused = Error::Refused {
        resource: Resource::Other(what.to_owned()),
        error: KafkaError { code, message: None },
    };
    if code == 0 { Ok(()) } else { Err(refused) }
}

impl CoordinatorLink {
    pub(crate) fn new(relay: Arc<CoordinatorProxy>, mirror: Arc<Mirror>) -> Arc<CoordinatorLink> {
        let (listed, transactions_in_flight, ending, coordinators, idle, troubles) = Default::default();
        let link = Arc::new(CoordinatorLink {
            relay,
            mirror,
            listed,
            unlisted: Mutex::default(),
            transactions_in_flight,
            ending,
            unknown_outcomes: Mutex::default(),
            offsets_frozen_in: AtomicI64::new(-1),
            coordinators,
            idle,
            troubles,
        });
        let mut links = link.relay.links.lock();
        links.retain(|_, link| link.strong_count() > 0);
        links.insert(link.mirror.name.to_string(), Arc::downgrade(&link));
        drop(links);
        link
    }

    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.relay.node.view().image.clone()
    }

    pub(crate) fn stage(&self) -> Stage {
        let image = self.image();
        image.mirrors.get(&*self.mirror.name).map_or(Stage::Here, |plan| self.relay.stage(&image, plan))
    }

    /// Returns whether this mirror selects a group id or transactional id. The result stays true after the
    /// cutover.
    pub(crate) fn owns(&self, image: &ClusterImage, kind: CoordinatorKind, key: &str) -> bool {
        match plan_of(image, kind, key) {
            Some(plan) => *plan.name == *self.mirror.name,
            None => image.mirrors.get(&*self.mirror.name).is_some_and(|plan| super::names(plan, kind, key)),
        }
    }

    /// Returns the topic if it belongs to this mirror. While the source cluster serves the mirror's topics,
    /// returns `None` for a topic that an earlier cutover has already switched to this cluster.
    pub(crate) fn topic<'a>(&self, image: &'a ClusterImage, name: &str) -> Option<&'a Arc<Topic>> {
        let plan = image.mirrors.get(&*self.mirror.name);
        let source_serves = plan.is_some_and(|plan| matches!(plan.phase, Phase::Following | Phase::Draining));
        let topic = image.topic(name).filter(|topic| topic.mirror.as_ref() == Some(&self.mirror.name))?;
        (!source_serves || !topic.is_cut_over()).then_some(topic)
    }

    /// Returns a function that tests whether [`Self::topic`] finds a topic.
    pub(crate) fn is_mirrored(&self, image: &ClusterImage) -> impl Fn(&str) -> bool {
        move |name: &str| self.topic(image, name).is_some()
    }

    /// Returns the source broker that coordinates a group or transactional id.
    pub(crate) async fn find_coordinator(&self, kind: CoordinatorKind, key: &str) -> Result<i32, Error> {
        if let Some(broker) = self.coordinators.lock().get(&(kind, key.to_owned())) {
            return Ok(*broker);
        }
        let request = FindCoordinatorRequest::default().with_key(text(key)).with_key_type(kind as i8);
        let found = self.mirror.source().await?.ask_any(&request, FIND_ONE).await?;
        check(found.error_code, key)?;
        let mut known = self.coordinators.lock();
        if known.len() >= MAX_KNOWN_COORDINATORS {
            known.clear();
        }
        known.insert((kind, key.to_owned()), found.node_id.0);
        Ok(found.node_id.0)
    }

    pub(crate) fn forget_coordinator(&self, kind: CoordinatorKind, key: &str) {
        self.coordinators.lock().remove(&(kind, key.to_owned()));
    }

    /// Closes the idle connections and clears the coordinator cache.
    pub(crate) fn disconnect(&self) {
        *self.idle.lock() = HashMap::new();
        *self.coordinators.lock() = HashMap::new();
    }

    /// Returns an exclusive connection to the source's coordinator.
    pub(crate) fn call<'a>(
        &'a self,
        kind: CoordinatorKind,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Call<'a>, NotProxied>> {
        let connect = async move {
            let broker = self.find_coordinator(kind, key).await?;
            let connection = match self.take_idle(broker) {
                Some(connection) => connection,
                None => self.mirror.source().await?.dedicated_connection(broker).await?,
            };
            Ok(Call {
                connection,
                response_timeout: RESPONSE_TIMEOUT,
                link: self,
                broker,
                kind,
                key,
                is_busy: false,
            })
        };
        Box::pin(async move {
            tokio::select! {
                call = connect => call.map_err(|error| self.fail(kind, key, &error)),
                why = self.wait_for_cutover(kind, key) => Err(why),
            }
        })
    }

    fn take_idle(&self, broker: i32) -> Option<Connection> {
        let mut idle = self.idle.lock();
        let idle = idle.get_mut(&broker)?;
        idle.retain(|connection| !connection.is_closed());
        idle.pop()
    }

    /// Converts a failed request to the source into the error for the client.
    fn fail(&self, kind: CoordinatorKind, key: &str, error: &Error) -> NotProxied {
        debug!(mirror = &*self.mirror.name, key, %error, "cannot proxy a request to the source");
        self.forget_coordinator(kind, key);
        match error {
            Error::Unsupported { .. } => ResponseError::UnsupportedVersion.into(),
            Error::Refused { error: KafkaError { code, .. }, .. }
                if self.report_if_unauthorized(*code, key) =>
            {
                NotProxied::Failed(*code)
            }
            _ => UNAVAILABLE,
        }
    }

    /// Returns whether `code` is an authorization error, and if so reports it in the mirror's status. Without
    /// the report, users would suspect their client's ACLs, although the source denied the mirror's
    /// principal.
    fn report_if_unauthorized(&self, code: i16, key: &str) -> bool {
        let lacks = [
            (ResponseError::GroupAuthorizationFailed, "group"),
            (ResponseError::TransactionalIdAuthorizationFailed, "transactional id"),
            (ResponseError::TopicAuthorizationFailed, "a topic used by"),
        ];
        let Some((_, what)) = lacks.into_iter().find(|(error, _)| error.code() == code) else { return false };
        let message = format!(
            "the source denies the mirror's principal access to {what} {key}: grant it the same ACLs as the application"
        );
        self.report_trouble(Reason::RequestsRefused, message);
        true
    }

    /// Reports in the mirror's status why client requests fail, and logs the first occurrence.
    pub(crate) fn report_trouble(&self, reason: Reason, message: String) {
        if self.troubles.lock().insert(reason, (Instant::now(), message.clone())).is_none() {
            warn!(mirror = &*self.mirror.name, "{message}");
        }
    }

    /// Returns the recent problems with proxied requests, for the mirror's status.
    pub(crate) fn troubles(&self) -> Vec<MirrorIssue> {
        let mut troubles = self.troubles.lock();
        troubles.retain(|_, (at, _)| at.elapsed() < TROUBLE_LIFETIME);
        let trouble = |(reason, (_, message)): (&Reason, &(Instant, String))| MirrorIssue {
            reason: reason.to_string(),
            message: message.clone(),
            stops_cut: false,
        };
        troubles.iter().map(trouble).collect()
    }

    /// Waits until a cutover has progressed so far that responses from the source must be ignored. Returns
    /// what to do instead with the client request that is still waiting for the source.
    fn wait_for_cutover<'a>(&'a self, kind: CoordinatorKind, key: &'a str) -> BoxFuture<'a, NotProxied> {
        Box::pin(async move {
            let mut changes = self.relay.node.view_changes();
            while self.stage().accepts_source_state() && changes.changed().await.is_ok() {}
            self.relay.find_link(kind, key).await.err().unwrap_or(UNAVAILABLE)
        })
    }

    /// Applies a result from the source to a local group, and waits until the change is committed. Nothing is
    /// applied after cutover. Whether the cutover has happened is checked under the coordinator's lock, so a
    /// late result from the source cannot overwrite a request that this cluster has since handled itself.
    pub(crate) fn change_group<'a>(
        &'a self,
        group_id: &'a str,
        change: GroupChange<'a>,
    ) -> BoxFuture<'a, Result<Response, NotProxied>> {
        Box::pin(async move {
            let changed =
                self.relay.coordinators.groups.ask(group_id, |coordinator, token, now_ms, effects| {
                    if self.stage().accepts_source_state() {
                        change(coordinator, token, now_ms, effects);
                    }
                });
            match changed.await {
                Ok(Response::Copied(Err(error))) => Err(error.into()),
                Ok(response) => Ok(response),
                Err(error) if self.stage().accepts_source_state() => Err(error.into()),
                Err(_) => Err(self.wait_for_cutover(CoordinatorKind::Group, group_id).await),
            }
        })
    }
}

impl Call<'_> {
    /// Returns the version that a request would use, or -1 if the source supports none.
    pub(crate) fn version<R: Request>(&self, newest: i16) -> i16 {
        self.connection.version::<R>(newest).unwrap_or(-1)
    }

    pub(crate) async fn ask<R: Request + Sync>(
        &mut self,
        request: &R,
        newest: i16,
    ) -> Result<R::Response, NotProxied>
    where
        R::Response: Send,
    {
        let (connection, response_timeout) = (self.connection.clone(), self.response_timeout);
        let mut response = None;
        self.run(Box::pin(async {
            response = Some(connection.ask_within(request, newest, response_timeout).await?);
            Ok(())
        }))
        .await?;
        response.ok_or(UNAVAILABLE)
    }

    /// Sends a request on this connection and waits for the response. The request is never retried, because
    /// only the client knows whether a retry is safe.
    pub(crate) fn run<'a>(
        &'a mut self,
        exchange: BoxFuture<'a, Result<(), Error>>,
    ) -> BoxFuture<'a, Result<(), NotProxied>> {
        Box::pin(async move {
            let Call { link, kind, key, .. } = *self;
            self.is_busy = true;
            let outcome = tokio::select! {
                outcome = timeout(self.response_timeout, exchange) => outcome,
                why = link.wait_for_cutover(kind, key) => return Err(why),
            };
            let Ok(outcome) = outcome else {
                link.forget_coordinator(kind, key);
                return Err(UNAVAILABLE);
            };
            self.is_busy = false;
            outcome.map_err(|error| link.fail(kind, key, &error))
        })
    }

    /// Fails if the source returned an error code. Also drops a stale coordinator from the cache and reports
    /// authorization errors.
    pub(crate) fn check(&self, code: i16) -> Result<(), NotProxied> {
        let moved = [ResponseError::NotCoordinator, ResponseError::CoordinatorNotAvailable];
        if moved.iter().any(|error| error.code() == code) {
            self.link.forget_coordinator(self.kind, self.key);
        }
        self.link.report_if_unauthorized(code, self.key);
        if code == 0 { Ok(()) } else { Err(NotProxied::Failed(code)) }
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut idle = self.link.idle.lock();
        let idle = idle.entry(self.broker).or_default();
        if !self.is_busy && idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(self.connection.clone());
        }
    }
}
