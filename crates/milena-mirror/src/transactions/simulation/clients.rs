//! Transactional producers. Each sends one request at a time, and repeats it after a retriable error.

use milena_coordinators::transactions::{Producer, Response};
use milena_crds::mirror::Phase;
use rand::Rng as _;

use super::{BUSY, Faults, LOCAL, Name, Run, TOPICS, UNAVAILABLE};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Request {
    Init(Option<Producer>),
    Add(Name),
    Produce(Name),
    End { is_commit: bool },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub id: Name,
    pub producer: Producer,
    /// The number of the current transaction, which its records carry.
    pub number: usize,
    pub next: Request,
    /// Whether the client is connected to the source.
    pub is_direct: bool,
    /// Whether a successor has started. The client then stops at its first error.
    pub is_zombie: bool,
}

impl Client {
    pub(crate) fn new(id: Name) -> Client {
        let producer = Producer { id: -1, epoch: -1 };
        Client { id, producer, number: 0, next: Request::Init(None), is_direct: false, is_zombie: false }
    }
}

impl Run {
    pub(crate) fn step_client(&mut self) {
        if self.plan.phase == Phase::Holding {
            return;
        }
        let mut client = self.clients.swap_remove(self.random.random_range(0..self.clients.len()));
        let is_in_doubt = self.target.describe(client.id).is_some_and(|here| here.is_in_doubt);
        if self.strikes(self.faults.successors && !client.is_zombie, if is_in_doubt { 0.4 } else { 0.03 }) {
            let is_direct = self.strikes(self.faults.direct_successors, 0.5);
            self.clients.push(Client { is_direct, ..Client::new(client.id) });
            client.is_zombie = true;
            if is_in_doubt || self.random.random() {
                return;
            }
        }
        client.is_direct ^= self.strikes(self.faults.moves, if client.is_direct { 0.3 } else { 0.15 });
        if self.resumes_in_successors_epoch(client) {
            return;
        }
        if self.target.is_cut_over || self.begins_after_blank_anchor(client) {
            client.is_direct = false;
        }
        if self.gives_up_hidden_commit(client) {
            client.next = Request::Init(None);
        }
        self.send(client);
    }

    /// Sends a client's next request, and puts the client back unless it has stopped.
    pub(crate) fn send(&mut self, mut client: Client) {
        if client.is_direct && matches!(client.next, Request::Add(LOCAL) | Request::Produce(LOCAL)) {
            client.next = Request::End { is_commit: false };
        }
        let is_commit = client.next == Request::End { is_commit: true };
        if is_commit {
            self.ledger.commits_requested.insert(client.number);
        }
        let mut response = if client.is_direct { self.send_to_source(client) } else { self.handle(client) };
        self.trace((client, response));
        if is_commit && response.is_ok() {
            self.ledger.commits_acknowledged.insert(client.number);
        }
        if self.strikes(self.faults.lost_messages, 0.05) {
            response = Err(UNAVAILABLE);
        }
        client.next = match (client.next, response) {
            (Request::Add(_) | Request::Produce(_), Err(UNAVAILABLE))
                if self.strikes(self.faults.lost_messages, 0.1) =>
            {
                Request::End { is_commit: false }
            }
            (request, Err(BUSY | UNAVAILABLE)) => request,
            (_, Err(error)) if self.faults == Faults::default() => {
                panic!("{error} without a fault: {client:?}")
            }
            (_, Err(_)) if client.is_zombie => return,
            (Request::Init(_), Err(_)) => Request::Init(None),
            (Request::End { .. }, Err(_)) => Request::Init(Some(client.producer)),
            (_, Err(_)) => Request::End { is_commit: false },
            (Request::Add(topic), Ok(_)) => Request::Produce(topic),
            (Request::Produce(_), Ok(_)) if self.random.random() => Request::Add(self.pick(&TOPICS)),
            (Request::Produce(_), Ok(_)) => Request::End { is_commit: self.random.random_bool(0.7) },
            (Request::Init(_) | Request::End { .. }, Ok(producer)) => {
                self.ledger.transactions += 1;
                (client.producer, client.number) = (producer, self.ledger.transactions);
                Request::Add(self.pick(&TOPICS))
            }
        };
        self.clients.push(client);
    }

    fn send_to_source(&mut self, Client { id, producer, number, next, .. }: Client) -> Response {
        self.ledger.direct_ids.insert(id);
        match next {
            Request::Init(caller) => self.source.init(id, caller),
            Request::Add(topic) => self.source.add(id, producer, topic).map(|()| producer),
            Request::Produce(topic) => self.source.produce(id, producer, topic, number).map(|()| producer),
            Request::End { is_commit } => {
                let next = self.source.end(id, producer, is_commit, self.generation)?;
                Ok(if next.id < 0 { producer } else { next })
            }
        }
    }
}
