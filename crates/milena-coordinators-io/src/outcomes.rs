//! Asks the transaction coordinators about transactions that are open in partitions. Every coordinator is asked,
//! because a partition knows producer IDs but no transactional IDs.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::ListTransactionsRequest;
use milena_control::cluster::ClusterImage;
use milena_coordinators::transactions::{Producer, Receipt, ReceiptSearch};
use milena_protocol::tags::OUTCOMES_TAG;
use milena_replicas::{OpenTransaction, Partition};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::{
    Coordinators, TRANSACTIONS_TOPIC, TransactionCoordinator, anchors::proxying, load, shard::Shard,
};

/// Time limit for a broker's response, which may have to read its coordinators' logs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the receipt for a transaction's marker. Coordinators store it, so the formula must never change. It
/// includes the leader epoch, because a log that has lost records uses their offsets again.
pub(super) fn receipt(partition: &Partition, open: &OpenTransaction) -> Receipt {
    let mut hash = Context::new(&SHA256);
    hash.update(partition.topic_id.as_bytes());
    for number in [partition.index.into(), open.leader_epoch.into(), open.first_offset, open.producer.id] {
        hash.update(&i64::to_be_bytes(number));
    }
    hash.finish().as_ref().first_chunk().copied().map_or(0, Receipt::from_be_bytes)
}

/// A transaction that is open in a partition.
#[derive(Serialize, Deserialize)]
pub(super) struct Query {
    topic: String,
    index: i32,
    producer_id: i64,
    producer_epoch: i16,
    receipt: Receipt,
    /// Whether the coordinator must also search its log for the receipt.
    search: bool,
    /// Whether the partition has aborted the transaction, so that the coordinator must reject its commit.
    #[serde(default)]
    is_aborted: bool,
}

impl Query {
    pub(crate) fn new(partition: &Partition, open: &OpenTransaction) -> Query {
        Query {
            topic: partition.topic.to_string(),
            index: partition.index,
            producer_id: open.producer.id,
            producer_epoch: open.producer.epoch,
            receipt: receipt(partition, open),
            search: open.doubt.is_some(),
            is_aborted: false,
        }
    }

    /// Reports a transaction that a recovery has aborted. The verdict is `Unavailable` until that is logged.
    pub(crate) fn aborted(partition: &Partition, producer: Producer) -> Query {
        Query {
            topic: partition.topic.to_string(),
            index: partition.index,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            receipt: 0,
            search: false,
            is_aborted: true,
        }
    }
}

/// A coordinator's knowledge of a transaction. If coordinators differ, the later variant applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Verdict {
    Unknown,
    Unavailable,
    /// The coordinator of this partition of `__transaction_state` will send the marker.
    Current {
        index: usize,
    },
    /// The partition has already acknowledged a marker.
    Ended {
        is_commit: bool,
    },
}

fn merge(verdicts: &mut [Verdict], others: Option<Vec<Verdict>>) {
    let mut others = others.into_iter().flatten();
    for verdict in verdicts {
        *verdict = others.next().unwrap_or(Verdict::Unavailable).max(*verdict);
    }
}

/// Returns the verdict of all coordinators for each query.
pub(super) async fn request(
    coordinators: &Coordinators,
    image: &ClusterImage,
    queries: &[Query],
) -> Vec<Verdict> {
    let Some(topic) = image.topic(TRANSACTIONS_TOPIC) else {
        let may_exist = image.from_cache
            || image.has_unnamed_topics()
            || coordinators.node.control.expects_partition(TRANSACTIONS_TOPIC, 0);
        return vec![if may_exist { Verdict::Unavailable } else { Verdict::Unknown }; queries.len()];
    };
    let mut by_leader = BTreeMap::<_, Vec<i32>>::new();
    for (index, state) in (0..).zip(&topic.partitions) {
        by_leader.entry(state.as_ref().and_then(|state| state.leader)).or_default().push(index);
    }
    let requests =
        by_leader.into_iter().map(|(leader, indexes)| request_from(coordinators, leader, indexes, queries));
    let mut verdicts = vec![Verdict::Unknown; queries.len()];
    join_all(requests).await.into_iter().for_each(|others| merge(&mut verdicts, others));
    verdicts
}

