//! The totals from which a model is built without reading any partition.

use std::collections::BTreeMap;

/// The replica and leader counts of each broker. A broker without an entry hosts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    of: BTreeMap<i32, Share>,
    /// By follower and preferred leader.
    following: BTreeMap<(i32, i32), Following>,
}

/// The partitions of one preferred leader that one other broker follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Following {
    pub(super) partitions: i64,
    /// The partitions in which the broker is the second replica, and so is elected if the leader stops.
    pub(super) as_successor: i64,
}

impl Following {
    pub(super) fn count(&mut self, position: usize, sign: i64) {
        self.partitions += sign;
        self.as_successor += sign * i64::from(position == 1);
    }
}

/// The replica and leader counts of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Share {
    /// Number of partitions for which the broker is the preferred leader (the first replica).
    pub leaders: usize,
    /// Number of partitions for which the broker is a replica.
    pub replicas: usize,
}

impl Load {
    /// Returns a broker's replica and leader counts.
    #[must_use]
    pub(crate) fn share(&self, broker: i32) -> Share {
        self.of.get(&broker).copied().unwrap_or_default()
    }

    /// Returns the brokers that host at least one replica.
    pub(crate) fn ids(&self) -> impl Iterator<Item = i32> {
        self.of.keys().copied()
    }

    /// Adds a partition with these replicas to the counts.
    pub(crate) fn add(&mut self, replicas: &[i32]) {
        self.count_followers(replicas, 1);
        for (index, broker) in replicas.iter().enumerate() {
            let share = self.of.entry(*broker).or_default();
            share.replicas += 1;
            share.leaders += usize::from(index == 0);
        }
    }

    /// Removes a partition with these replicas from the counts.
    pub(crate) fn remove(&mut self, replicas: &[i32]) {
        self.count_followers(replicas, -1);
        for (index, broker) in replicas.iter().enumerate() {
            let Some(share) = self.of.get_mut(broker) else { continue };
            share.replicas = share.replicas.saturating_sub(1);
            share.leaders = share.leaders.saturating_sub(usize::from(index == 0));
            if *share == Share::default() {
                self.of.remove(broker);
            }
        }
    }

    /// Returns the preferred leaders that a broker follows.
    pub(super) fn followed_by(&self, broker: i32) -> impl Iterator<Item = (i32, Following)> {
        let pairs = self.following.range((broker, i32::MIN)..=(broker, i32::MAX));
        pairs.map(|((_, leader), following)| (*leader, *following))
    }

    fn count_followers(&mut self, replicas: &[i32], sign: i64) {
        let Some(leader) = replicas.first() else { return };
        for (position, follower) in replicas.iter().enumerate().skip(1) {
            let following = self.following.entry((*follower, *leader)).or_default();
            following.count(position, sign);
            if following.partitions <= 0 {
                self.following.remove(&(*follower, *leader));
            }
        }
    }
}
