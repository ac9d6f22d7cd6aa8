//! One record of each other broker, and what follows from it: for leaders, which take the dead out of the in-sync replicas,
//! and for clients, which ask for the next leader. It is told what happened and when, and asks nothing itself: see
//! `probe`. All of it is a hint; what is done about it is compare-and-swap (rules 1 and 9).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use milena_control::cluster::ClusterImage;
use milena_crds::partition::{Offline, PartitionKey};
use milena_replication::PeerHealth;
use tokio::time::Instant;

/// A follower that was heard and fell silent may be unheard of for so long by a new leader. Others have to find it first.
const FELL_SILENT_MS: i64 = 1_000;

/// An operator takes the dead out of the in-sync replicas with its elections, all partitions of an object with one write
/// (rule 7). Leaders do it themselves only where that has not come after so long.
const OPERATOR_FIRST: Duration = Duration::from_secs(1);

/// Or so long after all that the dead broker led has other leaders: what the operator left then, it left for good, because a
/// leader did not answer it in time. Until it is done every record for acks=all waits.
const ELECTED: Duration = Duration::from_millis(50);

/// A process that dies closes all its connections; its clients ask other brokers within a millisecond for the next leader, mostly
/// before others are elected, and librdkafka, told of the old leader or of none, asks again only after a second. So such a
/// question is answered by the next leader: it waits for so long at most, from when the old one hung up.
const ELECTION: Duration = Duration::from_millis(500);

/// Clients are told that a broker leads nothing for so long after it refused a connection. Then the picture counts again.
const LEADS_NOTHING: Duration = Duration::from_millis(250);

/// A broker that is down is listed among the others for so long yet: mostly it is back soon. librdkafka drops what it knows
/// of one that is not listed, the new leaders of its partitions with it where it learns of both at once, and asks a second
/// later: so this is longer than the second after which it asks anew, having asked before anybody knew of the death. And a client
/// that asked just then, and knows only the others, has no broker left to ask when these go. Kafka takes 9 s to notice at all,
/// but kafka-python has an error for its application where it finds several listed brokers down. Refused connections are half a
/// second apart at most: one that hangs up after this time went away anew.
const LISTED: Duration = Duration::from_millis(1_500);

/// What is known of all other brokers.
#[derive(Clone, Debug, Default)]
pub struct Health {
    brokers: BTreeMap<i32, Record>,
    silence: Option<Silence>,
    /// Silent followers stay in sync for now, for one of them is to lead.
    pub keeps_silent: bool,
}

/// What is known of one broker.
#[derive(Clone, Debug, Default)]
struct Record {
    lease: Lease,
    /// When its Lease expired; none while it is renewed, and where it never was.
    expired_at: Option<Instant>,
    /// The broker ended a connection, or refused one, and has not been reached since.
    hung_up: Option<HungUp>,
    /// The broker's connection has ended and its port refuses: it has no process, until it calls again.
    has_no_process: bool,
    /// The broker has no process, or no Lease.
    death: Option<Death>,
    heard: Heard,
}

/// A broker's Lease, as the picture of the cluster has it.
#[derive(Clone, Debug, Default)]
enum Lease {
    /// The picture does not have that broker.
    #[default]
    Unknown,
    Expired,
    /// The Lease is renewed, and names what the broker cannot serve.
    Renewed(Arc<Offline>),
}

#[derive(Clone, Copy, Debug)]
struct HungUp {
    first: Instant,
    last: Instant,
}

/// Which side takes a dead broker out of the in-sync replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Death {
    /// The operator, until then.
    LeftToOperator(Instant),
    /// The leader.
    DueHere,
}

/// How long nothing came from a follower, in rounds that this broker itself was awake for: one that slept has not listened.
#[derive(Clone, Copy, Debug, Default)]
struct Heard {
    silent_rounds: u32,
    /// Something came, and it has not hung up since.
    once: bool,
}

