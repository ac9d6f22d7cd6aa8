//! The simulated network, which drops, delays, duplicates and reorders messages.

use milena_cluster_protocol::known_states::PartitionRequest;
use milena_controller::ChunkWrite;
use milena_test_support::random::Random;

use super::handovers::HandoverCall;
use super::log::Record;
use super::restore::KnownStateReport;
use super::transport::TransportMessage;
use crate::{Change, FollowerFetch, LeaderResponse};

#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// A message of replication through object storage.
    Transport {
        from: usize,
        to: usize,
        message: TransportMessage,
    },
    Fetch {
        /// The end of the records that the follower knows as committed.
        committed: i64,
        partition: usize,
        life: u32,
        to: usize,
        fetch: FollowerFetch,
    },
    /// A follower reports that it cannot append the response to this fetch.
    CannotAppend {
        partition: usize,
        to: usize,
        fetch: FollowerFetch,
    },
    /// A follower tells its previous leader that another broker leads in `epoch`.
    Replaced {
        partition: usize,
        from: usize,
        to: usize,
        epoch: i32,
    },
    FetchResponse {
        partition: usize,
        from: usize,
        to: usize,
        life: u32,
        request: FollowerFetch,
        answer: LeaderResponse,
        records: Vec<Record>,
    },
    /// A leader reads the records for a fetch that it accepted earlier. This step is a message so that the
    /// simulation can delay it.
    ReadRecords {
        partition: usize,
        leader: usize,
        leaders_life: u32,
        life: u32,
        fetch: FollowerFetch,
    },
    /// A leader sends ISR changes to the API server.
    Patch {
        from: usize,
        life: u32,
        id: u32,
        changes: Vec<(usize, Change)>,
    },
    /// The API server's response to a leader's ISR changes (`Patch`). `done` is whether it stored them.
    PatchResponse {
        to: usize,
        life: u32,
        id: u32,
        done: bool,
    },
    /// A broker's uncached read of the KafkaPartitions object.
    Read {
        from: usize,
        life: u32,
    },
    ReadResponse {
        to: usize,
        life: u32,
        version: usize,
    },
    /// An operator's update of the KafkaPartitions object, conditional on the version `decided_on`.
    Put {
        from: usize,
        life: u32,
        id: u32,
        decided_on: usize,
        write: ChunkWrite,
    },
    /// An operator announces planned elections to their leader.
    HandoverRequest(HandoverCall),
    HandoverResponse(HandoverCall),
    /// An operator requests a log's position for a recovery election in `epoch`.
    LogEndRequest {
        from: usize,
        life: u32,
        to: usize,
        partition: usize,
        epoch: i32,
    },
    LogEndResponse {
        to: usize,
        life: u32,
        broker: usize,
        partition: usize,
        report: milena_controller::log_ends::Report,
    },
    /// An operator requests a broker's last known state of a partition.
    KnownStateRequest {
        from: usize,
        life: u32,
        to: usize,
        partition: usize,
        request: PartitionRequest,
    },
    KnownStateResponse {
        to: usize,
        life: u32,
        remembered: KnownStateReport,
    },
    /// The response to `Put`, with the new version if the update succeeded.
    PutResponse {
        to: usize,
        life: u32,
        id: u32,
        version: Option<usize>,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Network {
    /// Messages in flight, each with its earliest arrival time.
    pub in_flight: Vec<(i64, Message)>,
    /// Pairs of brokers that cannot reach each other.
    pub cut: Vec<(usize, usize)>,
    /// Brokers that cannot reach the API server.
    pub cut_off: Vec<usize>,
    /// Whether the API server is down.
    pub api_down: bool,
    /// Percentages of messages that are dropped, delayed and duplicated.
    pub lost: u32,
    pub late: u32,
    pub repeated: u32,
}

/// Maximum number of messages in flight. Further messages are dropped.
const MAX_IN_FLIGHT: usize = 64;

impl Network {
    pub(crate) fn send(&mut self, message: Message, now: i64, rng: &mut Random) {
        if rng.percent(self.lost) || self.in_flight.len() >= MAX_IN_FLIGHT || self.is_cut(&message) {
            return;
        }
        if matches!(
            message,
            Message::Fetch { .. } | Message::FetchResponse { .. } | Message::CannotAppend { .. }
        ) && rng.percent(self.repeated)
        {
            self.in_flight.push((now + rng.within(0, 2000), message.clone()));
        }
        let delay = if rng.percent(self.late) { rng.within(0, 3000) } else { 0 };
        self.in_flight.push((now + delay, message));
    }

    /// Delays the delivery of a message until `until`.
    pub(crate) fn delay(&mut self, message: Message, until: i64) {
        self.in_flight.push((until, message));
    }

    /// Removes and returns a random message that is due.
    pub(crate) fn arrival(&mut self, now: i64, rng: &mut Random) -> Option<Message> {
        let ready = |(_, (time, _)): &(usize, &(i64, Message))| *time <= now;
        let count = self.in_flight.iter().enumerate().filter(ready).count();
        if count == 0 {
            return None;
        }
        let nth = rng.below(count);
        let (at, _) = self.in_flight.iter().enumerate().filter(ready).nth(nth)?;
        let (_, message) = self.in_flight.swap_remove(at);
        // A write that is already in flight reaches the API server, even if its sender has lost its
        // connection since.
        let left = matches!(message, Message::Patch { .. } | Message::Put { .. }) && !self.api_down;
        (left || !self.is_cut(&message)).then_some(message)
    }

    /// Heals all network faults and makes every message in flight due.
    pub(crate) fn heal(&mut self) {
        (self.lost, self.late, self.repeated) = (0, 0, 0);
        self.cut.clear();
        self.cut_off.clear();
        self.api_down = false;
        self.in_flight.iter_mut().for_each(|(time, _)| *time = 0);
    }

    /// Drops all messages to and from the API server, as a restart of the API server does.
    pub(crate) fn api_restarts(&mut self) {
        self.in_flight.retain(|(_, message)| {
            !matches!(
                message,
                Message::Patch { .. }
                    | Message::PatchResponse { .. }
                    | Message::Read { .. }
                    | Message::ReadResponse { .. }
                    | Message::Put { .. }
                    | Message::PutResponse { .. }
            )
        });
    }

    pub(crate) fn has_arrived(&self, now: i64) -> bool {
        self.in_flight.iter().any(|(time, _)| *time <= now)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(crate) fn reaches_api(&self, broker: usize) -> bool {
        !self.api_down && !self.cut_off.contains(&broker)
    }

    fn is_cut(&self, message: &Message) -> bool {
        match message {
            Message::Fetch { to, fetch, .. } | Message::CannotAppend { to, fetch, .. } => {
                self.is_partitioned(*to, usize::try_from(fetch.replica.broker).unwrap())
            }
            Message::ReadRecords { .. }
            | Message::HandoverRequest(_)
            | Message::HandoverResponse(_)
            | Message::LogEndRequest { .. }
            | Message::LogEndResponse { .. }
            | Message::KnownStateRequest { .. }
            | Message::KnownStateResponse { .. } => false,
            Message::FetchResponse { from, to, .. }
            | Message::Replaced { from, to, .. }
            | Message::Transport { from, to, .. } => self.is_partitioned(*from, *to),
            Message::Patch { from: broker, .. }
            | Message::Read { from: broker, .. }
            | Message::PatchResponse { to: broker, .. }
            | Message::ReadResponse { to: broker, .. } => !self.reaches_api(*broker),
            Message::Put { .. } | Message::PutResponse { .. } => self.api_down,
        }
    }

    fn is_partitioned(&self, one: usize, other: usize) -> bool {
        self.cut.contains(&(one, other)) || self.cut.contains(&(other, one))
    }
}
