//! Tracks the health of other brokers. Leaders use it to remove dead brokers from the ISR, and metadata
//! requests use it to wait for the next leader. This module only receives events; `probe` does the I/O.
//!
//! Mistaking a live broker for dead is safe, because every resulting change of a partition's state is a
//! compare-and-swap (safety rules 1 and 9).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use milena_control::cluster::ClusterImage;
use milena_crds::partition::{Offline, PartitionKey, PartitionState};
use milena_replication::PeerHealth;
use tokio::time::Instant;

/// Time in milliseconds that a new leader waits for a follower's first fetch, if the follower is connected
/// but has stopped sending. After that, the follower can be removed from the ISR. A follower that is not
/// connected gets more time, because it must find the leader first.
const SILENT_FOLLOWER_WAIT_MS: i64 = 1_000;

/// Time that a leader waits for the operator to remove a dead broker from ISRs before doing so itself.
/// Waiting saves API server writes, because the operator updates each KafkaPartitions resource once for both
/// ISR removals and leader elections (safety rule 7).
const OPERATOR_GRACE: Duration = Duration::from_secs(1);

/// Number of pending elections for which the operator gets one [`OPERATOR_GRACE`]. It plans all elections before
/// it writes the first.
const ELECTIONS_PER_GRACE: usize = 5_000;

/// Replaces [`OPERATOR_GRACE`] once the operator has elected new leaders for all partitions that a dead
/// broker led.
///
/// The operator removes the dead broker from the ISRs in the same writes, but skips partitions whose leader
/// did not respond to it in time. Those leaders must remove the broker themselves. They should do so soon,
/// because `acks=all` writes block until then.
const POST_ELECTION_GRACE: Duration = Duration::from_millis(50);

/// Added to [`POST_ELECTION_GRACE`] for each leader after the second that has the dead broker in an ISR, up to
/// [`OPERATOR_GRACE`]. Many leaders that write at once conflict with each other and with the operator, whose single
/// write would have served them all. Applies only if the broker led no partition, as after a clean shutdown.
const GRACE_PER_LEADER: Duration = Duration::from_millis(100);

/// Maximum time that a request waits for a new leader after the old leader has disconnected. When a broker
/// dies, its clients ask other brokers for metadata within a millisecond, usually before the election.
/// Responding at once would be slower: if librdkafka gets the old leader or none, it asks again only after a
/// second.
const ELECTION_WAIT: Duration = Duration::from_millis(500);

/// Time for which metadata responses report a broker's partitions as leaderless after the broker has refused
/// a connection. Afterward, responses again name the leaders in the cluster metadata.
const REPORTED_DOWN_TIME: Duration = Duration::from_millis(250);

/// Time for which metadata responses keep listing a broker that is down. Such a broker usually returns soon,
/// and listing it leaves clients an address to try if the other brokers go down too.
///
/// The time must exceed 1 second. When a broker disappears from the list, librdkafka drops its state for that
/// broker, including new leaders that it learns in the same response, and asks again only a second later. The
/// time is shorter than the 9 seconds that Kafka takes to notice a dead broker, because kafka-python raises
/// an error if several listed brokers are down.
///
/// Two connection failures that are further apart than this time also count as separate outages. Reconnection
/// attempts are at most 500 ms apart, so the broker must have been up in between.
const STAY_LISTED_TIME: Duration = Duration::from_millis(1_500);

/// The health of all other brokers.
#[derive(Clone, Debug, Default)]
pub struct Health {
    brokers: BTreeMap<i32, BrokerHealth>,
    silence: Option<SilenceLimit>,
    /// Whether this broker leaves unresponsive followers in the ISR for now. This is set while the broker
    /// seems to be cut off from the network and is giving up leadership. The followers are then probably
    /// healthy, and must stay in the ISR so that one of them can be elected.
    pub keeps_silent_followers_in_isr: bool,
}

