//! Verifies or adds partitions in a transaction by asking its coordinator (KIP-890).

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::join_all;
use kafka_protocol::{
    messages::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ProducerId, TopicName, TransactionalId,
        add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
    },
    protocol::StrBytes,
};
use milena_coordinators::transactions::{Add, Error, Generation, Producer, Topics};
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use super::{Codes, Coordinators, TRANSACTIONS_TOPIC, coordinator_of, hanging};

/// Version of the AddPartitionsToTxn requests that brokers send to each other.
const ADD_PARTITIONS_VERSION: i16 = 5;
/// Time limit for the transaction coordinator's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for retries during a coordinator failover, which takes a few hundred milliseconds. The broker
/// retries instead of returning the error, because the producer would back off exponentially.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before AddPartitionsToTxn is retried. A metadata change ends the delay early.
const ADD_PARTITIONS_RETRY_DELAY: Duration = Duration::from_millis(25);

/// A request to add partitions to a producer's transaction, or to verify that they are in it, before the
/// producer's first write to them.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The transactional id.
    pub id: String,
    /// The producer.
    pub producer: Producer,
    /// The partitions to add or verify, by topic.
    pub partitions: Topics,
    /// The version of the transaction protocol (KIP-890). With `Generation::First`, the producer has already
    /// sent AddPartitionsToTxn itself, so the partitions are only verified.
    pub generation: Generation,
}

/// Verifies or adds the partitions of a transaction, and returns an error code for each. Retries are safe,
/// because the producer epoch is checked every time.
pub async fn join(coordinators: &Coordinators, membership: &Membership) -> Codes {
    let deadline = Instant::now() + FAILOVER_TIMEOUT;
    let mut changes = coordinators.node.view_changes();
    loop {
        changes.mark_unchanged();
        let codes = send_request(coordinators, membership).await;
        let now = Instant::now();
        if now >= deadline || !codes.values().any(|code| is_transient(*code)) {
            return reject_doubted(coordinators, membership.producer, codes).await;
        }
        let _ = timeout_at(deadline.min(now + ADD_PARTITIONS_RETRY_DELAY), changes.changed()).await;
    }
}

/// Sets a retriable error for each partition in which the write could join an earlier transaction. The coordinator
/// has accepted the write, so it has no marker left to send for an earlier epoch.
async fn reject_doubted(coordinators: &Coordinators, producer: Producer, codes: Codes) -> Codes {
    let check = |((topic, index), mut code): ((Arc<str>, i32), i16)| async move {
        if code == 0
            && let Some(partition) = coordinators.node.partition(&topic, index)
            && !hanging::admits(coordinators, &partition, producer, producer.epoch).await
        {
            code = Error::CoordinatorNotAvailable.code();
        }
        ((topic, index), code)
    };
    join_all(codes.into_iter().map(check)).await.into_iter().collect()
}

/// Returns whether an error is transient: the coordinator is unavailable or still completing the previous
/// transaction.
fn is_transient(code: i16) -> bool {
    let passing = [
        Error::CoordinatorNotAvailable,
        Error::NotCoordinator,
        Error::CoordinatorLoadInProgress,
        Error::ConcurrentTransactions,
    ];
    passing.iter().any(|error| error.code() == code)
}

async fn send_request(coordinators: &Coordinators, membership: &Membership) -> Codes {
    let leader = coordinator_of(&coordinators.node.view().image, TRANSACTIONS_TOPIC, &membership.id);
    let all = |code: i16| {
        let partitions = membership.partitions.iter();
        partitions
            .flat_map(|(topic, all)| all.iter().map(move |index| ((topic.clone(), *index), code)))
            .collect()
    };
    match leader {
        None => all(Error::CoordinatorNotAvailable.code()),
        Some(leader) if leader == coordinators.node.id => match membership.generation {
            Generation::First => {
                let verified = coordinators.transactions.with(&membership.id, |coordinator, _, _| {
                    let partitions = membership.partitions.iter();
                    let each =
                        partitions.flat_map(|(topic, all)| all.iter().map(move |index| (topic, *index)));
                    let code = |(topic, index): (&Arc<str>, i32)| {
                        let verified = coordinator.verify(&membership.id, membership.producer, topic, index);
                        ((topic.clone(), index), verified.map_or_else(Error::code, |()| 0))
                    };
                    each.map(code).collect()
                });
                verified.await.unwrap_or_else(|error| all(error.code()))
            }
            Generation::EpochPerTransaction => {
                let Membership { id, producer, partitions, generation } = membership.clone();
                let add = Add { id, producer, partitions, generation };
                let relay = coordinators.relay.get().and_then(Weak::upgrade);
                if let Some(passed) = relay.as_ref().and_then(|relay| relay.add_partitions(&add))
                    && let Some(code) = passed.await
                {
                    return all(code);
                }
                let added =
                    coordinators.transactions.ask(&membership.id, |coordinator, token, now_ms, effects| {
                        coordinator.add_partitions(add, token, now_ms, effects);
                    });
                all(added.await.and_then(|added| added).map_or_else(Error::code, |_| 0))
            }
        },
        Some(leader) => {
            match coordinators
                .peers
                .ask(leader, ADD_PARTITIONS_VERSION, &request(membership), RESPONSE_TIMEOUT)
                .await
            {
                Ok(response) if response.error_code == 0 => codes(response),
                Ok(response) => all(response.error_code),
                Err(error) => {
                    debug!(me = coordinators.node.id, leader, %error, "request to the transaction coordinator failed");
                    all(Error::CoordinatorNotAvailable.code())
                }
            }
        }
    }
}

