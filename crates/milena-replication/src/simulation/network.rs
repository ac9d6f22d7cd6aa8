//! The simulated network, which drops, delays, duplicates and reorders messages.

use milena_controller::ChunkWrite;
use milena_crds::partition::Report;
use milena_internal::known_states::Asked;

use super::log::Record;
use super::restore::Remembered;
use super::rng::Rng;
use crate::{Change, FollowerFetch, LeaderAnswer};

#[derive(Clone, Debug)]
pub enum Message {
    Fetch {
        partition: usize,
        life: u32,
        to: usize,
        fetch: FollowerFetch,
    },
    /// A follower reports that it cannot append the response to this fetch.
    Cannot {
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
    Fetched {
        partition: usize,
        from: usize,
        to: usize,
        life: u32,
        asked: FollowerFetch,
        answer: LeaderAnswer,
        records: Vec<Record>,
    },
    /// The delay between a leader accepting a fetch and reading the records for the response.
    Tell {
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
    /// The response to `Patch`. `done` is whether the changes were stored.
    Patched {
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
    IsRead {
        to: usize,
        life: u32,
        version: usize,
    },
    /// An operator's update of the object, conditional on the version `decided_on`.
    Put {
        from: usize,
        life: u32,
        id: u32,
        decided_on: usize,
        write: ChunkWrite,
    },
    /// An operator requests a log's position for a recovery election in `epoch`.
    Ask {
        from: usize,
        life: u32,
        to: usize,
        partition: usize,
        epoch: i32,
    },
    Told {
        to: usize,
        life: u32,
        broker: usize,
        partition: usize,
        report: Report,
    },
    /// An operator requests a broker's last known state of a partition.
    Recall {
        from: usize,
        life: u32,
        to: usize,
        partition: usize,
        asked: Asked,
    },
    Recalled {
        to: usize,
        life: u32,
        remembered: Remembered,
    },
    /// The response to `Put`, with the new version if the update succeeded.
    IsPut {
        to: usize,
        life: u32,
        id: u32,
        version: Option<usize>,
    },
}

#[derive(Debug, Default)]
pub struct Network {
    /// Messages in flight, each with its earliest arrival time.
    pub on_their_way: Vec<(i64, Message)>,
    /// Pairs of brokers that cannot reach each other.
    pub cut: Vec<(usize, usize)>,
    /// Brokers that cannot reach the API server.
    pub cut_off: Vec<usize>,
    /// Whether the API server is down.
    pub api_away: bool,
    /// Percentages of messages that are dropped, delayed and duplicated.
    pub lost: u32,
    pub late: u32,
    pub repeated: u32,
}

/// Maximum number of messages in flight. Further messages are dropped.
const MOST: usize = 64;

impl Network {
    pub fn send(&mut self, message: Message, now: i64, rng: &mut Rng) {
        if rng.percent(self.lost) || self.on_their_way.len() >= MOST || self.is_cut(&message) {
            return;
        }
        if matches!(message, Message::Fetch { .. } | Message::Fetched { .. } | Message::Cannot { .. })
            && rng.percent(self.repeated)
        {
            self.on_their_way.push((now + rng.within(0, 2000), message.clone()));
        }
        let delay = if rng.percent(self.late) { rng.within(0, 3000) } else { 0 };
        self.on_their_way.push((now + delay, message));
    }

    /// Delays the delivery of a message until `until`.
    pub fn put_off(&mut self, message: Message, until: i64) {
        self.on_their_way.push((until, message));
    }

    /// Removes and returns a random message that is due.
    pub fn arrival(&mut self, now: i64, rng: &mut Rng) -> Option<Message> {
        let ready = |(_, (time, _)): &(usize, &(i64, Message))| *time <= now;
        let count = self.on_their_way.iter().enumerate().filter(ready).count();
        if count == 0 {
            return None;
        }
        let nth = rng.below(count);
        let (at, _) = self.on_their_way.iter().enumerate().filter(ready).nth(nth)?;
        let (_, message) = self.on_their_way.swap_remove(at);
        // A write that was already sent reaches the API server even if its sender is cut off now.
        let left = matches!(message, Message::Patch { .. } | Message::Put { .. }) && !self.api_away;
        (left || !self.is_cut(&message)).then_some(message)
    }

    /// Heals all network faults and makes every message in flight due.
    pub fn heal(&mut self) {
        (self.lost, self.late, self.repeated) = (0, 0, 0);
        self.cut.clear();
        self.cut_off.clear();
        self.api_away = false;
        self.on_their_way.iter_mut().for_each(|(time, _)| *time = 0);
    }

    /// Drops all messages to and from the API server, as a restart of the API server does.
    pub fn api_restarts(&mut self) {
        self.on_their_way.retain(|(_, message)| {
            !matches!(
                message,
                Message::Patch { .. }
                    | Message::Patched { .. }
                    | Message::Read { .. }
                    | Message::IsRead { .. }
                    | Message::Put { .. }
                    | Message::IsPut { .. }
            )
        });
    }

    pub fn has_arrived(&self, now: i64) -> bool {
        self.on_their_way.iter().any(|(time, _)| *time <= now)
    }

    pub fn is_empty(&self) -> bool {
        self.on_their_way.is_empty()
    }

    pub fn reaches_api(&self, broker: usize) -> bool {
        !self.api_away && !self.cut_off.contains(&broker)
    }

    fn is_cut(&self, message: &Message) -> bool {
        match message {
            Message::Fetch { to, fetch, .. } | Message::Cannot { to, fetch, .. } => {
                self.apart(*to, usize::try_from(fetch.replica.broker).unwrap())
            }
            Message::Tell { .. }
            | Message::Ask { .. }
            | Message::Told { .. }
            | Message::Recall { .. }
            | Message::Recalled { .. } => false,
            Message::Fetched { from, to, .. } | Message::Replaced { from, to, .. } => self.apart(*from, *to),
            Message::Patch { from: broker, .. }
            | Message::Read { from: broker, .. }
            | Message::Patched { to: broker, .. }
            | Message::IsRead { to: broker, .. } => !self.reaches_api(*broker),
            Message::Put { .. } | Message::IsPut { .. } => self.api_away,
        }
    }

    fn apart(&self, one: usize, other: usize) -> bool {
        self.cut.contains(&(one, other)) || self.cut.contains(&(other, one))
    }
}
