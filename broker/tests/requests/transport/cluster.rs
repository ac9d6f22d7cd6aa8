//! Brokers in three zones with a directory as their bucket, and a topic `orders` that broker 0 leads.

use std::{fs, io::Write as _, ops::Range};

use bytes::Bytes;
use kafka_protocol::{
    messages::{
        create_topics_request::*,
        describe_configs_request::*,
        fetch_request::*,
        fetch_response::PartitionData,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
        produce_request::*,
        produce_response::PartitionProduceResponse,
        *,
    },
    protocol::{Decodable as _, StrBytes},
};
use milena_admin::costs::{TOPIC_TRAFFIC_CONFIG, TopicTraffic};
use milena_records::{BatchBuilder, Batches};
use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT_MS, frame, name, three::PATIENT, until, wait_for,
};
use tempfile::TempDir;

use crate::zones;

const TRANSPORT: &str = "milena.replication.transport";

pub(crate) struct Zones {
    pub process: Process,
    folder: TempDir,
    brokers: u16,
}

impl Zones {
    pub(crate) fn start(topic_config: &[(&'static str, &'static str)]) -> Zones {
        let zones = Zones::start_with(3, "", "");
        zones.create("orders", &[[0, 1, 2]], topic_config);
        zones
    }

    /// Starts brokers without a topic. `fields` are added to the KafkaCluster, and `objects` are applied with it.
    pub(crate) fn start_with(brokers: u16, fields: &str, objects: &str) -> Zones {
        let folder = tempfile::tempdir().unwrap();
        let racks: Vec<_> = ["a", "b", "c"].into_iter().cycle().take(brokers.into()).collect();
        let args = format!(
            "--brokers {brokers} --config broker.rack={} --object-storage file://{}/bucket --config {TRANSPORT}=object-storage \
             --config {TRANSPORT}.linger.ms=20 --config {TRANSPORT}.timeout.ms=600000 \
             --config transaction.state.log.num.partitions=1",
            racks.join(","),
            folder.path().display()
        );
        let args: Vec<_> = args.split(' ').chain(PATIENT[2..].iter().copied()).collect();
        let process =
            zones::start(brokers, &format!("zones: {{{}}}, {fields}", zones::RANGES), objects, &args);
        (0..brokers).for_each(|broker| {
            drop(wait_for("the broker listens", || Client::connect(process.port + broker)))
        });
        Zones { process, folder, brokers }
    }