/// The health of one broker.
#[derive(Clone, Debug, Default)]
struct BrokerHealth {
    lease: Lease,
    /// When this broker saw the other broker's Lease expire. `None` if the Lease is valid, or was never seen
    /// valid.
    expired_at: Option<Instant>,
    /// When the other broker closed or refused a connection. Cleared when a connection to or from it
    /// succeeds.
    hung_up: Option<Disconnect>,
    /// Whether the broker's connection closed and its port refuses connections. Cleared when it reconnects.
    has_no_process: bool,
    /// Whether the operator or this broker must remove the other broker from the ISRs. `None` unless that
    /// broker is considered dead, because its port refuses connections or its Lease has expired.
    death: Option<IsrRemoval>,
    heard: Activity,
    /// Number of partitions that the dead broker still led when the operator last made progress.
    pending_elections: Option<usize>,
}

/// The state of a broker's Lease in the metadata image.
#[derive(Clone, Debug, Default)]
enum Lease {
    /// The metadata image does not contain the broker.
    #[default]
    Unknown,
    Expired,
    /// The Lease has not expired. The value lists the partitions whose replicas are offline on that broker.
    Renewed(Arc<Offline>),
}

#[derive(Clone, Copy, Debug)]
struct Disconnect {
    first: Instant,
    last: Instant,
}

/// Who is responsible for removing a dead broker from the ISRs: the operator or this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IsrRemoval {
    /// The operator is expected to remove the dead broker from the ISRs before this deadline.
    LeftToOperator(Instant),
    /// The operator has not removed the dead broker in time. This broker must remove it from the ISRs of the
    /// partitions that this broker leads.
    LeftToThisBroker,
}

/// How long a follower has sent nothing. It is counted in health check ticks, so that a pause of this broker
/// does not count against the follower.
#[derive(Clone, Copy, Debug, Default)]
struct Activity {
    silent_rounds: u32,
    /// Whether the follower has sent at least one frame and has not closed its replication session since.
    once: bool,
}

/// How long a follower may send nothing before it counts as silent.
#[derive(Clone, Copy, Debug)]
struct SilenceLimit {
    rounds: u32,
    /// The same time in milliseconds. A silent follower is removed from the ISR once it has lagged behind the
    /// leader for longer than this.
    patience_ms: i64,
}

impl Health {
    /// Handles a new metadata image.
    pub fn on_image(&mut self, image: &ClusterImage, now: Instant) {
        for id in image.brokers.keys().filter(|id| !self.brokers.contains_key(id)).collect::<Vec<_>>() {
            self.brokers.insert(*id, BrokerHealth::default());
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
            record.update_death(now);
            record.follow_elections(*id, image, now);
        }
    }

    /// Notes that a follower has connected to this broker. Returns true if its process was considered dead
    /// until now.
    pub fn on_follower_connected(&mut self, broker: i32, now: Instant) -> bool {
        let record = self.brokers.entry(broker).or_default();
        record.hung_up = None;
        let was_dead = std::mem::take(&mut record.has_no_process);
        record.update_death(now);
        was_dead
    }

    /// Handles a successful connection to a leader.
    pub fn on_leader_connected(&mut self, broker: i32) {
        self.brokers.entry(broker).or_default().hung_up = None;
    }

    /// Notes that a follower has sent a frame, which resets its silence timer.
    pub fn on_follower_frame(&mut self, broker: i32) {
        self.brokers.entry(broker).or_default().heard = Activity { silent_rounds: 0, once: true };
    }

    /// Notes that a follower has closed its replication session, so that it counts as disconnected rather
    /// than connected but unresponsive.
    pub fn on_session_closed(&mut self, broker: i32) {
        self.brokers.entry(broker).or_default().heard.once = false;
    }

    /// Handles a refused connection, or one that closed as if the broker's process had died.
    pub fn on_hang_up(&mut self, broker: i32, now: Instant) {
        let record = self.brokers.entry(broker).or_default();
        let known = record.hung_up.filter(|known| now.duration_since(known.last) < STAY_LISTED_TIME);
        record.hung_up = Some(Disconnect { first: known.map_or(now, |known| known.first), last: now });
    }

    /// Notes that a follower's process has exited: it has no replication session left, and its port refuses
    /// connections. Returns false if that was already known. `image` is the current metadata image.
    pub fn on_no_process(&mut self, broker: i32, image: &ClusterImage, now: Instant) -> bool {
        let record = self.brokers.entry(broker).or_default();
        let is_new = !std::mem::replace(&mut record.has_no_process, true);
        record.update_death(now);
        record.follow_elections(broker, image, now);
        is_new
    }

