//! The target's real transaction coordinator, with modeled logs.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use milena_coordinators::{
    Machine as _, Replay as _,
    transactions::{
        Add, Adopt, Anchor, Coordinator, Effects, End, Mirroring, Producer, Replay, Response, Transaction,
    },
};

use super::{
    BUSY, LOCAL, Name, Result, TOPICS, is_mirrored,
    log::{Content, Log},
};

pub(crate) const TIMEOUT_MS: i32 = 900_000;
/// Time after which the coordinator rejects a request that waits for an earlier change.
const HOLD_MS: i64 = 500;

pub(crate) struct Target {
    pub coordinator: Coordinator<()>,
    pub logs: BTreeMap<Name, Log>,
    pub now_ms: i64,
    pub is_cut_over: bool,
    /// The compacted content of `__transaction_state`.
    state: BTreeMap<Bytes, Option<Bytes>>,
    response: Option<Response>,
    leader_epoch: i32,
}

impl Target {
    pub(crate) fn new() -> Target {
        Target {
            coordinator: Coordinator::start(Replay::default(), Arc::default(), 0, 0, &mut Effects::default()),
            logs: TOPICS.map(|topic| (topic, Log::default())).into(),
            now_ms: 0,
            is_cut_over: false,
            state: BTreeMap::new(),
            response: None,
            leader_epoch: 0,
        }
    }

    pub(crate) fn log(&mut self, topic: &str) -> &mut Log {
        self.logs.get_mut(topic).unwrap()
    }

    pub(crate) fn new_id(&mut self) -> i64 {
        self.now_ms += 1;
        1_000_000 + self.now_ms
    }

    /// Calls the coordinator, and commits its writes.
    pub(crate) fn act(&mut self, change: impl FnOnce(&mut Coordinator<()>, i64, &mut Effects<()>)) {
        let mut effects = Effects::default();
        change(&mut self.coordinator, self.now_ms, &mut effects);
        while !effects.writes.is_empty() {
            let write = effects.writes.remove(0);
            self.state.extend(write.records.into_iter().map(|record| (record.key, record.value)));
            self.coordinator.written(write.id, 0, self.now_ms, &mut effects);
        }
        self.response = effects.replies.pop().map(|((), response)| response).or(self.response);
    }

    /// Works like [`Self::act`], and waits for the response.
    pub(crate) fn ask(
        &mut self,
        request: impl FnOnce(&mut Coordinator<()>, i64, &mut Effects<()>),
    ) -> Response {
        self.response = None;
        self.act(request);
        if self.response.is_none() {
            self.write_markers();
            self.advance(HOLD_MS);
        }
        self.response.unwrap()
    }

    pub(crate) fn advance(&mut self, ms: i64) {
        self.now_ms += ms;
        self.act(|here, now_ms, effects| here.tick(now_ms, effects));
    }

    /// Loads the coordinator from its log, as after a restart or a leader change.
    pub(crate) fn reload(&mut self) {
        let mut replay = Replay::default();
        for (key, value) in &self.state {
            replay.record(0, key, value.as_deref()).unwrap();
        }
        self.leader_epoch += 1;
        let epoch = self.leader_epoch;
        self.act(|here, now_ms, effects| {
            *here = Coordinator::start(replay, Arc::default(), epoch, now_ms, effects)
        });
        self.update_anchors(if self.is_cut_over {
            Mirroring::CutOverUnconfirmed
        } else {
            Mirroring::Started
        });
    }

    pub(crate) fn update_anchors(&mut self, mirroring: Mirroring) {
        self.act(|here, now_ms, effects| {
            here.update_anchors(
                |_| mirroring,
                |topics| topics.contains_key(LOCAL),
                |_| false,
                now_ms,
                effects,
            );
        });
    }

    /// Writes the pending markers. A mirrored partition waits for the source's marker instead.
    pub(crate) fn write_markers(&mut self) {
        let all: Vec<_> = self.coordinator.markers().collect();
        for pending in all {
            let (marker, producer) = (pending.marker, pending.marker.producer);
            for (topic, indexes) in &pending.partitions {
                let open = self.log(topic).open_producer(producer.id);
                if self.is_cut_over || !is_mirrored(topic) {
                    self.log(topic).append(producer, Content::Marker { is_commit: marker.is_commit });
                } else if open.is_some_and(|open| (0..=1).contains(&(producer.epoch - open.epoch))) {
                    continue;
                }
                self.act(|here, now_ms, effects| {
                    here.marker_written(&pending.id, marker, topic, indexes, now_ms, effects)
                });
            }
        }
    }

    pub(crate) fn describe(&self, id: Name) -> Option<Transaction> {
        self.coordinator.describe(id).cloned()
    }

    pub(crate) fn describe_settled(&mut self, id: Name) -> Result<Option<Transaction>> {
        self.write_markers();
        let here = self.describe(id);
        if here.as_ref().is_some_and(|here| here.state.is_ending()) { Err(BUSY) } else { Ok(here) }
    }

    pub(crate) fn add(&mut self, request: &Add) -> Result {
        self.ask(|here, now_ms, effects| here.add_partitions(request.clone(), (), now_ms, effects)).map(drop)
    }

    pub(crate) fn end(&mut self, request: &End) -> Response {
        self.ask(|here, now_ms, effects| here.end(request, (), now_ms, effects))
    }

    pub(crate) fn abort(&mut self, id: Name) {
        self.act(|here, now_ms, effects| here.abort(&id.into(), now_ms, effects));
    }

    pub(crate) fn adopt(&mut self, request: Adopt) -> Response {
        self.ask(|here, now_ms, effects| here.adopt(request, (), now_ms, effects))
    }

    pub(crate) fn withdraw_commit(&mut self, id: Name) -> Result {
        self.ask(|here, now_ms, effects| here.withdraw_commit(id, (), now_ms, effects)).map(drop)
    }

    pub(crate) fn set_anchor(&mut self, id: Name, producer: Producer, anchor: Anchor) -> Result {
        self.ask(|here, now_ms, effects| here.set_anchor(id, producer, Some(anchor), (), now_ms, effects))
            .map(drop)
    }
}