/// When a follower counts as silent.
#[derive(Clone, Copy, Debug)]
struct Silence {
    rounds: u32,
    /// The same in milliseconds: how long a follower may be behind.
    patience_ms: i64,
}

impl Health {
    /// There is a new picture of the cluster.
    pub fn on_picture(&mut self, image: &ClusterImage, now: Instant) {
        for id in image.brokers.keys().filter(|id| !self.brokers.contains_key(id)).collect::<Vec<_>>() {
            self.brokers.insert(*id, Record::default());
        }
        for (id, record) in &mut self.brokers {
            let lease = match image.brokers.get(id) {
                None => Lease::Unknown,
                Some(broker) if broker.alive => Lease::Renewed(broker.offline.clone()),
                Some(_) => Lease::Expired,
            };
            let before = std::mem::replace(&mut record.lease, lease);
            match (before, &record.lease) {
                (_, Lease::Renewed(_)) => record.expired_at = None,
                (Lease::Renewed(_), _) => record.expired_at = Some(now),
                _ => {}
            }
            record.note_death(now);
            record.note_elections(*id, image, now);
        }
    }

    /// A follower calls. Answers whether it was taken for dead.
    pub fn on_call(&mut self, broker: i32, now: Instant) -> bool {
        let record = self.brokers.entry(broker).or_default();
        record.hung_up = None;
        let was_dead = std::mem::take(&mut record.has_no_process);
        record.note_death(now);
        was_dead
    }

    /// A leader was reached.
    pub fn on_answer(&mut self, broker: i32) {
        self.brokers.entry(broker).or_default().hung_up = None;
    }

    /// Something came from a follower.
    pub fn on_heard(&mut self, broker: i32) {
        self.brokers.entry(broker).or_default().heard = Heard { silent_rounds: 0, once: true };
    }

    /// A follower ended its exchange: that is not silence.
    pub fn on_goodbye(&mut self, broker: i32) {
        self.brokers.entry(broker).or_default().heard.once = false;
    }

    /// A broker ended a connection as a process does that dies, or refused one.
    pub fn on_hang_up(&mut self, broker: i32, now: Instant) {
        let record = self.brokers.entry(broker).or_default();
        let known = record.hung_up.filter(|known| now.duration_since(known.last) < LISTED);
        record.hung_up = Some(HungUp { first: known.map_or(now, |known| known.first), last: now });
    }

    /// A follower's port refuses, and no connection of it is left. Answers whether that is new. `image`: the picture of the
    /// cluster at that time.
    pub fn on_no_process(&mut self, broker: i32, image: &ClusterImage, now: Instant) -> bool {
        let record = self.brokers.entry(broker).or_default();
        let is_new = !std::mem::replace(&mut record.has_no_process, true);
        record.note_death(now);
        record.note_elections(broker, image, now);
        is_new
    }

    /// A round of that length has gone by, in which these followers had reason to call. One that says nothing for `silence`
    /// is silent; for all others that time begins anew once they have reason to.
    pub fn on_round(&mut self, expected: &BTreeSet<i32>, round: Duration, silence: Duration) {
        for broker in expected {
            let heard = &mut self.brokers.entry(*broker).or_default().heard;
            heard.silent_rounds = heard.silent_rounds.saturating_add(1);
        }
        for (_, record) in self.brokers.iter_mut().filter(|(id, _)| !expected.contains(id)) {
            record.heard = Heard::default();
        }
        let rounds = silence.as_millis().div_ceil(round.as_millis().max(1));
        self.silence = Some(Silence {
            rounds: u32::try_from(rounds).unwrap_or(u32::MAX).max(1),
            patience_ms: i64::try_from(silence.as_millis()).unwrap_or(i64::MAX),
        });
    }

    /// Time has gone by: what the operator has not done until now is due here.
    pub fn on_time(&mut self, now: Instant) {
        for record in self.brokers.values_mut() {
            if matches!(record.death, Some(Death::LeftToOperator(until)) if until <= now) {
                record.death = Some(Death::DueHere);
            }
        }
    }

