//! One fetch request, within a session or with one of its own.

use std::sync::Arc;

use kafka_protocol::{ResponseError, messages::FetchRequest};
use milena_node::auth::rights::Rights;
use milena_replicas::{Mailbox, View, clock};

use crate::{
    api::Call,
    fetch::{Answered, Asking, Kept, Session, SessionCache, TopicKey, Wanted, next_epoch},
};

/// From this version on topics are named by id (KIP-516).
const BY_TOPIC_ID: i16 = 13;
/// Epoch of a request that begins a session.
const INITIAL_EPOCH: i32 = 0;
/// Epoch of a request that wants none, and ends the one that it names.
const FINAL_EPOCH: i32 = -1;

/// A request that is being answered.
pub struct Fetch {
    of: Of,
    /// Bytes found so far, once the request waits.
    found: Option<usize>,
}

enum Of {
    /// It names all its partitions. `keep`: it would like a session.
    Itself { session: Session, keep: bool },
    /// A session, whose epoch is this as long as no other request has taken over.
    Kept { session: Arc<Kept>, epoch: i32 },
}

impl Fetch {
    /// Finds or makes the request's session, and notes in it what the request names.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
    pub fn begin(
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
            // A request that names all its partitions ends the session that it names.
            fetch_sessions.remove(id);
            let mut session = Session::default();
            each_wanted(request, by_id, |topic, index, wanted| {
                session.push(topic.clone(), index, wanted);
            });
            Of::Itself { session, keep: epoch == INITIAL_EPOCH }
        } else {
            continue_session(fetch_sessions, request, by_id)?
        };
        Ok(Fetch { of, found: None })
    }

    /// What wakes this request while it waits.
    pub fn mailbox(&self) -> Arc<Mailbox> {
        match &self.of {
            Of::Itself { session, .. } => session.mailbox().clone(),
            Of::Kept { session, .. } => session.state().session.mailbox().clone(),
        }
    }

    /// Topics of which the API server has to say whether the client may read them.
    pub fn unknown_topics(&self, view: &View, rights: &Rights) -> Vec<Arc<str>> {
        if !rights.asks_kubernetes() {
            return Vec::new();
        }
        match &self.of {
            Of::Itself { session, .. } => session.undecided_topics(view, rights),
            Of::Kept { session, .. } => session.state().session.undecided_topics(view, rights),
        }
    }

    /// The answer, or none where too little is there and the request is to wait for its mailbox.
    ///
    /// # Errors
    /// INVALID_FETCH_SESSION_EPOCH where a newer request of the session has come.
    pub fn look(
        &mut self,
        view: &View,
        asking: &Asking,
        min_bytes: usize,
        is_late: bool,
    ) -> Result<Option<Vec<Answered>>, ResponseError> {
        let found = &mut self.found;
        match &mut self.of {
            Of::Itself { session, .. } => {
                let is_late = is_late || session.len() == 0;
                Ok(look(session, found, view, asking, AnswerWhen { min_bytes, is_late, all: true }))
            }
            Of::Kept { session, epoch } => {
                let mut state = session.state();
                if state.epoch != *epoch {
                    // It may have taken a wake-up that was meant for the newer one.
                    state.session.mailbox().pass_on();
                    return Err(ResponseError::InvalidFetchSessionEpoch);
                }
                let answer_when = AnswerWhen { min_bytes, is_late, all: false };
                Ok(look(&mut state.session, found, view, asking, answer_when))
            }
        }
    }

    /// Ends the request; the id of its session from now on, or 0.
    pub fn end(self, call: &Call, fetch_sessions: &SessionCache, view: &View) -> i32 {
        match self.of {
            Of::Kept { session, .. } => session.id,
            Of::Itself { keep: false, .. } => 0,
            Of::Itself { session, keep: true } => {
                let by_id = call.head.api_version >= BY_TOPIC_ID;
                fetch_sessions.admit(session, view, by_id, clock::now_ms())
            }
        }
    }
}

/// A request of a session that there is.
fn continue_session(
    fetch_sessions: &SessionCache,
    request: &FetchRequest,
    by_id: bool,
) -> Result<Of, ResponseError> {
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
    each_wanted(request, by_id, |topic, index, wanted| session.put(topic.clone(), index, wanted));
    each_forgotten(request, by_id, |topic, index| session.remove(topic, index));
    let size = session.len();
    if size == 0 {
        cache.remove(kept.id);
        return Ok(Of::Itself { session: Session::default(), keep: false });
    }
    if !cache.touch(&kept, size, clock::now_ms()) {
        return Err(ResponseError::FetchSessionIdNotFound);
    }
    // A request that still waits in this session has been given up by its client: it ends.
    session.mailbox().interrupt();
    state.epoch = next_epoch(request.session_epoch);
    let epoch = state.epoch;
    drop(state);
    Ok(Of::Kept { session: kept, epoch })
}

/// How long a request may still wait, and for what.
struct AnswerWhen {
    min_bytes: usize,
    is_late: bool,
    /// Whether the answer has every partition, news or not.
    all: bool,
}

fn look(
    session: &mut Session,
    found: &mut Option<usize>,
    view: &View,
    asking: &Asking,
    AnswerWhen { min_bytes, is_late, all }: AnswerWhen,
) -> Option<Vec<Answered>> {
    if let Some(before) = *found
        && !is_late
        && let Some(more) = session.look(view, asking, min_bytes > 1)
        && before + more < min_bytes
    {
        *found = Some(before + more);
        return None;
    }
    loop {
        let round = session.read(view, asking, all);
        let awaits_bucket = asking.waits_for_bucket && round.reads_bucket && round.bytes == 0;
        if round.is_urgent || ((round.bytes >= min_bytes || is_late) && !awaits_bucket) {
            return Some(session.commit(round, all));
        }
        *found = Some(round.bytes);
        if session.is_watching() {
            return None;
        }
        // Watched only from now on: looked at once more before the wait.
        session.watch_all(view);
    }
}

fn each_wanted(request: &FetchRequest, by_id: bool, mut work: impl FnMut(&TopicKey, i32, Wanted)) {
    for topic in &request.topics {
        let key = if by_id {
            TopicKey::Id(topic.topic_id)
        } else {
            TopicKey::Name(Arc::from(topic.topic.as_str()))
        };
        for asked in &topic.partitions {
            let wanted = Wanted {
                offset: asked.fetch_offset,
                max_bytes: usize::try_from(asked.partition_max_bytes).unwrap_or(0),
                leader_epoch: asked.current_leader_epoch,
                last_fetched_epoch: asked.last_fetched_epoch,
            };
            work(&key, asked.partition, wanted);
        }
    }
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
