//! Reports replicas that disagree about committed records (safety rule 6).

use milena_node::node::Node;
use milena_reasons::{BrokerCondition, Reason, condition_type::RECORDS_INTACT};
use milena_replicas::Partition;
use milena_replication::Dispute;

/// Returns one condition for each kind of dispute on this broker.
pub(super) fn conditions(node: &Node) -> Vec<BrokerCondition> {
    let view = node.view();
    super::summarize(node, RECORDS_INTACT, view.hosted.replicas().filter_map(|replica| describe(replica)))
}

fn describe(replica: &Partition) -> Option<(Reason, String)> {
    let (reason, message) = match replica.dispute()? {
        Dispute::Keeping { leader, committed } => (
            Reason::LeaderLacksRecords,
            format!(
                "this broker keeps committed records below offset {committed} that leader {leader} lacks, and does \
             not follow it. Stop broker {leader}, so that a complete replica can be elected"
            ),
        ),
        Dispute::Incomplete { follower, committed } => (
            Reason::ReplicaIncomplete,
            format!(
                "this broker has lost committed records below offset {committed} that broker {follower} has. It \
             does not lead until it has copied them. Check its disk"
            ),
        ),
        Dispute::Undecided { follower, committed } => (
            Reason::WaitingForEligibleReplica,
            format!(
                "broker {follower} keeps committed records below offset {committed} that this leader lacks. Start \
             the other replicas, or give up the records by setting min.insync.replicas to 1"
            ),
        ),
    };
    Some((reason, format!("{}: {message}", replica.name())))
}
