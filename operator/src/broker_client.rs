//! What the operator asks brokers: how far their logs go, for recovery elections (rule 8); which topics lie on their disks,
//! before topics are made (rule 12); which states they remember, after etcd was restored (rule 13); how full their disks are
//! and how much traffic they have, for the balance by load; how far their mirrors are (rule 15); and, when a broker has died,
//! whether the others run with the logs that their Leases name (rule 7).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_controller::mirrors::Reports;
use milena_controller::{Brokers, Liveness};
use milena_crds::mirror::MirrorReport;
use milena_crds::partition::{Generation, PartitionKey};
use milena_internal::known_states::{self, PartitionRequest};
use milena_internal::{
    DecodeError, Endpoint, MAX_FRAME, disk_topics, log_ends, mirrors, read_frame, schemas, usage,
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::brokers::Process;
use crate::identity::Identity;
use crate::liveness::{ProbeOutcome, probe};
use crate::state::{Handle, State};

/// Wait before a broker is asked again.
const QUESTION_RETRY_DELAY: Duration = Duration::from_millis(300);
/// How long an answer may take.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);
/// No election waits longer for a broker to say that it runs. Without that, a leader takes the dead out itself, a moment later.
const SHORT_PATIENCE: Duration = Duration::from_millis(50);

/// A report on mirrors is waited for so long: clients may wait for a round meanwhile.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the registry may take: a broker passes a write on, and the first one makes a topic.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Brokers that are being asked, each by one task.
#[derive(Clone)]
pub struct Questions {
    identity: Identity,
    under_way: Arc<Mutex<BTreeSet<i32>>>,
}

/// What the controller wants to know of one broker.
#[derive(Clone, Debug, Default)]
struct Wanted {
    /// How far its logs go: partitions, and the leader epochs that it is to refuse.
    log_ends: Vec<(PartitionKey, i32)>,
    /// Which topics lie in its log directories that it does not serve.
    disk_topics: bool,
    /// Which states it remembers.
    known_states: Vec<(PartitionKey, PartitionRequest)>,
    /// How full its disks are, and how much traffic it has.
    usage: bool,
}

fn wanted(state: &State) -> BTreeMap<i32, Wanted> {
    let mut wanted: BTreeMap<i32, Wanted> = BTreeMap::new();
    for (broker, logs) in state.controller.wanted_log_ends() {
        wanted.entry(broker).or_default().log_ends = logs;
    }
    for broker in state.controller.wanted_disk_topics() {
        wanted.entry(broker).or_default().disk_topics = true;
    }
    for (broker, states) in state.controller.wanted_known_states() {
        wanted.entry(broker).or_default().known_states = states;
    }
    for broker in state.controller.wanted_usage() {
        wanted.entry(broker).or_default().usage = true;
    }
    wanted
}

impl Questions {
    /// None yet, of an operator that proves by that who it is.
    pub fn new(identity: Identity) -> Self {
        Self { identity, under_way: Arc::default() }
    }

    /// Asks each broker what the controller wants to know, unless it is being asked already.
    pub fn ask(&self, handle: &Arc<Handle>) {
        let (processes, wanted) = {
            let state = handle.state();
            (state.brokers.processes(), wanted(&state))
        };
        for (id, wanted) in wanted {
            let Some(broker) = processes.get(&id).and_then(|process| self.broker(id, process)) else {
                continue;
            };
            if !self.under_way().insert(id) {
                continue;
            }
            let (questions, handle) = (self.clone(), Arc::clone(handle));
            tokio::spawn(async move {
                broker.ask_all(&handle, wanted).await;
                // What it did not know yet is asked again.
                sleep(QUESTION_RETRY_DELAY).await;
                questions.under_way().remove(&id);
                handle.wake_partitions.notify_one();
            });
        }
    }

    fn under_way(&self) -> MutexGuard<'_, BTreeSet<i32>> {
        self.under_way.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the brokers that are believed alive whether they run, where one has died since `before`. The answer is the
    /// generation of the logs of each that does: a Lease may be a second old, and its broker another process by now.
    pub async fn confirm_live_brokers(
        &self,
        processes: BTreeMap<i32, Process>,
        before: &Brokers,
        now: &Brokers,
    ) -> BTreeMap<i32, Generation> {
        let liveness = |brokers: &Brokers, id: &i32| brokers.get(id).map(|broker| broker.liveness);
        let is_dead = |brokers: &Brokers, id: &i32| liveness(brokers, id) == Some(Liveness::Dead);
        if !now.keys().any(|id| is_dead(now, id) && !is_dead(before, id)) {
            return BTreeMap::new();
        }
        let live = processes.iter().filter(|(id, _)| liveness(now, id) == Some(Liveness::Alive));
        let live: Vec<Broker> = live.filter_map(|(id, process)| self.broker(*id, process)).collect();
        let answers = futures::future::join_all(live.iter().map(Broker::confirm)).await;
        answers.into_iter().flatten().collect()
    }

    /// What each of these brokers says of its mirrors, if it answers.
    pub async fn mirror_reports(&self, processes: &BTreeMap<i32, Process>) -> Reports {
        let brokers: Vec<Broker> =
            processes.iter().filter_map(|(id, process)| self.broker(*id, process)).collect();
        futures::future::join_all(brokers.iter().map(Broker::report_on_mirrors))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// What a broker's schema registry says to a request, if it answers.
    pub async fn ask_registry(
        &self,
        id: i32,
        process: &Process,
        question: &schemas::Request,
    ) -> Option<schemas::Response> {
        let (broker, question) = (self.broker(id, process)?, question.encode());
        let frame =
            timeout(REGISTRY_TIMEOUT, broker.exchange(&question, schemas::MAX_RESPONSE)).await.ok()?;
        let frame =
            frame.inspect_err(|error| tracing::debug!(broker = id, %error, "the registry does not answer"));
        schemas::Response::decode(&frame.ok()?).ok()
    }

    fn broker(&self, id: i32, process: &Process) -> Option<Broker> {
        let (identity, endpoint) = (self.identity.clone(), process.internal);
        Some(Broker { id, address: process.address()?, identity, endpoint })
    }
}

/// A broker that is asked.
struct Broker {
    id: i32,
    address: SocketAddr,
    identity: Identity,
    /// By which key it is known; none: it runs the first release, and answers whoever asks.
    endpoint: Option<Endpoint>,
}

impl Broker {
    /// Asks all that is wanted of it, and hands in what it answers.
    async fn ask_all(&self, handle: &Handle, wanted: Wanted) {
        for some in wanted.log_ends.chunks(log_ends::MAX_PARTITIONS) {
            let question = log_ends::Request { partitions: some.iter().copied().collect() };
            let answer =
                self.ask(&question.encode(), log_ends::Response::decode, |answer| answer.broker).await;
            self.hand_in(handle, answer, |state, answer| {
                for (key, report) in answer.reports {
                    state.controller.apply_log_end(self.id, key, report);
                }
            });
        }
        if wanted.disk_topics {
            // Before the states: what lies on disks may be all that is missing when the last state is known.
            let answer = self.disk_topics().await;
            self.hand_in(handle, answer, |state, answer| {
                let disk_topics::Response { epoch, generation, topics, .. } = answer;
                state.controller.apply_disk_topics(self.id, epoch, generation, topics.unwrap_or_default());
            });
        }
        for some in wanted.known_states.chunks(known_states::MAX_PARTITIONS) {
            let question = known_states::Request { partitions: some.iter().copied().collect() };
            let answer =
                self.ask(&question.encode(), known_states::Response::decode, |answer| answer.broker).await;
            self.hand_in(handle, answer, |state, answer| {
                for (key, known) in answer.partitions {
                    state.controller.apply_known_state(self.id, answer.generation, key, known);
                }
            });
        }
        if wanted.usage {
            let answer =
                self.ask(&usage::Request {}.encode(), usage::Response::decode, |answer| answer.broker).await;
            self.hand_in(handle, answer, |state, answer| state.controller.apply_usage(answer));
        }
    }

    fn hand_in<T>(&self, handle: &Handle, answer: Option<T>, apply: impl FnOnce(&mut State, T)) {
        if let Some(answer) = answer {
            apply(&mut handle.state(), answer);
            handle.wake_partitions.notify_one();
        }
    }

    /// All topics that lie in its log directories and are not served; none where it cannot say yet.
    async fn disk_topics(&self) -> Option<disk_topics::Response> {
        let (mut question, mut all) = (disk_topics::Request::default(), BTreeMap::new());
        loop {
            let answer =
                self.ask(&question.encode(), disk_topics::Response::decode, |answer| answer.broker).await?;
            let topics = answer.topics?;
            question.after = topics.keys().next_back().copied();
            all.extend(topics);
            if !answer.more || question.after.is_none() {
                return Some(disk_topics::Response { topics: Some(all), ..answer });
            }
        }
    }

    /// The generation of its logs, if it answers at once.
    async fn confirm(&self) -> Option<(i32, Generation)> {
        // A question about no partition: the answer names the broker and its logs.
        let question = known_states::Request::default().encode();
        let frame = timeout(SHORT_PATIENCE, self.exchange(&question, MAX_FRAME)).await.ok()?.ok()?;
        let answer = known_states::Response::decode(&frame).ok().filter(|answer| answer.broker == self.id)?;
        Some((self.id, answer.generation))
    }

    async fn report_on_mirrors(&self) -> Option<(i32, Vec<MirrorReport>)> {
        let question = mirrors::Request {}.encode();
        let frame =
            timeout(REPORT_TIMEOUT, self.exchange(&question, mirrors::MAX_RESPONSE)).await.ok()?.ok()?;
        let answer = mirrors::Response::decode(&frame).ok().filter(|answer| answer.broker == self.id)?;
        Some((self.id, answer.mirrors))
    }

    /// The answer to one question, if this broker gives one.
    async fn ask<T>(
        &self,
        question: &[u8],
        decode: impl FnOnce(&[u8]) -> Result<T, DecodeError>,
        answers: impl FnOnce(&T) -> i32,
    ) -> Option<T> {
        let broker = self.id;
        let frame = match timeout(QUESTION_TIMEOUT, self.exchange(question, MAX_FRAME)).await {
            Ok(Ok(frame)) => frame,
            Ok(Err(error)) => {
                tracing::debug!(broker, %error, "a broker does not answer what it is asked");
                return None;
            }
            Err(_) => {
                tracing::debug!(broker, "a broker does not answer in time what it is asked");
                return None;
            }
        };
        let answer =
            decode(&frame).inspect_err(|error| tracing::debug!(broker, %error, "an unreadable answer"));
        let answer = answer.ok()?;
        let answered = answers(&answer);
        if answered != broker {
            tracing::warn!(broker, answered, "another broker has its address");
            return None;
        }
        Some(answer)
    }

    /// Sends a question's frame; the frame of the answer, of at most `limit` bytes.
    async fn exchange(&self, question: &[u8], limit: usize) -> io::Result<Vec<u8>> {
        let ProbeOutcome::Listens(mut stream) = probe(self.address).await else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        match self.endpoint {
            Some(endpoint) => {
                ask_over(&mut self.identity.present(stream, self.id, endpoint).await?, question, limit).await
            }
            None => ask_over(&mut stream, question, limit).await,
        }
    }
}

async fn ask_over(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    question: &[u8],
    limit: usize,
) -> io::Result<Vec<u8>> {
    stream.write_all(question).await?;
    stream.flush().await?;
    read_frame(stream, limit).await
}
