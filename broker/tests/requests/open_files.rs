//! A process serves more replicas than it may have open files.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{create_topics_request::CreatableTopic, fetch_request::*, produce_request::*, *},
};
use milena_records::Batch;
use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT_MS, batch, name, three::PATIENT, until, wait_for,
};

const FILE_LIMIT: usize = 256;

/// One topic with a replica of each partition on each broker.
struct Cluster {
    process: Process,
    brokers: u16,
    partitions: i32,
}

/// Returns a batch whose size identifies the partition. It is large enough to be sent from its file.
fn batch_of(partition: i32) -> Bytes {
    batch(5_000 + usize::try_from(partition).unwrap())
}

/// Returns whether a partition's response is a success. The only error allowed is a leader elsewhere.
fn is_served(error_code: i16) -> bool {
    let elsewhere = [ResponseError::NotLeaderOrFollower, ResponseError::UnknownTopicOrPartition];
    assert!(error_code == 0 || elsewhere.map(|error| error.code()).contains(&error_code), "{error_code}");
    error_code == 0
}

impl Cluster {
    fn start(brokers: u16, partitions: i32, args: &[&str]) -> Cluster {
        let process = Process::start_with_file_limit(brokers, args, FILE_LIMIT);
        let topic = CreatableTopic::default()
            .with_name(name("t"))
            .with_num_partitions(partitions)
            .with_replication_factor(brokers.try_into().unwrap());
        let create = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TEST_TIMEOUT_MS);
        until("the topic is created", || process.connect().ask(7, &create).topics[0].error_code == 0);
        Cluster { process, brokers, partitions }
    }

    fn connect(&self, broker: u16) -> Client {
        wait_for("the broker listens", || Client::connect(self.process.port + broker))
    }

    /// Calls `serve` for each broker in turn, until it has removed all partitions from the set.
    fn serve_all(&self, what: &str, serve: impl Fn(&mut Client, &mut BTreeSet<i32>)) {
        let mut left: BTreeSet<i32> = (0..self.partitions).collect();
        until(what, || {
            (0..self.brokers).for_each(|broker| serve(&mut self.connect(broker), &mut left));
            left.is_empty()
        });
    }

    fn produce(&self) {
        self.serve_all("every partition has accepted a batch", |client, left| {
            let data = |&index| {
                PartitionProduceData::default().with_index(index).with_records(Some(batch_of(index)))
            };
            let topic = TopicProduceData::default()
                .with_name(name("t"))
                .with_partition_data(left.iter().map(data).collect());
            let request = ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(TEST_TIMEOUT_MS)
                .with_topic_data(vec![topic]);
            for topic in client.ask(9, &request).responses {
                for partition in topic.partition_responses.iter().filter(|p| is_served(p.error_code)) {
                    left.remove(&partition.index);
                }
            }
        });
    }

    fn consume(&self, offset: i64) {
        self.serve_all("every partition has returned its batch", |client, left| {
            let wanted = |&index| {
                FetchPartition::default()
                    .with_partition(index)
                    .with_fetch_offset(offset)
                    .with_partition_max_bytes(9_000)
            };
            let topic = FetchTopic::default()
                .with_topic(name("t"))
                .with_partitions(left.iter().map(wanted).collect());
            let request = FetchRequest::default()
                .with_max_bytes(i32::MAX)
                .with_session_epoch(-1)
                .with_topics(vec![topic]);
            for partition in client.ask(12, &request).responses.into_iter().flat_map(|topic| topic.partitions)
            {
                let records = partition.records.unwrap_or_default();
                if is_served(partition.error_code) && !records.is_empty() {
                    let batch = Batch::parse(&records).unwrap();
                    batch.verify_crc().unwrap();
                    assert_eq!(batch.header.base_offset, offset);
                    assert_eq!(batch.bytes.len(), batch_of(partition.partition_index).len());
                    left.remove(&partition.partition_index);
                }
            }
        });
    }

    /// Opens connections to all brokers in turn until one is rejected.
    fn use_up_connections(&self) -> Vec<Client> {
        let admit = |broker| {
            let mut client = self.connect(broker);
            client.ask_raw(0, &ApiVersionsRequest::default()).map(|_| client)
        };
        (0..self.brokers).cycle().map_while(admit).collect()
    }

    fn check(mut self) {
        self.produce();
        self.consume(0);
        self.process.kill_and_restart();
        self.consume(0);
        self.produce();
        self.consume(1);
        let connections = self.use_up_connections();
        assert!((FILE_LIMIT / 3..=FILE_LIMIT / 2).contains(&connections.len()), "{}", connections.len());
        drop(connections);
        assert!(self.process.terminate());
    }
}

#[test]
fn broker_serves_more_partitions_than_it_has_descriptors() {
    Cluster::start(1, 400, &["--config", "log.flush.interval.messages=1"]).check();
}

#[test]
fn brokers_in_one_process_share_its_descriptors() {
    Cluster::start(3, 120, &PATIENT).check();
}