    /// Handles one periodic health check. `round` is the interval between checks.
    ///
    /// `expected` lists the brokers that should be fetching from this broker. Each of them counts as silent
    /// once it has sent nothing for the duration `silence`. The silence timers of all other brokers are
    /// reset.
    pub fn on_round(&mut self, expected: &BTreeSet<i32>, round: Duration, silence: Duration) {
        for broker in expected {
            let heard = &mut self.brokers.entry(*broker).or_default().heard;
            heard.silent_rounds = heard.silent_rounds.saturating_add(1);
        }
        for (_, record) in self.brokers.iter_mut().filter(|(id, _)| !expected.contains(id)) {
            record.heard = Activity::default();
        }
        let rounds = silence.as_millis().div_ceil(round.as_millis().max(1));
        self.silence = Some(SilenceLimit {
            rounds: u32::try_from(rounds).unwrap_or(u32::MAX).max(1),
            patience_ms: i64::try_from(silence.as_millis()).unwrap_or(i64::MAX),
        });
    }

    /// Stops waiting for the operator to remove dead brokers from the ISRs if its deadline has passed at
    /// `now`. This broker must then remove them itself.
    pub fn expire_operator_grace(&mut self, now: Instant) {
        if self.next_due().is_some_and(|due| due <= now) {
            for removal in self.brokers.values_mut().filter_map(|record| record.death.as_mut()) {
                *removal = IsrRemoval::LeftToThisBroker;
            }
        }
    }

    /// Returns when this broker stops waiting for the operator and removes the dead brokers from the ISRs itself.
    ///
    /// Brokers that fail together share the latest of their deadlines. Otherwise each leader would write once per
    /// dead broker, and each of these writes would make the operator's pending elections conflict.
    pub fn next_due(&self) -> Option<Instant> {
        let until = |record: &BrokerHealth| match record.death {
            Some(IsrRemoval::LeftToOperator(until)) => Some(until),
            _ => None,
        };
        self.brokers.values().filter_map(until).max()
    }

    /// Returns the health of a broker as a follower of the partition `key`.
    pub fn peer_health(&self, broker: i32, key: &PartitionKey) -> PeerHealth {
        let Some(record) = self.brokers.get(&broker) else { return PeerHealth::Dead };
        match (&record.lease, record.death) {
            (Lease::Renewed(offline), None) if !offline.contains(key) => self.health_from_activity(record),
            (_, Some(IsrRemoval::LeftToOperator(_))) => PeerHealth::Well,
            _ => PeerHealth::Dead,
        }
    }

    /// Like [`Health::peer_health`], but the operator's grace period covers only members of the ISR in `state`.
    /// Otherwise, the leader of an idle partition would add back a dead broker that the operator has just removed.
    pub fn health_for_isr(&self, broker: i32, key: &PartitionKey, state: &PartitionState) -> PeerHealth {
        let is_dead = self.brokers.get(&broker).is_some_and(|record| record.death.is_some());
        if is_dead && state.in_isr(broker).is_none() {
            PeerHealth::Dead
        } else {
            self.peer_health(broker, key)
        }
    }

    fn health_from_activity(&self, record: &BrokerHealth) -> PeerHealth {
        match self.silence {
            Some(SilenceLimit { rounds, patience_ms })
                if record.heard.silent_rounds >= rounds && !self.keeps_silent_followers_in_isr =>
            {
                let unheard_ms =
                    if record.heard.once { patience_ms.min(SILENT_FOLLOWER_WAIT_MS) } else { patience_ms };
                PeerHealth::Silent { patience_ms, unheard_ms }
            }
            _ => PeerHealth::Well,
        }
    }

    /// Returns whether this broker may have to shrink the ISRs of partitions that it leads. That is the case
    /// if another broker has offline replicas, or if the operator has not removed a dead broker from the ISRs
    /// in time.
    pub fn requires_isr_removals(&self) -> bool {
        self.brokers.values().any(|record| {
            record.death == Some(IsrRemoval::LeftToThisBroker)
                || matches!(&record.lease, Lease::Renewed(offline) if !offline.is_empty())
        })
    }

