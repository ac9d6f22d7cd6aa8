//! Three brokers in one process, a producer that tracks acknowledgments, and a consumer.

use std::process::{Command, Output};

use kafka_protocol::{
    messages::{
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        fetch_request::*,
        list_offsets_request::*,
        metadata_request::MetadataRequestTopic,
        metadata_response::MetadataResponsePartition,
        produce_request::*,
        *,
    },
    protocol::StrBytes,
};
use milena_records::{BatchBuilder, Batches};

use super::{Client, Process, TEST_TIMEOUT_MS, wait_for};

const BROKERS: i32 = 3;

/// Broker arguments that keep a slow machine from shrinking the ISR. A broker then leaves the ISR only if it
/// stops or the test requests it.
pub const PATIENT: [&str; 6] = [
    "--brokers",
    "3",
    "--config",
    "replica.lag.time.max.ms=3600000",
    "--config",
    "milena.replica.silence.max.ms=3600000",
];

/// Returns the name of the test topic.
pub fn name() -> TopicName {
    TopicName(StrBytes::from_static_str("replicated"))
}

/// Three brokers on consecutive ports.
pub struct Three {
    pub process: Process,
}

impl Three {
    pub fn start() -> Three {
        Three::start_with(&[])
    }

    /// Starts the brokers with additional arguments.
    pub fn start_with(args: &[&str]) -> Three {
        Three { process: Process::start_several(3, &[&PATIENT, args].concat()) }
    }

    pub fn connect(&self, broker: i32) -> Option<Client> {
        let port = self.process.port + u16::try_from(broker).ok()?;
        Client::connect(port).ok()
    }

    pub fn any(&self) -> Client {
        (0..BROKERS).find_map(|broker| self.connect(broker)).expect("a broker that serves")
    }

    pub fn order(&self, words: &[&str]) -> Output {
        Command::new(crate::standalone::program())
            .args(words)
            .arg("--data-dir")
            .arg(self.process.data.path())
            .output()
            .unwrap()
    }

    pub fn done(&self, words: &[&str]) {
        let output = self.order(words);
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Creates the test topic with 3 replicas and `min.insync.replicas=2`.
    pub fn create(&self, partitions: i32) {
        self.create_with(partitions, 3);
    }

    /// Creates the test topic with the given replication factor.
    pub fn create_with(&self, partitions: i32, replicas: i16) {
        let config = CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str("min.insync.replicas"))
            .with_value(Some(StrBytes::from_static_str("2")));
        let topic = CreatableTopic::default()
            .with_name(name())
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
            .with_configs(vec![config]);
        let request =
            CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TEST_TIMEOUT_MS);
        let response = self.any().ask(7, &request);
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    }

    pub fn partitions(&self) -> Vec<MetadataResponsePartition> {
        self.partitions_of(name())
    }

    pub fn partitions_of(&self, topic: TopicName) -> Vec<MetadataResponsePartition> {
        let topic = MetadataRequestTopic::default().with_name(Some(topic));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        // Retry, because a broker that is stopping may close the connection without responding.
        let response = || self.any().ask_raw(9, &request).ok_or("no broker responds");
        let mut body = wait_for("metadata is returned", response);
        let mut response =
            <MetadataResponse as kafka_protocol::protocol::Decodable>::decode(&mut body, 9).unwrap();
        response.topics.remove(0).partitions
    }

    /// Waits until every partition of the test topic satisfies `wanted`.
    pub fn until(&self, what: &str, wanted: impl Fn(&MetadataResponsePartition) -> bool) {
        self.until_of(&name(), what, wanted);
    }

    /// Like [`Self::until`], for another topic.
    pub fn until_of(
        &self,
        topic: &TopicName,
        what: &str,
        wanted: impl Fn(&MetadataResponsePartition) -> bool,
    ) {
        wait_for(what, || {
            let partitions = self.partitions_of(topic.clone());
            if partitions.iter().all(&wanted) { Ok(()) } else { Err(partitions) }
        });
    }

    pub fn leader(&self, partition: usize) -> i32 {
        let mut partitions = self.partitions();
        partitions.sort_by_key(|partition| partition.partition_index);
        partitions[partition].leader_id.0
    }
}

