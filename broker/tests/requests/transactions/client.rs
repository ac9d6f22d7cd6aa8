//! A transactional producer and a `read_committed` consumer.

use std::collections::BTreeSet;

use milena_test_support::wire::{Client, Process, TEST_TIMEOUT_MS, name, wait_for};

use kafka_protocol::{
    ResponseError,
    messages::{
        add_partitions_to_txn_request::AddPartitionsToTxnTopic, fetch_request::*, offset_fetch_request::*,
        produce_request::*, txn_offset_commit_request::*, *,
    },
    protocol::{Decodable, StrBytes},
};
use milena_records::{BatchBuilder, Batches};

pub(crate) const TRANSACTION: i8 = 1;
const GROUP: i8 = 0;

/// The brokers of one process, on consecutive ports.
pub(crate) struct Cluster<'a>(pub &'a Process);

impl Cluster<'_> {
    pub(crate) fn connect(&self, broker: i32) -> Option<Client> {
        Client::connect(self.0.port + u16::try_from(broker).ok()?).ok()
    }

    /// Connects to the coordinator of a group or transactional ID.
    pub(crate) fn coordinator(&self, kind: i8, key: &str) -> Client {
        wait_for("there is a coordinator", || {
            let request = FindCoordinatorRequest::default()
                .with_key_type(kind)
                .with_key(StrBytes::from_string(key.to_owned()));
            let mut client =
                (0..3).find_map(|broker| self.connect(broker)).ok_or("no broker is reachable".to_owned())?;
            let mut body = client.ask_raw(3, &request).ok_or("no response".to_owned())?;
            let found = FindCoordinatorResponse::decode(&mut body, 3).unwrap();
            if found.error_code != 0 {
                return Err(format!("{found:?}"));
            }
            self.connect(found.node_id.0).ok_or_else(|| "the coordinator is unreachable".to_owned())
        })
    }

    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Client {
        wait_for("there is a leader", || {
            let requested = metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
            let request = MetadataRequest::default().with_topics(Some(vec![requested]));
            let mut client =
                (0..3).find_map(|broker| self.connect(broker)).ok_or("no broker is reachable")?;
            let mut body = client.ask_raw(9, &request).ok_or("no response")?;
            let response = MetadataResponse::decode(&mut body, 9).unwrap();
            let partitions = &response.topics[0].partitions;
            let found =
                partitions.iter().find(|one| one.partition_index == partition).ok_or("no partition")?;
            self.connect(found.leader_id.0).ok_or("the leader is unreachable")
        })
    }
}

/// Returns whether an error code is retriable.
pub(crate) fn is_passing(code: i16) -> bool {
    use ResponseError::*;
    [
        CoordinatorLoadInProgress,
        CoordinatorNotAvailable,
        NotCoordinator,
        ConcurrentTransactions,
        NotLeaderOrFollower,
        NotEnoughReplicas,
        UnknownTopicOrPartition,
        KafkaStorageError,
    ]
    .iter()
    .any(|error| error.code() == code)
}

/// Sends a request, retrying on retriable errors.
pub(crate) fn call_with_retries<R, T>(
    what: &str,
    version: i16,
    request: &R,
    connect: impl Fn() -> Client,
    code: impl Fn(&R::Response) -> i16,
    reply: impl Fn(R::Response) -> T,
) -> Result<T, i16>
where
    R: kafka_protocol::protocol::Request,
{
    wait_for(what, || {
        let mut body = connect().ask_raw(version, request).ok_or(0_i16)?;
        let response = R::Response::decode(&mut body, version).unwrap();
        match code(&response) {
            0 => Ok(Ok(reply(response))),
            passing if is_passing(passing) => Err(passing),
            other => Ok(Err(other)),
        }
    })
}

/// A transactional producer.
pub(crate) struct Producer<'a> {
    pub cluster: Cluster<'a>,
    /// Whether to use the transaction protocol of KIP-890. In it, each transaction bumps the producer epoch,
    /// and the first write to a partition adds that partition to the transaction.
    pub is_newer: bool,
    pub id: &'static str,
    pub producer_id: i64,
    pub epoch: i16,
    pub sequences: [i32; 2],
}