    /// Returns the metadata image to report to clients: `image`, with brokers that have just disconnected
    /// marked as down.
    pub fn shown(&self, image: &Arc<ClusterImage>, now: Instant) -> Arc<ClusterImage> {
        let has_hung_up = |(id, record): (&i32, &BrokerHealth)| {
            let is_down =
                record.hung_up.is_some_and(|known| now.duration_since(known.last) < REPORTED_DOWN_TIME);
            (is_down && image.live_broker(*id).is_some()).then_some(*id)
        };
        let mut down = self.brokers.iter().filter_map(has_hung_up).peekable();
        if down.peek().is_none() {
            return image.clone();
        }
        let mut published = image.as_ref().clone();
        for id in down {
            if let Some(info) = published.brokers.get_mut(&id) {
                info.alive = false;
            }
        }
        Arc::new(published)
    }

    /// Returns whether a broker went down so recently that metadata responses should still list it.
    pub fn is_listed(&self, broker: i32, now: Instant) -> bool {
        let Some(record) = self.brokers.get(&broker) else { return false };
        let went = [record.hung_up.map(|known| known.last), record.expired_at];
        went.into_iter().flatten().any(|at| now.duration_since(at) < STAY_LISTED_TIME)
    }

    /// Returns the brokers that have just disconnected, each with a deadline. Until the deadline, requests
    /// should wait for new leaders to be elected for that broker's partitions.
    pub fn elections(&self, now: Instant) -> Vec<(i32, Instant)> {
        let ends = |(id, record): (&i32, &BrokerHealth)| Some((*id, record.hung_up?.first + ELECTION_WAIT));
        self.brokers.iter().filter_map(ends).filter(|(_, end)| *end > now).collect()
    }
}

impl BrokerHealth {
    /// Updates whether the broker is considered dead. If it reconnects and then dies again, the operator gets
    /// a new grace period to remove it from the ISRs.
    fn update_death(&mut self, now: Instant) {
        self.death = match self.lease {
            Lease::Renewed(_) if !self.has_no_process => None,
            // The broker is missing from the metadata image. Partition leaders remove such a broker from
            // their ISRs at once, so do not start a grace period for the operator to remove it.
            Lease::Unknown => self.death,
            _ => self.death.or(Some(IsrRemoval::LeftToOperator(now + OPERATOR_GRACE))),
        };
    }

    /// Adjusts the operator's deadline to the progress of its elections for a dead broker's partitions.
    ///
    /// The grace period restarts while elections continue, because ISR changes would conflict with the operator's
    /// writes and delay both. It ends soon after the last election, because the operator has then made its writes.
    fn follow_elections(&mut self, broker: i32, image: &ClusterImage, now: Instant) {
        let Some(IsrRemoval::LeftToOperator(until)) = &mut self.death else {
            self.pending_elections = None;
            return;
        };
        let states = || image.topics.values().flat_map(|topic| topic.partitions.iter().flatten());
        let pending = states().filter(|state| state.leader == Some(broker)).count();
        if pending == 0 && self.pending_elections.is_some() {
            *until = (now + POST_ELECTION_GRACE).min(*until);
        } else if pending == 0 {
            let affected = states().filter(|state| state.in_isr(broker).is_some());
            let leaders: BTreeSet<i32> = affected.filter_map(|state| state.leader).collect();
            let further = u32::try_from(leaders.len().saturating_sub(2)).unwrap_or(u32::MAX);
            let grace = (POST_ELECTION_GRACE + GRACE_PER_LEADER * further).min(OPERATOR_GRACE);
            *until = (now + grace).min(*until);
        } else if self.pending_elections.is_none_or(|before| pending < before) {
            self.pending_elections = Some(pending);
            let periods = u32::try_from(pending.div_ceil(ELECTIONS_PER_GRACE)).unwrap_or(1);
            *until = now + OPERATOR_GRACE * periods;
        }
    }
}

#[cfg(test)]
mod tests;
