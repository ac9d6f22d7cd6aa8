//! Lists the open transactions of this cluster and of the source, and the group offsets that are pending in them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};
use milena_coordinators::{
    groups::Error as GroupError,
    transactions::{Error, Producer, State},
};
use milena_coordinators_io::TRANSACTIONS_TOPIC;
use milena_mirror::{records::OpenTransaction, transactions::cutover::can_carry_offset};

use super::{
    follow::Unfinished,
    follow_groups::Groups,
    link::{CoordinatorLink, check},
};

/// Timeout of a request to another broker of this cluster.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// The states in which a coordinator will still write markers.
const OPEN_STATES: [State; 3] = [State::Ongoing, State::PrepareCommit, State::PrepareAbort];

/// The partitions, by group, whose uncommitted transactional offsets can stay pending across a cutover. That
/// requires that the offset is pending in a local transaction, and that the group's last committed offset is
/// the same in both clusters. The cutover leaves these offsets unchanged.
#[derive(Default)]
pub(crate) struct CarriedOffsets(BTreeMap<String, BTreeSet<(Arc<str>, i32)>>);

impl CarriedOffsets {
    pub(crate) fn contains(&self, group_id: &str, topic: &Arc<str>, partition: i32) -> bool {
        self.0.get(group_id).is_some_and(|places| places.contains(&(topic.clone(), partition)))
    }
}

impl CoordinatorLink {
    /// Returns the open transactions of all transaction coordinators in this cluster, including transactions
    /// that are being committed or aborted. Fails unless all coordinators respond.
    pub(crate) async fn open_here(&self) -> Result<Vec<OpenTransaction>, Unfinished> {
        let (image, coordinators) = (self.image(), &self.relay.coordinators);
        let unavailable =
            || Unfinished::because("a transaction coordinator of this cluster is not available");
        let states = image.topic(TRANSACTIONS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
        let leaders: Option<BTreeSet<i32>> = states.map(|state| state.as_ref()?.leader).collect();
        let mut open = Vec::new();
        for leader in leaders.ok_or_else(unavailable)? {
            if leader == self.relay.node.id {
                coordinators.transactions.loaded().ok_or_else(unavailable)?;
                coordinators.transactions.act_on_each(&mut |here, _, _| {
                    let listed = here.list().filter(|(_, one)| OPEN_STATES.contains(&one.state));
                    open.extend(listed.map(|(id, one)| OpenTransaction {
                        id: id.to_string(),
                        producer: one.producer,
                        state: one.state,
                        partitions: one.partitions.clone(),
                    }));
                });
                continue;
            }
            let peers = coordinators.peers();
            let listed = peers.ask(leader, 0, &list_request(&OPEN_STATES), PEER_TIMEOUT).await;
            if let Some(request) =
                describe_request(listed.map_err(|_| unavailable())?).map_err(|_| unavailable())?
            {
                let response =
                    peers.ask(leader, 0, &request, PEER_TIMEOUT).await.map_err(|_| unavailable())?;
                open.extend(described(response).map_err(|_| unavailable())?);
            }
        }
        // A coordinator that moved during these requests may have been missed on both its old and its new
        // broker.
        let is_settled = self.image().topic(TRANSACTIONS_TOPIC) == image.topic(TRANSACTIONS_TOPIC);
        is_settled.then_some(open).ok_or_else(unavailable)
    }

    /// Returns the ongoing transactions of the source, or `None` if it cannot list them (before Kafka 3.0).
    pub(crate) async fn open_at_source(&self) -> milena_admin::Result<Option<Vec<OpenTransaction>>> {
        let (source, mut open) = (self.mirror.source().await?, Vec::new());
        for (broker, listed) in source.ask_all(&list_request(&[State::Ongoing]), i16::MAX).await? {
            if matches!(listed, Err(milena_admin::Error::Unsupported { .. })) {
                return Ok(None);
            }
            if let Some(request) = describe_request(listed?)? {
                open.extend(described(source.ask(broker, &request, i16::MAX).await?)?);
            }
        }
        open.retain(|transaction| transaction.state == State::Ongoing);
        Ok(Some(open))
    }

    /// Finds the group offsets that were sent in a still-open transaction and can stay uncommitted across a
    /// cutover; see [`CarriedOffsets`].
    pub(crate) async fn carried_offsets(&self, groups: &Groups) -> Result<CarriedOffsets, Unfinished> {
        let (mut carried, mut outcome) = (CarriedOffsets::default(), Ok(()));
        if !groups.by_broker.values().flatten().any(|group| group.has_undecided_offsets) {
            return Ok(carried);
        }
        let image = self.image();
        for (_, group, theirs) in self.fetch_offsets(groups, false, &mut outcome).await {
            if !group.has_undecided_offsets {
                continue;
            }
            let undecided = self
                .relay
                .coordinators
                .groups
                .with(&group.id, |here, _, _| here.undecided_offsets(&group.id));
            let mut places = undecided.await.unwrap_or_default();
            places.retain(|place| {
                let here = group.offsets.get(place).map(|here| here.value.offset);
                let there = theirs.get(place).map(|there| there.offset);
                self.topic(&image, &place.0).is_some() && can_carry_offset(here, there)
            });
            carried.0.insert(group.id.clone(), places);
        }
        outcome.map(|()| carried)
    }

    /// Returns whether the source cluster has an uncommitted transactional offset that cannot stay pending
    /// across a cutover (see [`CarriedOffsets`]). Checks only the groups that this broker coordinates.
    pub(crate) async fn has_uncarried_offsets(&self) -> Result<bool, Unfinished> {
        let groups = self.locate_groups().await?;
        let (carried, mut outcome) = (self.carried_offsets(&groups).await?, Ok(()));
        let fetched = self.fetch_offsets(&groups, true, &mut outcome).await;
        let found = fetched.iter().any(|(_, group, theirs)| {
            theirs.iter().any(|((topic, partition), there)| {
                there.error == Some(GroupError::UnstableOffsetCommit)
                    && !carried.contains(&group.id, topic, *partition)
            })
        });
        outcome.map(|()| found)
    }
}

fn list_request(states: &[State]) -> ListTransactionsRequest {
    ListTransactionsRequest::default()
        .with_state_filters(states.iter().map(|state| state.name().into()).collect())
}

/// Returns the request that describes the listed transactions, or `None` if there are none.
fn describe_request(
    listed: ListTransactionsResponse,
) -> milena_admin::Result<Option<DescribeTransactionsRequest>> {
    check(listed.error_code, "the list of transactions")?;
    let ids: Vec<_> = listed.transaction_states.into_iter().map(|one| one.transactional_id).collect();
    Ok((!ids.is_empty()).then(|| DescribeTransactionsRequest::default().with_transactional_ids(ids)))
}

/// Returns the described transactions that are still open.
fn described(response: DescribeTransactionsResponse) -> milena_admin::Result<Vec<OpenTransaction>> {
    let mut open = Vec::new();
    for one in response.transaction_states {
        if one.error_code != Error::TransactionalIdNotFound.code() {
            check(one.error_code, &one.transactional_id)?;
        }
        let Some(state) = OPEN_STATES.into_iter().find(|state| *one.transaction_state == *state.name())
        else {
            continue;
        };
        let topics = one.topics.into_iter();
        open.push(OpenTransaction {
            id: one.transactional_id.to_string(),
            producer: Producer { id: one.producer_id.0, epoch: one.producer_epoch },
            state,
            partitions: topics
                .map(|topic| (topic.topic.as_str().into(), topic.partitions.into_iter().collect()))
                .collect(),
        });
    }
    Ok(open)
}