impl<'a> Producer<'a> {
    pub(crate) fn begin(process: &'a Process, id: &'static str) -> Producer<'a> {
        Producer::begin_with(process, id, 60_000).unwrap()
    }

    pub(crate) fn begin_with(
        process: &'a Process,
        id: &'static str,
        timeout_ms: i32,
    ) -> Result<Producer<'a>, i16> {
        Producer::init(process, id, timeout_ms, (-1, -1))
    }

    /// Bumps the epoch to recover from an error (KIP-360).
    pub(crate) fn go_on(&self) -> Result<Producer<'a>, i16> {
        Producer::init(self.cluster.0, self.id, 60_000, (self.producer_id, self.epoch))
    }

    fn init(
        process: &'a Process,
        id: &'static str,
        timeout_ms: i32,
        (producer_id, epoch): (i64, i16),
    ) -> Result<Producer<'a>, i16> {
        let cluster = Cluster(process);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional(id)))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id(ProducerId(producer_id))
            .with_producer_epoch(epoch);
        let connect = || cluster.coordinator(TRANSACTION, id);
        let given = |response: InitProducerIdResponse| (response.producer_id.0, response.producer_epoch);
        let (producer_id, epoch) = call_with_retries(
            "the producer is initialized",
            4,
            &request,
            connect,
            |response| response.error_code,
            given,
        )?;
        Ok(Producer { cluster, is_newer: false, id, producer_id, epoch, sequences: [0; 2] })
    }

    /// Switches the producer to version 2 of the transaction protocol.
    pub(crate) fn newer(self) -> Producer<'a> {
        Producer { is_newer: true, ..self }
    }

    pub(crate) fn coordinator(&self) -> Client {
        self.cluster.coordinator(TRANSACTION, self.id)
    }

    pub(crate) fn add(&self, topic: &str, partition: i32) -> Result<(), i16> {
        let added =
            AddPartitionsToTxnTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(transactional(self.id))
            .with_v3_and_below_producer_id(ProducerId(self.producer_id))
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![added]);
        let code = |response: &AddPartitionsToTxnResponse| {
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        call_with_retries("the partition is added", 3, &request, || self.coordinator(), code, drop)
    }

    pub(crate) fn write(&mut self, topic: &str, partition: i32, value: &str) -> Result<(), i16> {
        if !self.is_newer {
            self.add(topic, partition)?;
        }
        let version = if self.is_newer { 12 } else { 9 };
        self.produce(topic, partition, value, version)?;
        self.sequences[usize::try_from(partition).unwrap()] += 1;
        Ok(())
    }

    pub(crate) fn produce(&self, topic: &str, partition: i32, value: &str, version: i16) -> Result<(), i16> {
        let sequence = self.sequences[usize::try_from(partition).unwrap()];
        let mut batch = BatchBuilder::new(0).producer(self.producer_id, self.epoch, sequence).transactional();
        batch.append(1_000, None, Some(value.as_bytes()), &[]).unwrap();
        let data =
            PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
        let data = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(transactional(self.id)))
            .with_acks(-1)
            .with_timeout_ms(TEST_TIMEOUT_MS)
            .with_topic_data(vec![data]);
        let code = |response: &ProduceResponse| {
            let partition = &response.responses[0].partition_responses[0];
            let is_unknown = partition.error_code == ResponseError::UnknownProducerId.code();
            assert!(!is_unknown || partition.log_start_offset >= 0, "the Java client would retry forever");
            partition.error_code
        };
        call_with_retries(
            "it is written",
            version,
            &request,
            || self.cluster.leader(topic, partition),
            code,
            drop,
        )
    }

    pub(crate) fn commit_offset(&self, group: &str, topic: &str, offset: i64) -> Result<(), i16> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(transactional(self.id))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_group_id(group_id(group));
        if !self.is_newer {
            call_with_retries(
                "the group is added",
                3,
                &request,
                || self.coordinator(),
                |response| response.error_code,
                drop,
            )?;
        }
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let offsets =
            TxnOffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(transactional(self.id))
            .with_group_id(group_id(group))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_generation_id(-1)
            .with_topics(vec![offsets]);
        let connect = || self.cluster.coordinator(GROUP, group);
        let code = |response: &TxnOffsetCommitResponse| response.topics[0].partitions[0].error_code;
        let version = if self.is_newer { 5 } else { 3 };
        call_with_retries("the offset is committed", version, &request, connect, code, drop)
    }

    pub(crate) fn end(&mut self, is_commit: bool) -> Result<(), i16> {
        let request = EndTxnRequest::default()
            .with_transactional_id(transactional(self.id))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_committed(is_commit);
        let version = if self.is_newer { 5 } else { 3 };
        let next = |response: EndTxnResponse| (response.producer_id.0, response.producer_epoch);
        let connect = || self.coordinator();
        let next = call_with_retries(
            "the transaction ends",
            version,
            &request,
            connect,
            |response| response.error_code,
            next,
        )?;
        if self.is_newer {
            (self.producer_id, self.epoch) = next;
            self.sequences = [0; 2];
        }
        Ok(())
    }
}

