//! Handles the requests that clients send to the target.

use milena_coordinators::transactions::{
    Add, Adopt, End, Error, Generation, Init, Producer, Response, State, Topics,
};
use milena_crds::mirror::Phase;

use super::{
    LOCAL, Name, OFFSETS_TOPIC, Result, Run, UNAVAILABLE,
    clients::{Client, Request},
    is_mirrored,
    log::Content,
    target::TIMEOUT_MS,
};
use crate::transactions::{
    requests::{
        AddRoute, EndCheck, EndRoute, LocalEnd, adoption, end_like_source, is_aborting, local_add_waits,
        next_producer,
    },
    scope::is_local,
};

impl Run {
    pub(crate) fn handle(&mut self, client: Client) -> Response {
        let Client { id, producer, number, .. } = client;
        let is_proxied = !self.target.is_cut_over && !self.is_mirror_missing(client);
        match client.next {
            Request::Produce(topic) => self.produce(id, producer, topic, number).map(|()| producer),
            _ if self.plan.phase == Phase::Draining => Err(UNAVAILABLE),
            Request::Init(caller) if is_proxied => self.proxy_init(id, caller),
            Request::Init(producer) => {
                self.check_local_end(id, producer, false)?;
                let request = Init {
                    id: id.to_owned(),
                    timeout_ms: Some(TIMEOUT_MS),
                    producer,
                    new_id: self.target.new_id(),
                };
                self.target.ask(|here, now_ms, effects| here.init(request, (), now_ms, effects))
            }
            Request::Add(topic) if is_proxied => self.proxy_add(id, producer, topic).map(|()| producer),
            Request::Add(_) if local_add_waits(self.target.describe(id).as_ref(), producer) => {
                Err(UNAVAILABLE)
            }
            Request::Add(topic) => self.target.add(&self.add_request(id, producer, topic)).map(|()| producer),
            Request::End { is_commit } => {
                let request = End { is_commit, ..self.commit_request(id, producer, self.generation) };
                if is_proxied { self.proxy_end(id, request) } else { self.end_locally(id, &request) }
            }
        }
    }

    /// Sometimes deletes the mirror for the duration of a request whose transaction needs the source.
    fn is_mirror_missing(&mut self, client: Client) -> bool {
        let Some(here) = self.target.describe(client.id) else { return false };
        let commits_mirrored = client.next == Request::End { is_commit: true }
            && here.partitions.keys().any(|name| is_mirrored(name));
        let is_open = here.state == State::Ongoing && here.producer == client.producer;
        self.strikes(is_open && (commits_mirrored || here.usable_anchor().is_some()), 0.05)
    }

    pub(crate) fn add_request(&self, id: Name, producer: Producer, topic: &str) -> Add {
        let partitions = [(topic.into(), [0].into())].into();
        Add { id: id.to_owned(), producer, partitions, generation: self.generation }
    }

    pub(crate) fn commit_request(&mut self, id: Name, producer: Producer, generation: Generation) -> End {
        End { id: id.to_owned(), producer, is_commit: true, generation, new_id: self.target.new_id() }
    }

    fn produce(&mut self, id: Name, producer: Producer, topic: Name, number: usize) -> Result {
        let is_stored_here = self.target.is_cut_over || !is_mirrored(topic);
        if is_stored_here {
            self.target.coordinator.verify(id, producer, topic, 0)?;
        }
        if !self.target.is_cut_over && topic != LOCAL {
            self.call(|source| source.produce(id, producer, topic, number))?;
        }
        if is_stored_here {
            self.target.log(topic).append(producer, Content::Record(number));
        } else {
            self.fetch(topic, usize::MAX);
        }
        Ok(())
    }

