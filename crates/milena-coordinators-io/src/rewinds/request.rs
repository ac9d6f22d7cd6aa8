//! The request that tells group and share coordinators where recovered logs end.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::ListGroupsRequest;
use milena_control::cluster::ClusterImage;
use milena_coordinators::{RecoveredLogs, groups::Response};
use milena_crds::{names::SHARE_STATE_TOPIC, partition::PartitionState};
use milena_protocol::tags::REWIND_TAG;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tracing::warn;
use uuid::Uuid;

use crate::{Coordinators, OFFSETS_TOPIC};

/// The first version of ListGroups with a state filter.
const LIST_GROUPS_VERSION: i16 = 4;
/// Time limit for a broker's response. Its coordinators may have to load and to write.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The offsets that a partition had when a leader epoch began.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RecoveredLog {
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: i32,
    pub leader_epoch: i32,
    pub kept: Range<i64>,
    /// `None` in a `pending-rewinds` file that was written before this field existed.
    pub origin: Option<Origin>,
}

/// The broker that recovered a log, and the Unix time of the recovery.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Origin {
    pub leader: i32,
    pub time_ms: i64,
    /// Whether the broker has seen that it was deposed. It may have rejoined the ISR since.
    pub was_deposed: bool,
}

impl Origin {
    /// Returns this origin if it was replaced after `leader_epoch` and dropped out of the ISR. A handover or a
    /// reassignment does not count, because it does not delay the rewind.
    fn if_deposed(self, leader_epoch: i32, state: &PartitionState) -> Option<Origin> {
        let has_successor = state.leader.is_some() && state.leader_epoch > leader_epoch;
        let is_out_of_sync = state.replicas.contains(&self.leader) && state.in_isr(self.leader).is_none();
        let was_deposed = self.was_deposed || (has_successor && is_out_of_sync);
        was_deposed.then_some(Origin { was_deposed, ..self })
    }
}

impl RecoveredLog {
    /// Returns the origin if it was deposed. Groups may then have consumed new records for any length of time.
    pub(crate) fn deposed_origin(&self, image: &ClusterImage) -> Option<Origin> {
        let state = image.topic_by_id(self.topic_id)?.partition(self.partition)?;
        self.origin?.if_deposed(self.leader_epoch, state)
    }
}

/// The internal topic and partition of a coordinator.
pub(super) type CoordinatorId = (String, i32);
type RewindRequest = (Vec<CoordinatorId>, Vec<RecoveredLog>);

/// Sends the request to the coordinators on the broker `leader`. Returns those that need no retry.
pub(super) async fn send(
    coordinators: &Coordinators,
    leader: i32,
    ids: Vec<CoordinatorId>,
    logs: &[RecoveredLog],
) -> Option<Vec<CoordinatorId>> {
    if leader == coordinators.node.id {
        return Some(apply(coordinators, ids, logs).await);
    }
    // If the tag is ignored, the filter keeps the response small.
    let request = ListGroupsRequest::default()
        .with_states_filter(vec!["Dead".into()])
        .with_unknown_tagged_field(REWIND_TAG, serde_json::to_vec(&(ids, logs)).ok()?.into());
    let response =
        coordinators.peers.ask(leader, LIST_GROUPS_VERSION, &request, RESPONSE_TIMEOUT).await.ok()?;
    serde_json::from_slice(response.unknown_tagged_fields.get(&REWIND_TAG)?).ok()
}

/// Handles another broker's value of [`REWIND_TAG`]. Returns `None` if it is malformed.
pub async fn handle_rewind_request(coordinators: &Coordinators, request: &[u8]) -> Option<Bytes> {
    let (ids, logs): RewindRequest = serde_json::from_slice(request).ok()?;
    serde_json::to_vec(&apply(coordinators, ids, &logs).await).ok().map(Bytes::from)
}