    pub(crate) fn create(&self, topic: &str, replicas: &[[i32; 3]], config: &[(&'static str, &'static str)]) {
        let assignment = |(index, ids): (i32, &[i32; 3])| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(ids.map(BrokerId).into())
        };
        let entry = |&(key, value): &(&'static str, &'static str)| {
            CreatableTopicConfig::default().with_name(key.into()).with_value(Some(value.into()))
        };
        let created = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments((0..).zip(replicas).map(assignment).collect())
            .with_configs(config.iter().map(entry).collect());
        let request =
            CreateTopicsRequest::default().with_topics(vec![created]).with_timeout_ms(TEST_TIMEOUT_MS);
        assert_eq!(self.local(0).ask(7, &request).topics[0].error_code, 0);
        for broker in 0..self.brokers {
            until("every broker knows the full ISR", || {
                let topics = zones::connect(&self.process, broker, 1)
                    .ask(12, &MetadataRequest::default().with_topics(None))
                    .topics;
                let found = topics.iter().find(|one| one.name == Some(name(topic)));
                found.is_some_and(|topic| topic.partitions.iter().all(|one| one.isr_nodes.len() == 3))
            });
        }
    }

    /// Connects to a broker from its own zone.
    pub(crate) fn local(&self, broker: u16) -> Client {
        zones::connect(&self.process, broker, u8::try_from(broker % 3).unwrap() + 1)
    }

    pub(crate) fn set_transport(&self, value: &'static str) {
        let config = AlterableConfig::default().with_name(TRANSPORT.into()).with_value(Some(value.into()));
        let resource =
            AlterConfigsResource::default().with_resource_type(2).with_resource_name("orders".into());
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource.with_configs(vec![config])]);
        assert_eq!(self.local(0).ask(1, &request).responses[0].error_code, 0);
    }

    pub(crate) fn move_bucket(&self, from: &str, to: &str) {
        fs::rename(self.folder.path().join(from), self.folder.path().join(to)).unwrap();
    }

    /// Returns the bytes of `orders` that brokers sent across zones directly, and through the bucket.
    pub(crate) fn traffic(&self) -> (i64, i64) {
        let of_broker = |broker: u16| {
            let resource = DescribeConfigsResource::default()
                .with_resource_type(4)
                .with_resource_name(StrBytes::from_string(broker.to_string()))
                .with_configuration_keys(Some(vec![TOPIC_TRAFFIC_CONFIG.into()]));
            let response =
                self.local(broker).ask(4, &DescribeConfigsRequest::default().with_resources(vec![resource]));
            serde_json::from_str::<Vec<TopicTraffic>>(response.results[0].configs[0].value.as_ref().unwrap())
                .unwrap()
        };
        let rows = (0..self.brokers).flat_map(of_broker).filter(|row| row.topic == "orders");
        rows.fold((0, 0), |sum, row| (sum.0 + row.replicated.across_zones, sum.1 + row.through_bucket))
    }

    /// Checks that the three replicas are identical and have the numbers up to `end`, in order.
    pub(crate) fn assert_replicas_have(&self, end: i32) {
        let [leader, followers @ ..] = [0, 1, 2].map(|broker| {
            wait_for("the replica has every record", || {
                let data = fetch(&mut self.local(broker), 0);
                if data.high_watermark == i64::from(end) {
                    Ok(data.records.unwrap())
                } else {
                    Err(data.high_watermark)
                }
            })
        });
        assert!(followers.iter().all(|follower| *follower == leader));
        let numbers = Batches::new(&leader).map(|batch| {
            let records = batch.unwrap().records(1 << 20).unwrap();
            i32::from_be_bytes(*records.iter().next().unwrap().unwrap().value.unwrap().first_chunk().unwrap())
        });
        assert_eq!(numbers.collect::<Vec<_>>(), (0..end).collect::<Vec<_>>());
    }
}

/// Adds a record whose value starts with `number`, and returns the batch.
pub(crate) fn numbered(mut builder: BatchBuilder, number: i32) -> Bytes {
    builder.append(1_000, Some(b"key"), Some(&number.to_be_bytes().repeat(100)), &[]).unwrap();
    builder.build().unwrap()
}

pub(crate) fn request(topic: &str, partition: i32, batch: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic])
}

pub(crate) fn produce(client: &mut Client, batch: Bytes) -> PartitionProduceResponse {
    client.ask(9, &request("orders", 0, batch)).responses.remove(0).partition_responses.remove(0)
}

/// Sends one request per number without reading the responses. The producer is not idempotent, so only the
/// broker keeps the order.
pub(crate) fn send(client: &mut Client, numbers: Range<i32>, acks: i16) {
    let encode = |number| {
        frame(9, number, &request("orders", 0, numbered(BatchBuilder::new(0), number)).with_acks(acks))
    };
    client.stream.write_all(&numbers.flat_map(encode).collect::<Vec<_>>()).unwrap();
}

/// Checks that the next responses acknowledge these offsets.
pub(crate) fn expect(client: &mut Client, offsets: Range<i32>) {
    for offset in offsets {
        let response = ProduceResponse::decode(&mut client.receive().unwrap().slice(5..), 9).unwrap();
        let result = &response.responses[0].partition_responses[0];
        assert_eq!((result.error_code, result.base_offset), (0, offset.into()));
    }
}

/// Fetches with a version that only leaders normally serve.
pub(crate) fn fetch(client: &mut Client, offset: i64) -> PartitionData {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(8 << 20);
    let topic = FetchTopic::default().with_topic(name("orders")).with_partitions(vec![partition]);
    client.ask(10, &FetchRequest::default().with_topics(vec![topic])).responses.remove(0).partitions.remove(0)
}

/// Returns the leader and the leader epoch that Metadata reports.
pub(crate) fn leader(mut client: Client, topic: &str) -> (i32, i32) {
    let topics = client.ask(12, &MetadataRequest::default().with_topics(None)).topics;
    let partition = &topics.iter().find(|one| one.name == Some(name(topic))).unwrap().partitions[0];
    (partition.leader_id.0, partition.leader_epoch)
}