    fn check_local_end(&mut self, id: Name, caller: Option<Producer>, is_commit: bool) -> Result {
        let Some(here) = self.target.describe(id) else { return Ok(()) };
        let follows = !self.target.is_cut_over;
        let mirror = |topics: &Topics| {
            (follows && topics.keys().any(|name| is_mirrored(name))).then(|| "mirror".into())
        };
        match self.note(LocalEnd::of(&here, caller, is_commit, mirror)) {
            LocalEnd::Proceed => Ok(()),
            LocalEnd::WaitForMirror(_) | LocalEnd::WaitForAnchor => Err(UNAVAILABLE),
            LocalEnd::CheckAbort => self.check_abort(id, &here),
        }
    }

    fn end_locally(&mut self, id: Name, request: &End) -> Response {
        self.check_local_end(id, Some(request.producer), request.is_commit)?;
        self.target.end(request)
    }

    fn proxy_init(&mut self, id: Name, caller: Option<Producer>) -> Response {
        self.resolve_commit(id)?;
        self.prepare_init(id, caller)?;
        let producer = self.call(|source| source.init(id, caller))?;
        let _ = self.follow_anchor(id);
        self.target.adopt(Adopt { last_epoch: caller.map(|last| last.epoch), ..adoption(id, producer) })
    }

    fn proxy_add(&mut self, id: Name, producer: Producer, topic: Name) -> Result {
        let (request, is_local) = (self.add_request(id, producer, topic), is_local(topic, is_mirrored));
        self.check_same_transaction(id, producer)?;
        if !is_local {
            self.add_in_both(id, producer, topic)?;
        }
        self.anchor(id, &request)?;
        if is_local { self.target.add(&request) } else { Ok(()) }
    }

    fn is_aborting(&self, id: Name, producer: Producer) -> bool {
        self.target.describe(id).is_some_and(|here| is_aborting(&here, producer, is_mirrored))
    }

    pub(crate) fn add_in_both(&mut self, id: Name, producer: Producer, topic: &str) -> Result {
        if self.is_aborting(id, producer) {
            return Err(Error::ProducerFenced);
        }
        let (request, has_group) = (self.add_request(id, producer, topic), topic == OFFSETS_TOPIC);
        let here = self.target.describe_settled(id)?;
        match self.note(AddRoute::of(here.as_ref(), &request, has_group, is_mirrored)) {
            AddRoute::Fenced => return Err(Error::ProducerFenced),
            AddRoute::Here => {}
            AddRoute::Both { at_source, adopts } => {
                if has_group || !at_source.is_empty() {
                    self.call(|source| source.add(id, producer, topic))?;
                }
                if adopts {
                    self.follow_anchor(id)?;
                    self.target.adopt(adoption(id, producer))?;
                }
            }
        }
        self.target.add(&request)
    }

    fn proxy_end(&mut self, id: Name, request: End) -> Response {
        let End { producer, is_commit, generation, .. } = request;
        self.resolve_commit(id)?;
        if let Some(here) = self.target.describe(id)
            && let Some(check) = EndCheck::of(&here, is_commit, self.unknown_outcomes.contains_key(id))
        {
            match self.note(check) {
                EndCheck::FollowAnchor => self.follow_anchor(id)?,
                EndCheck::CheckAbort => self.check_abort(id, &here)?,
            }
        }
        if self.is_aborting(id, producer) {
            self.abort_at_source(id, producer, generation)?;
        }
        let here = self.target.describe_settled(id)?;
        let route = self.note(EndRoute::of(here.as_ref(), &request, is_mirrored));
        let response = match route {
            EndRoute::Here => return self.end_locally(id, &request),
            EndRoute::Commit => return self.commit(id, request),
            _ => self.call(|source| source.end(id, producer, is_commit, generation)),
        };
        if route.is_local_retry(is_commit, response.err().map_or(0, Error::code)) {
            return self.end_locally(id, &request);
        }
        let next = next_producer(producer, response?);
        if route == EndRoute::Abort {
            self.target.end(&end_like_source(request, next))?;
        } else if let Some(next) = next {
            let (last_epoch, is_committed) = (Some(producer.epoch), Some(is_commit));
            self.target.adopt(Adopt { last_epoch, is_committed, ..adoption(id, next) })?;
        }
        Ok(next.unwrap_or(producer))
    }
}