pub(crate) fn transactional(id: &str) -> TransactionalId {
    TransactionalId(StrBytes::from_string(id.to_owned()))
}

pub(crate) fn group_id(id: &str) -> GroupId {
    GroupId(StrBytes::from_string(id.to_owned()))
}

/// Returns the values that a `read_committed` consumer sees. Aborted records are filtered on the client.
pub(crate) fn committed(cluster: &Cluster<'_>, topic: &str, partition: i32) -> Vec<String> {
    read(topic, partition, &|| cluster.leader(topic, partition))
}

/// Like [`committed`], but reads from the replica that `connect` reaches.
pub(crate) fn read(topic: &str, partition: i32, connect: &dyn Fn() -> Client) -> Vec<String> {
    let (mut values, mut offset) = (Vec::new(), 0);
    loop {
        let found = fetch(topic, partition, offset, connect);
        let mut aborted = found.aborted_transactions.unwrap_or_default();
        let mut open = BTreeSet::new();
        for batch in Batches::new(&found.records.unwrap_or_default()) {
            let batch = batch.unwrap();
            let header = &batch.header;
            aborted.retain(|one| {
                let begins = one.first_offset <= header.last_offset();
                if begins {
                    open.insert(one.producer_id.0);
                }
                !begins
            });
            if header.is_control() {
                open.remove(&header.producer_id);
            } else if !open.contains(&header.producer_id) {
                let records = batch.records(1 << 20).unwrap();
                values.extend(records.iter().map(|record| text(record.unwrap().value.unwrap())));
            }
            offset = header.next_offset();
        }
        if offset >= found.last_stable_offset {
            return values;
        }
    }
}

pub(crate) fn fetch(
    topic: &str,
    partition: i32,
    offset: i64,
    connect: &dyn Fn() -> Client,
) -> fetch_response::PartitionData {
    let from = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_current_leader_epoch(-1)
        .with_partition_max_bytes(1 << 20);
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_bytes(1 << 20)
        .with_isolation_level(1)
        .with_session_epoch(-1)
        .with_topics(vec![FetchTopic::default().with_topic(name(topic)).with_partitions(vec![from])]);
    let code = |response: &FetchResponse| response.responses[0].partitions[0].error_code;
    let found = |mut response: FetchResponse| response.responses.remove(0).partitions.remove(0);
    call_with_retries("it can be read", 11, &request, connect, code, found).unwrap()
}

pub(crate) fn text(value: &[u8]) -> String {
    String::from_utf8(value.to_vec()).unwrap()
}

/// Waits until consumers see exactly `expected`. Markers are written after the producer gets its response.
pub(crate) fn until_committed(cluster: &Cluster<'_>, topic: &str, partition: i32, expected: &[&str]) {
    wait_for("the committed records are consumed", || {
        let found = committed(cluster, topic, partition);
        if found == expected { Ok(()) } else { Err(found) }
    });
}

pub(crate) fn committed_offset(cluster: &Cluster<'_>, group: &str, topic: &str) -> i64 {
    let topic = OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(group_id(group))
        .with_topics(Some(vec![topic]))
        .with_require_stable(true);
    wait_for("the offset is stable", || {
        let response = cluster.coordinator(GROUP, group).ask(7, &request);
        let found = &response.topics.first().ok_or(response.error_code)?.partitions[0];
        if found.error_code == 0 { Ok(found.committed_offset) } else { Err(found.error_code) }
    })
}