/// An idempotent `acks=all` producer for one partition that retries until each record is acknowledged.
pub struct Writer {
    pub id: i64,
    pub partition: i32,
    pub sequence: i32,
}

impl Writer {
    pub fn write(&mut self, three: &Three) {
        wait_for("the record is acknowledged", || {
            let leader = three.leader(usize::try_from(self.partition).unwrap());
            let code = three.connect(leader).and_then(|mut client| self.attempt(&mut client));
            if code == Some(0) { Ok(()) } else { Err(code) }
        });
        self.sequence += 1;
    }

    /// Sends the record once. Returns the error code, or `None` if the connection failed.
    pub fn attempt(&self, client: &mut Client) -> Option<i16> {
        let value = format!("{}-{}", self.partition, self.sequence);
        let mut builder = BatchBuilder::new(0).producer(self.id, 0, self.sequence);
        builder.append(1_000, None, Some(value.as_bytes()), &[]).unwrap();
        let data = PartitionProduceData::default()
            .with_index(self.partition)
            .with_records(Some(builder.build().unwrap()));
        let topic = TopicProduceData::default().with_name(name()).with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(TEST_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        let mut body = client.ask_raw(9, &request)?;
        let response =
            <ProduceResponse as kafka_protocol::protocol::Decodable>::decode(&mut body, 9).unwrap();
        Some(response.responses[0].partition_responses[0].error_code)
    }
}

/// Reads all values of a partition from its leader.
pub fn read(three: &Three, partition: i32) -> Vec<String> {
    read_from(three, partition, 0)
}

/// Reads the values from the batch that contains `offset` to the latest offset. Waits out
/// OFFSET_NOT_AVAILABLE, because a new leader exposes fewer records until its followers have fetched.
pub fn read_from(three: &Three, partition: i32, offset: i64) -> Vec<String> {
    wait_for("the partition can be read", || {
        let leader = three.leader(usize::try_from(partition).unwrap());
        let mut client = three.connect(leader).ok_or("no connection")?;
        let latest = latest(&mut client, partition).ok_or("no latest offset")?;
        values(&mut client, partition, offset, latest).ok_or("the leader changed")
    })
}

/// Returns the latest offset, or `None` if this broker is not the leader or does not know the offset yet.
fn latest(client: &mut Client, partition: i32) -> Option<i64> {
    let wanted = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_current_leader_epoch(-1)
        .with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(name()).with_partitions(vec![wanted]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let mut body = client.ask_raw(5, &request)?;
    let response =
        <ListOffsetsResponse as kafka_protocol::protocol::Decodable>::decode(&mut body, 5).unwrap();
    let found = &response.topics[0].partitions[0];
    (found.error_code == 0).then_some(found.offset)
}

/// Reads the values from `offset` to `latest`. Returns `None` if this broker is no longer the leader.
fn values(client: &mut Client, partition: i32, mut offset: i64, latest: i64) -> Option<Vec<String>> {
    let mut values = Vec::new();
    while offset < latest {
        let from = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_current_leader_epoch(-1)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(name()).with_partitions(vec![from]);
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(0)
            .with_max_bytes(1 << 20)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        let mut body = client.ask_raw(11, &request)?;
        let mut response =
            <FetchResponse as kafka_protocol::protocol::Decodable>::decode(&mut body, 11).unwrap();
        let found = response.responses.remove(0).partitions.remove(0);
        // Error code 6 is NOT_LEADER_OR_FOLLOWER.
        if found.error_code == 6 {
            return None;
        }
        assert_eq!(found.error_code, 0);
        let records = found.records.unwrap_or_default();
        assert!(!records.is_empty(), "the latest offset is {latest}, and at {offset} there is nothing");
        for batch in Batches::new(&records) {
            let batch = batch.unwrap();
            for record in batch.records(1 << 20).unwrap().iter() {
                values.push(String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap());
            }
            offset = batch.header.last_offset() + 1;
        }
    }
    Some(values)
}
