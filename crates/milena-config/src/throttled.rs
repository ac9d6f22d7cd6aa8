//! The lists of replicas whose replication is throttled (KIP-73).

use std::collections::BTreeSet;

/// Which replicas of a topic are throttled: the value of `leader.replication.throttled.replicas` and
/// `follower.replication.throttled.replicas`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Throttled {
    /// No replicas.
    #[default]
    Nobody,
    /// All replicas (`*`).
    All,
    /// The listed replicas, as (partition, broker ID).
    Some(BTreeSet<(i32, i32)>),
}

impl Throttled {
    /// Parses a config value that has already been validated.
    pub(crate) fn read(text: &str) -> Throttled {
        if text.trim() == "*" {
            return Throttled::All;
        }
        let pair = |item: &str| {
            let (partition, broker) = item.trim().split_once(':')?;
            Some((partition.trim().parse().ok()?, broker.trim().parse().ok()?))
        };
        let pairs: BTreeSet<(i32, i32)> = text.split(',').filter_map(pair).collect();
        if pairs.is_empty() { Throttled::Nobody } else { Throttled::Some(pairs) }
    }

    /// Returns whether the replica of `partition` on `broker` is throttled.
    pub fn has(&self, partition: i32, broker: i32) -> bool {
        match self {
            Throttled::Nobody => false,
            Throttled::All => true,
            Throttled::Some(pairs) => pairs.contains(&(partition, broker)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_replicas() {
        assert_eq!(Throttled::read(""), Throttled::Nobody);
        assert!(Throttled::read("*").has(3, 4));
        let some = Throttled::read("0:1, 2:3");
        assert!(some.has(0, 1) && some.has(2, 3) && !some.has(0, 3));
    }
}