fn request(membership: &Membership) -> AddPartitionsToTxnRequest {
    let topics = membership.partitions.iter().map(|(topic, partitions)| {
        AddPartitionsToTxnTopic::default()
            .with_name(TopicName(StrBytes::from_string(topic.to_string())))
            .with_partitions(partitions.iter().copied().collect())
    });
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(TransactionalId(StrBytes::from_string(membership.id.clone())))
        .with_producer_id(ProducerId(membership.producer.id))
        .with_producer_epoch(membership.producer.epoch)
        .with_verify_only(membership.generation == Generation::First)
        .with_topics(topics.collect());
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

fn codes(response: AddPartitionsToTxnResponse) -> Codes {
    let topics = response.results_by_transaction.into_iter().flat_map(|one| one.topic_results);
    let partitions = topics.flat_map(|topic| {
        let name: Arc<str> = topic.name.as_str().into();
        let partitions = topic.results_by_partition.into_iter();
        partitions.map(move |one| ((name.clone(), one.partition_index), one.partition_error_code))
    });
    partitions.collect()
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use milena_control::cluster::{ClusterImage, Topic};
    use milena_replicas::{Hosted, HostedTopic, View, testing::leads};
    use tokio::{join, sync::watch, time::sleep};

    use super::*;
    use crate::{TransactionCoordinator, follow};
    use milena_peers::note_hang_up;
    use milena_peers::testing::peers;
    use milena_standalone::testing::cluster;

    /// Returns cluster metadata in which the broker `leader` coordinates all transactions.
    fn coordinated_by(leader: i32, hosted: Hosted) -> View {
        let state = leads(4).state();
        let state = milena_crds::partition::PartitionState { leader: Some(leader), ..state.as_ref().clone() };
        let topic = Topic {
            mirror: None,
            origin: None,
            remote: Default::default(),
            moves: Default::default(),
            id: leads(4).topic_id,
            name: TRANSACTIONS_TOPIC.into(),
            config: Default::default(),
            replicas: None,
            partitions: vec![Some(state)],
        };
        let mut image = ClusterImage::default();
        image.put_topic(Arc::new(topic));
        View { image: Arc::new(image), hosted }
    }

    /// Returns cluster metadata in which broker 0 has become the transaction coordinator.
    fn led_here() -> View {
        let replica = Arc::new(leads(4));
        let mut hosted = Hosted::default();
        let topic = HostedTopic { open: [(0, replica.clone())].into(), ..HostedTopic::default() };
        hosted.put(replica.topic_id, Arc::new(topic));
        coordinated_by(0, hosted)
    }

    #[tokio::test(start_paused = true)]
    async fn request_is_retried_on_newly_elected_coordinator() {
        let folder = tempfile::tempdir().unwrap();
        let coordinators = Arc::new(Coordinators::new(peers(cluster(folder.path()), folder.path())));
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(follow::<TransactionCoordinator>(coordinators.clone(), stopped));
        let membership = Membership {
            id: "t".to_owned(),
            producer: Producer { id: 7, epoch: 0 },
            partitions: Topics::from([("a".into(), [0].into())]),
            generation: Generation::First,
        };
        let response: Codes = [(("a".into(), 0), Error::InvalidProducerIdMapping.code())].into();
        let elected = async {
            sleep(ADD_PARTITIONS_RETRY_DELAY * 3).await;
            coordinators.peers.set_view(led_here());
        };
        assert_eq!(join!(join(&coordinators, &membership), elected).0, response);
    }

    #[tokio::test(start_paused = true)]
    async fn request_waits_until_the_next_coordinator_sees_its_election() {
        let folder = tempfile::tempdir().unwrap();
        let coordinators = Arc::new(Coordinators::new(peers(cluster(folder.path()), folder.path())));
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(follow::<TransactionCoordinator>(coordinators.clone(), stopped));
        coordinators.peers.set_view(coordinated_by(1, Hosted::default()));
        let count = || coordinators.transactions.with("t", |coordinator, _, _| coordinator.list().count());
        assert_eq!(count().await, Err(Error::NotCoordinator));
        note_hang_up(&coordinators.peers, 1, ErrorKind::ConnectionReset);
        let elected = async {
            sleep(ADD_PARTITIONS_RETRY_DELAY * 3).await;
            coordinators.peers.set_view(led_here());
        };
        assert_eq!(join!(count(), elected).0, Ok(0));
    }
}
