//! Staggers a starting broker's first connections to its leaders.
//!
//! Without an operator, each leader adds the broker to its ISRs with a write of its own. The API server retries
//! concurrent writes to one KafkaPartitions object, so N simultaneous writes cost about N² / 2 attempts.

use std::time::Duration;

use milena_replicas::Partition;

use super::Peers;

/// Interval between the connections to two leaders. It is enough for one write to a busy API server.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// Number of leaders to which a broker connects at once.
const IMMEDIATE_LEADERS: usize = 4;
/// Maximum delay of a connection, in intervals.
const MAX_INTERVALS: u32 = 100;

/// Returns how long after its first leader a broker connects to a further one.
pub(super) fn delay(other_leaders: usize) -> Duration {
    let intervals = (other_leaders + 1).saturating_sub(IMMEDIATE_LEADERS);
    INTERVAL * u32::try_from(intervals).unwrap_or(u32::MAX).min(MAX_INTERVALS)
}

/// Returns whether leaders probably write their own ISR changes. The operator needs fewer writes if joins come together.
pub(super) fn leaders_write_directly(peers: &Peers) -> bool {
    !peers.replication.isr_routes.has_operator()
}

/// Returns whether `acks=all` writes succeed without this replica.
pub(super) fn can_wait(partition: &Partition) -> bool {
    let state = partition.state();
    state.in_isr(partition.member().broker).is_none()
        && state.isr.len() >= state.needed_in_sync(partition.config().min_in_sync.of(&state))
}

#[cfg(test)]
mod tests {
    use milena_config::{BrokerConfig, TopicConfig, Values};
    use milena_replicas::testing::{ME, leads};
    use milena_replication::Source;

    use super::*;

    #[test]
    fn delay_is_zero_in_small_clusters_and_bounded_in_large_ones() {
        assert_eq!([0, 3, 4, 19, 999].map(|others| delay(others).as_millis()), [0, 0, 100, 1_600, 10_000]);
    }

    #[test]
    fn replica_does_not_wait_if_writes_need_it() {
        let (one, two) = ("1.00000002-0", "1.00000002-0,2.00000003-0");
        for (isr, expected) in [(two, true), (one, false), (&format!("{ME},{two}"), false)] {
            let state = format!("replicas=0,1,2 leader=1 leaderEpoch=6 partitionEpoch=8 isr={isr} elr=");
            let partition = leads(4);
            let config = [("min.insync.replicas".to_owned(), "2".into())].into();
            partition.set_config(TopicConfig::resolve(&BrokerConfig::new(Values::default()), &config).into());
            partition.act_on(&state.parse().unwrap(), Source::Store);
            assert_eq!(can_wait(&partition), expected, "{isr}");
        }
    }
}
