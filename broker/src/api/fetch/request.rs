//! The state of one fetch request, which uses either a cached session or its connection's session.

use std::{collections::BTreeSet, sync::Arc};

use kafka_protocol::{
    ResponseError,
    messages::{FetchRequest, fetch_request::FetchPartition},
};
use milena_node::auth::authorization::Permissions;
use milena_replicas::{Mailbox, View, clock};

use crate::{
    api::{Call, throttle::FetchQuota},
    fetch::{
        Backlog, CachedSession, FetchParams, PartitionParams, PartitionResponse, Session, SessionCache,
        TopicKey, next_epoch,
    },
};

/// First version that identifies topics by ID (KIP-516).
const BY_TOPIC_ID: i16 = 13;
/// Session epoch of a request that creates a session.
const INITIAL_EPOCH: i32 = 0;
/// Session epoch of a request that wants no session, and closes the one that it names.
const FINAL_EPOCH: i32 = -1;

/// A fetch request in progress.
pub(crate) struct Fetch {
    of: Kind,
    /// The records available so far. `None` until the request waits.
    backlog: Option<Backlog>,
}

/// The result of trying to read a request's partitions.
pub(crate) enum Attempt {
    /// The partitions that changed since the last response.
    Ready(Vec<PartitionResponse>),
    /// The response would exceed a quota. Nothing was read, so the next request finds the same changes.
    Throttled,
    /// Too little data is available, and the request should wait on its mailbox.
    Wait,
}

#[allow(clippy::large_enum_variant, reason = "boxing would add an allocation to every full fetch")]
enum Kind {
    /// A full fetch, which lists all its partitions. `keep` is set if the client wants a session.
    Full { session: Session, keep: bool },
    /// An incremental fetch in a cached session. The session's epoch equals `epoch` until a newer request
    /// arrives in the same session.
    Incremental { session: Arc<CachedSession>, epoch: i32 },
}

impl Fetch {
    /// Finds or creates the request's session, and updates it with the request's partitions.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
    pub(crate) fn begin(
        call: &Call,
        fetch_sessions: &SessionCache,
        request: &FetchRequest,
        has_sessions: bool,
    ) -> Result<Fetch, ResponseError> {
        let by_id = call.head.api_version >= BY_TOPIC_ID;
        let (id, epoch) = match has_sessions {
            true => (request.session_id, request.session_epoch),
            false => (0, FINAL_EPOCH),
        };
        let of = if matches!(epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            // A full fetch closes the session that it names.
            fetch_sessions.remove(id);
            let mut session =
                call.connection_state().map(|state| state.previous_fetch.take()).unwrap_or_default();
            session.begin_full_fetch(requested_topics(request, by_id));
            Kind::Full { session, keep: epoch == INITIAL_EPOCH }
        } else {
            continue_session(fetch_sessions, request, by_id)?
        };
        Ok(Fetch { of, backlog: None })
    }

    /// Returns the mailbox that wakes this request when one of its partitions changes.
    pub(crate) fn mailbox(&self) -> Arc<Mailbox> {
        match &self.of {
            Kind::Full { session, .. } => session.mailbox().clone(),
            Kind::Incremental { session, .. } => session.state().session.mailbox().clone(),
        }
    }

    /// Returns the topics for which Kubernetes RBAC has not yet decided whether the client may read them.
    pub(crate) fn unknown_topics(&self, view: &View, permissions: &Permissions) -> Vec<Arc<str>> {
        if !permissions.uses_rbac() {
            return Vec::new();
        }
        match &self.of {
            Kind::Full { session, .. } => session.undecided_topics(view, permissions),
            Kind::Incremental { session, .. } => session.state().session.undecided_topics(view, permissions),
        }
    }

    /// Returns the number of leaders whose partitions the request reads. Only an ingress has several.
    pub(crate) fn count_leaders(&self, call: &Call) -> usize {
        let view = call.node.view();
        let count = |session: &Session| {
            let leaders =
                session.quota_replicas(&view).into_iter().map(|replica| call.leader_behind(&replica));
            leaders.collect::<BTreeSet<_>>().len()
        };
        match &self.of {
            Kind::Full { session, .. } => count(session),
            Kind::Incremental { session, .. } => count(&session.state().session),
        }
    }

    /// Reads the partitions if the request is ready for its response.
    ///
    /// # Errors
    /// INVALID_FETCH_SESSION_EPOCH if a newer request of the same session has arrived.
    pub(crate) fn try_read(
        &mut self,
        view: &Arc<View>,
        params: &FetchParams,
        quota: Option<&FetchQuota<'_>>,
        is_late: bool,
    ) -> Result<Attempt, ResponseError> {
        let backlog = &mut self.backlog;
        match &mut self.of {
            Kind::Full { session, keep } => {
                let attempt = read_if_ready(session, backlog, view, params, quota, is_late);
                // A session must begin with a response that lists all its partitions.
                *keep &= !matches!(attempt, Attempt::Throttled);
                Ok(attempt)
            }
            Kind::Incremental { session, epoch } => {
                let mut state = session.state();
                if state.epoch != *epoch {
                    // A newer request has replaced this one in the fetch session. Both wait on the same
                    // mailbox, so this request may have consumed a wake-up that was meant for the newer
                    // request. Repeat the wake-up.
                    state.session.mailbox().pass_on();
                    return Err(ResponseError::InvalidFetchSessionEpoch);
                }
                Ok(read_if_ready(&mut state.session, backlog, view, params, quota, is_late))
            }
        }
    }