/// Decodes a request into the coordinators' partitions and the recovered logs. It is public for the fuzz target.
#[doc(hidden)]
pub fn decode_rewind_request(request: &[u8]) -> Option<(Vec<(String, i32)>, RecoveredLogs)> {
    let (ids, logs): RewindRequest = serde_json::from_slice(request).ok()?;
    Some((ids, index_logs(&logs)))
}

fn index_logs(logs: &[RecoveredLog]) -> RecoveredLogs {
    let mut recovered = RecoveredLogs::default();
    for log in logs {
        recovered.insert(&log.topic, log.topic_id, log.partition, log.leader_epoch, log.kept.clone());
    }
    recovered
}

async fn apply(
    coordinators: &Coordinators,
    ids: Vec<CoordinatorId>,
    logs: &[RecoveredLog],
) -> Vec<CoordinatorId> {
    let mut recovered = index_logs(logs);
    for log in logs {
        // A sender that was frozen or cut off does not know yet that it has been deposed.
        if let Some(origin) = log.deposed_origin(&coordinators.node.view().image) {
            recovered.keep_commits_after(log.topic_id, log.partition, origin.time_ms);
        }
    }
    let recovered = &recovered;
    let results = ids.into_iter().map(|(topic, index)| async move {
        match topic.as_str() {
            OFFSETS_TOPIC => rewind_groups(coordinators, index, recovered).await?,
            SHARE_STATE_TOPIC => rewind_share_groups(coordinators, index, recovered).await?,
            _ => {}
        }
        Some((topic, index))
    });
    join_all(results).await.into_iter().flatten().collect()
}

async fn rewind_groups(coordinators: &Coordinators, index: i32, logs: &RecoveredLogs) -> Option<()> {
    let (shard, (token, response)) = (coordinators.groups.shard(index).await.ok()?, oneshot::channel());
    for (key, from, to) in shard.act(|it, now_ms, effects| it.rewind(logs, token, now_ms, effects)).ok()? {
        log_rewind(&key.group_id, &key.topic, key.partition, from, to);
    }
    matches!(response.await, Ok(Response::Commit(Ok(_)))).then_some(())
}

async fn rewind_share_groups(coordinators: &Coordinators, index: i32, logs: &RecoveredLogs) -> Option<()> {
    let (shard, (token, response)) = (coordinators.share_state.shard(index).await.ok()?, oneshot::channel());
    for (key, from, to) in shard.act(|it, now_ms, effects| it.rewind(logs, token, now_ms, effects)).ok()? {
        let topic = coordinators.node.view().image.names.get(&key.topic_id).cloned();
        log_rewind(&key.group_id, topic.as_deref().unwrap_or_default(), key.partition, from, to);
    }
    response.await.ok()?.ok().map(drop)
}

fn log_rewind(group: &str, topic: &str, partition: i32, from: i64, to: i64) {
    warn!(
        group,
        topic,
        partition,
        from,
        to,
        "rewound a group's offset, because the partition has lost records that the group had consumed"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_that_fell_out_of_sync_is_deposed() {
        let state = |replicas: &str, isr: &str| -> PartitionState {
            format!("replicas={replicas} leader=1 leaderEpoch=4 partitionEpoch=9 isr={isr} elr=")
                .parse()
                .unwrap()
        };
        let origin = Origin { leader: 0, time_ms: 0, was_deposed: false };
        let (in_sync, out_of_sync) =
            (state("0,1", "0.0000000a-0,1.0000000b-0"), state("0,1", "1.0000000b-0"));
        assert!(origin.if_deposed(3, &in_sync).is_none(), "a handover");
        assert!(origin.if_deposed(3, &state("1", "1.0000000b-0")).is_none(), "a reassignment");
        assert!(origin.if_deposed(5, &out_of_sync).is_none(), "a state from before the recovery");
        let deposed = origin.if_deposed(3, &out_of_sync).unwrap();
        assert!(deposed.if_deposed(3, &in_sync).is_some(), "a return to the ISR");
    }
}