async fn request_from(
    coordinators: &Coordinators,
    leader: Option<i32>,
    indexes: Vec<i32>,
    queries: &[Query],
) -> Option<Vec<Verdict>> {
    let (node, leader) = (&coordinators.node, leader?);
    if leader == node.id {
        return Some(local_verdicts(coordinators, indexes, queries).await);
    }
    // If the tag is ignored, the filter keeps the response empty, because no transaction has this state.
    let request = ListTransactionsRequest::default()
        .with_state_filters(vec!["Dead".into()])
        .with_unknown_tagged_field(OUTCOMES_TAG, serde_json::to_vec(&(indexes, queries)).ok()?.into());
    let response = tokio::select! {
        response = coordinators.peers.ask(leader, 0, &request, RESPONSE_TIMEOUT) => response.ok()?,
        _ = node.wait_for(RESPONSE_TIMEOUT, |view| view.image.live_broker(leader).is_none().then_some(())) => return None,
    };
    serde_json::from_slice(response.unknown_tagged_fields.get(&OUTCOMES_TAG)?).ok()
}

/// Handles another broker's value of [`OUTCOMES_TAG`]. Returns `None` if it is malformed.
pub async fn handle_outcomes_request(coordinators: &Coordinators, request: &[u8]) -> Option<Bytes> {
    let (indexes, queries): (Vec<i32>, Vec<Query>) = serde_json::from_slice(request).ok()?;
    serde_json::to_vec(&local_verdicts(coordinators, indexes, &queries).await).ok().map(Bytes::from)
}

async fn local_verdicts(coordinators: &Coordinators, indexes: Vec<i32>, queries: &[Query]) -> Vec<Verdict> {
    let (image, mut verdicts) =
        (coordinators.node.view().image.clone(), vec![Verdict::Unknown; queries.len()]);
    for shard in join_all(indexes.into_iter().map(|index| coordinators.transactions.shard(index))).await {
        let others = match shard {
            Ok(shard) => shard_verdicts(&shard, &image, queries).await,
            Err(_) => None,
        };
        merge(&mut verdicts, others);
    }
    verdicts
}

async fn shard_verdicts(
    shard: &Shard<TransactionCoordinator>,
    image: &ClusterImage,
    queries: &[Query],
) -> Option<Vec<Verdict>> {
    let index = usize::try_from(shard.partition.index).ok()?;
    let (mut verdicts, mut wanted) = (vec![Verdict::Unknown; queries.len()], Vec::new());
    let mut ids: HashMap<_, _> = queries.iter().map(|query| (query.producer_id, None)).collect();
    let loaded = shard.act(|coordinator, now_ms, effects| {
        for (id, transaction) in coordinator.list() {
            for producer_id in [transaction.producer.id, transaction.previous_id] {
                ids.entry(producer_id).and_modify(|found| *found = Some(id.clone()));
            }
        }
        for (query, verdict) in queries.iter().zip(&mut verdicts) {
            let Some(Some(id)) = ids.get(&query.producer_id) else { continue };
            let producer = Producer { id: query.producer_id, epoch: query.producer_epoch };
            // A mirror's source assigns the epochs of a proxied id, so they need not match.
            let is_proxied = proxying(&image.mirrors, id).is_some()
                && coordinator
                    .describe(id)
                    .is_some_and(|it| it.partitions.contains_key(query.topic.as_str()));
            if let Some(is_commit) = coordinator.pending_outcome(id, query.receipt) {
                *verdict = Verdict::Ended { is_commit };
            } else if is_proxied || coordinator.owes_marker(id, producer, &query.topic, query.index) {
                let is_pending =
                    query.is_aborted && !is_proxied && !coordinator.forbid_commit(id, now_ms, effects);
                *verdict = if is_pending { Verdict::Unavailable } else { Verdict::Current { index } };
            }
            wanted.extend(query.search.then_some(query.receipt));
        }
    });
    // Read the log after the state, so that it has every transaction that precedes the state.
    if !wanted.is_empty() {
        let (reader, end) = (shard.partition.reader().clone(), shard.partition.high_watermark());
        let search =
            spawn_blocking(move || load::read(ReceiptSearch::new(wanted), &reader, end)).await.ok()?.ok()?;
        for (query, verdict) in queries.iter().zip(&mut verdicts) {
            *verdict =
                search.outcome(query.receipt).map_or(*verdict, |is_commit| Verdict::Ended { is_commit });
        }
    }
    (loaded.is_ok() && shard.is_current()).then_some(verdicts)
}