    /// Returns the session of a full fetch, whose response lists the unchanged partitions too.
    pub(crate) fn full_session(&self) -> Option<&Session> {
        match &self.of {
            Kind::Full { session, .. } => Some(session),
            Kind::Incremental { .. } => None,
        }
    }

    /// Finishes the request. Returns the session ID for the client's next request, or 0 for no session.
    pub(crate) fn end(self, call: &Call, fetch_sessions: &SessionCache) -> i32 {
        match self.of {
            Kind::Incremental { session, .. } => session.id,
            Kind::Full { mut session, keep } => {
                let by_id = call.head.api_version >= BY_TOPIC_ID;
                let id = if keep { fetch_sessions.admit(&mut session, by_id, clock::now_ms()) } else { 0 };
                if let Some(state) = call.connection_state() {
                    fetch_sessions.retain_for(&state.previous_fetch, session);
                }
                id
            }
        }
    }
}

/// Applies an incremental fetch to its cached session.
fn continue_session(
    fetch_sessions: &SessionCache,
    request: &FetchRequest,
    by_id: bool,
) -> Result<Kind, ResponseError> {
    let cache = fetch_sessions;
    let kept = cache.get(request.session_id).ok_or(ResponseError::FetchSessionIdNotFound)?;
    let mut state = kept.state();
    if state.epoch != request.session_epoch {
        return Err(ResponseError::InvalidFetchSessionEpoch);
    }
    if kept.by_topic_id != by_id {
        return Err(ResponseError::FetchSessionTopicIdError);
    }
    let session = &mut state.session;
    for (topic, partitions) in requested_topics(request, by_id) {
        partitions.for_each(|(index, wanted)| session.put(&topic, index, wanted));
    }
    each_forgotten(request, by_id, |topic, index| session.remove(topic, index));
    let size = session.len();
    if size == 0 {
        cache.remove(kept.id);
        return Ok(Kind::Full { session: Session::default(), keep: false });
    }
    if !cache.touch(&kept, size, clock::now_ms()) {
        return Err(ResponseError::FetchSessionIdNotFound);
    }
    // If an older request still waits in this session, its client has abandoned it. Wake it so that it ends.
    session.mailbox().interrupt();
    state.epoch = next_epoch(request.session_epoch);
    let epoch = state.epoch;
    drop(state);
    Ok(Kind::Incremental { session: kept, epoch })
}

fn read_if_ready(
    session: &mut Session,
    waiting: &mut Option<Backlog>,
    view: &Arc<View>,
    params: &FetchParams,
    quota: Option<&FetchQuota<'_>>,
    is_late: bool,
) -> Attempt {
    if let Some(backlog) = waiting
        && !is_late
        && !session.measure_changed(view, params, backlog)
    {
        return Attempt::Wait;
    }
    let FetchParams { min_bytes, max_bytes, .. } = *params;
    session.refresh(view, params);
    let backlog = match quota {
        Some(_) => session.measure_queued(view, params, max_bytes),
        None if min_bytes > 1 => session.measure_queued(view, params, min_bytes),
        None => Backlog::default(),
    };
    let is_enough = backlog.is_enough(min_bytes, session.len());
    let (stored_bytes, shortened) =
        (backlog.bytes().min(max_bytes), || session.shortened_bytes(view, params));
    if (is_enough || is_late) && quota.is_some_and(|quota| !quota.admit(stored_bytes, shortened)) {
        return Attempt::Throttled;
    }
    let round = session.read(view, params);
    // As in Kafka, a partition that is rejected from the start does not end the wait for the others.
    // Otherwise one deleted topic would make its consumer fetch in a busy loop.
    let is_rejected = round.rejected == session.len() || (round.rejected > 0 && waiting.is_some());
    let is_due = is_late || round.bytes >= min_bytes || (is_enough && round.bytes > 0);
    let awaits_bucket = params.waits_for_bucket && round.reads_bucket && round.bytes == 0;
    if round.is_urgent || is_rejected || (is_due && !awaits_bucket) {
        return Attempt::Ready(session.commit(view, params, round));
    }
    *waiting = Some(backlog);
    Attempt::Wait
}

fn requested_topics(
    request: &FetchRequest,
    by_id: bool,
) -> impl Iterator<Item = (TopicKey, impl Iterator<Item = (i32, PartitionParams)>)> {
    request.topics.iter().map(move |topic| {
        let key = if by_id {
            TopicKey::Id(topic.topic_id)
        } else {
            TopicKey::Name(Arc::from(topic.topic.as_str()))
        };
        (key, topic.partitions.iter().map(requested_partition))
    })
}

fn requested_partition(requested: &FetchPartition) -> (i32, PartitionParams) {
    let wanted = PartitionParams {
        offset: requested.fetch_offset,
        max_bytes: usize::try_from(requested.partition_max_bytes).unwrap_or(0),
        // As in Kafka, every negative epoch means that the client knows none.
        leader_epoch: requested.current_leader_epoch.max(-1),
        last_fetched_epoch: requested.last_fetched_epoch,
    };
    (requested.partition, wanted)
}

fn each_forgotten(request: &FetchRequest, by_id: bool, mut work: impl FnMut(&TopicKey, i32)) {
    for topic in &request.forgotten_topics_data {
        let key = if by_id {
            TopicKey::Id(topic.topic_id)
        } else {
            TopicKey::Name(Arc::from(topic.topic.as_str()))
        };
        topic.partitions.iter().for_each(|index| work(&key, *index));
    }
}
