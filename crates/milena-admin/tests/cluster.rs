//! Tests the client against real brokers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

use std::{io, sync::Arc};

use futures::future::{self, BoxFuture};
use milena_admin::{
    Cluster, Config, Dial, Endpoint, NewRecord, NewTopic, Options, Query, Reader, Record, Start, Stream, Tcp,
    Writer,
};
use milena_test_support::standalone::Broker;

async fn connect(broker: &Broker) -> Cluster {
    Cluster::connect(Config::new(&broker.address())).await.unwrap()
}

async fn create(cluster: &Cluster, name: &str, partitions: i32) {
    let topic = NewTopic { name: name.to_owned(), partitions: Some(partitions), ..NewTopic::default() };
    for (_, outcome) in cluster.create_topics(&[topic], false).await.unwrap() {
        outcome.unwrap();
    }
}

fn record(key: &str, value: &str, time: i64) -> NewRecord {
    let bytes = |text: &str| Some(text.to_owned().into_bytes().into());
    NewRecord { key: bytes(key), value: bytes(value), timestamp: Some(time), ..NewRecord::default() }
}

fn values(records: &[Record]) -> Vec<&str> {
    records.iter().map(|record| str::from_utf8(record.value.as_ref().unwrap()).unwrap()).collect()
}

#[tokio::test]
async fn records_are_written_and_read_from_every_start_position() {
    let broker = Broker::start(3, &[]);
    let cluster = connect(&broker).await;
    assert_eq!(cluster.brokers().await.unwrap().len(), 3);
    create(&cluster, "sample", 3).await;
    let topics = cluster.topics().await.unwrap();
    assert_eq!((topics[0].name.as_str(), topics[0].partitions.len()), ("sample", 3));
    assert!(cluster.topic("other").await.unwrap_err().to_string().contains("no topic other"));

    let mut writer = Writer::new(&cluster, "sample", Options::default()).await.unwrap();
    for number in 0..100 {
        writer.add(&record(&format!("key-{number}"), &number.to_string(), number * 1_000)).await.unwrap();
    }
    let written: i32 = writer.flush().await.unwrap().iter().map(|written| written.records).sum();
    assert_eq!(written, 100);

    let read = async |start, limit| cluster.read(&Query::new("sample", start, limit)).await.unwrap();
    let all = read(Start::Earliest, 1_000).await;
    assert_eq!(values(&all), (0..100).map(|number| number.to_string()).collect::<Vec<_>>());
    assert_eq!(values(&read(Start::Time(97_500), 10).await), ["98", "99"]);
    assert_eq!(values(&cluster.read(&Query::newest("sample", 3)).await.unwrap()), ["97", "98", "99"]);
    let before = Query { before: Some(2_000), ..Query::new("sample", Start::Earliest, 10) };
    assert_eq!(values(&cluster.read(&before).await.unwrap()), ["0", "1"]);
    let of_one = Query { partitions: vec![1], ..Query::new("sample", Start::Offset(2), 1_000) };
    let of_one = cluster.read(&of_one).await.unwrap();
    assert!(of_one.iter().all(|record| record.partition == 1 && record.offset >= 2), "{of_one:?}");

    // A partition keeps its offset order, even if its timestamps go backward.
    create(&cluster, "late", 1).await;
    let mut late = Writer::new(&cluster, "late", Options::default()).await.unwrap();
    for (value, time) in [("a", 5_000), ("b", 9_000), ("c", 1_000)] {
        late.add(&record("key", value, time)).await.unwrap();
    }
    late.flush().await.unwrap();
    assert_eq!(values(&cluster.read(&Query::newest("late", 2)).await.unwrap()), ["b", "c"]);
    for (_, outcome) in cluster.delete_topics(&["late".to_owned()]).await.unwrap() {
        outcome.unwrap();
    }

    // A reader with `follow` set receives records that are produced after it starts.
    let follow = Query { follow: true, ..Query::new("sample", Start::Latest, 0) };
    let mut reader = Reader::new(&cluster, follow).await.unwrap();
    writer.add(&record("new", "new", 1)).await.unwrap();
    writer.flush().await.unwrap();
    assert_eq!(values(&reader.next().await.unwrap().unwrap()), ["new"]);

    assert!(cluster.groups().await.unwrap().is_empty());
    for (_, outcome) in cluster.delete_topics(&["sample".to_owned()]).await.unwrap() {
        outcome.unwrap();
    }
    assert!(cluster.topics().await.unwrap().is_empty());
}

/// Connects the bootstrap address to a broker, and resolves no other name.
struct WithoutDns(Endpoint);

impl Dial for WithoutDns {
    fn dial<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        match endpoint.broker {
            None => Tcp.dial(&self.0),
            Some(_) => Box::pin(future::err(io::ErrorKind::NotFound.into())),
        }
    }
}

#[tokio::test]
async fn diagnosis_reports_that_only_the_bootstrap_address_responds() {
    let broker = Broker::start(1, &[]);
    create(&connect(&broker).await, "orders", 1).await;
    let dial = Arc::new(WithoutDns(Config::new(&broker.address()).bootstrap.remove(0)));
    let cluster = Cluster::connect(Config { dial, ..Config::new("bootstrap.invalid:9092") }).await.unwrap();
    assert_eq!(
        cluster.diagnose().await.unwrap().headlines(),
        ["only the bootstrap address responds (check DNS)"]
    );
}