    /// When the next death is no longer left to the operator.
    pub fn next_due(&self) -> Option<Instant> {
        let until = |record: &Record| match record.death {
            Some(Death::LeftToOperator(until)) => Some(until),
            _ => None,
        };
        self.brokers.values().filter_map(until).min()
    }

    /// What a leader believes of a broker, for a partition.
    pub fn belief(&self, broker: i32, key: &PartitionKey) -> PeerHealth {
        let Some(record) = self.brokers.get(&broker) else { return PeerHealth::Dead };
        match (&record.lease, record.death) {
            (Lease::Renewed(offline), None) if !offline.contains(key) => self.silence_of(record),
            (_, Some(Death::LeftToOperator(_))) => PeerHealth::Well,
            _ => PeerHealth::Dead,
        }
    }

    fn silence_of(&self, record: &Record) -> PeerHealth {
        match self.silence {
            Some(Silence { rounds, patience_ms })
                if record.heard.silent_rounds >= rounds && !self.keeps_silent =>
            {
                let unheard_ms =
                    if record.heard.once { patience_ms.min(FELL_SILENT_MS) } else { patience_ms };
                PeerHealth::Silent { patience_ms, unheard_ms }
            }
            _ => PeerHealth::Well,
        }
    }

    /// Whether leaders have to take any broker out: one that is dead and no longer left to the operator, or one that cannot
    /// serve something.
    pub fn has_losses(&self) -> bool {
        self.brokers.values().any(|record| {
            record.death == Some(Death::DueHere)
                || matches!(&record.lease, Lease::Renewed(offline) if !offline.is_empty())
        })
    }

    /// The picture as clients are told of it: a broker that has just hung up is down.
    pub fn shown(&self, image: &Arc<ClusterImage>, now: Instant) -> Arc<ClusterImage> {
        let has_hung_up = |(id, record): (&i32, &Record)| {
            let is_down = record.hung_up.is_some_and(|known| now.duration_since(known.last) < LEADS_NOTHING);
            (is_down && image.live_broker(*id).is_some()).then_some(*id)
        };
        let mut down = self.brokers.iter().filter_map(has_hung_up).peekable();
        if down.peek().is_none() {
            return image.clone();
        }
        let mut shown = image.as_ref().clone();
        for id in down {
            if let Some(info) = shown.brokers.get_mut(&id) {
                info.alive = false;
            }
        }
        Arc::new(shown)
    }

    /// Whether clients are told of a broker that is down.
    pub fn is_listed(&self, broker: i32, now: Instant) -> bool {
        let Some(record) = self.brokers.get(&broker) else { return false };
        let went = [record.hung_up.map(|known| known.last), record.expired_at];
        went.into_iter().flatten().any(|at| now.duration_since(at) < LISTED)
    }

    /// Brokers that have just hung up, and until when a question about what they lead waits for the next leader.
    pub fn elections(&self, now: Instant) -> Vec<(i32, Instant)> {
        let ends = |(id, record): (&i32, &Record)| Some((*id, record.hung_up?.first + ELECTION));
        self.brokers.iter().filter_map(ends).filter(|(_, end)| *end > now).collect()
    }
}

impl Record {
    /// Notes since when the broker is dead: one that has called, and is gone again, has died anew.
    fn note_death(&mut self, now: Instant) {
        self.death = match self.lease {
            Lease::Renewed(_) if !self.has_no_process => None,
            // A broker that the picture does not have is taken out at once.
            Lease::Unknown => self.death,
            _ => self.death.or(Some(Death::LeftToOperator(now + OPERATOR_FIRST))),
        };
    }

    /// Notes whether the operator is through with the elections that a death asks for.
    fn note_elections(&mut self, broker: i32, image: &ClusterImage, now: Instant) {
        let soon = now + ELECTED;
        if matches!(self.death, Some(Death::LeftToOperator(until)) if until > soon)
            && !image.is_led_by(broker)
        {
            self.death = Some(Death::LeftToOperator(soon));
        }
    }
}

#[cfg(test)]
mod tests;
