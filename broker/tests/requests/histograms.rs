//! The request latency histograms at `/metrics`.

use milena_test_support::wire::{Process, batch, create, produce, until};

#[test]
fn each_request_is_counted_once_in_each_of_its_stages() {
    let broker = Process::start(&["--config", "log.flush.interval.messages=1"]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    (0..3).for_each(|_| produce(&mut client, topic, 0, batch(100)));
    // Send one more request. Its response proves that the metrics of the connection's earlier requests are
    // recorded.
    create(&mut client, "u", 1);
    assert_eq!(broker.metric(r#"milena_request_duration_seconds_count{api="Produce"}"#), 3);
    let count = |api: &str, stage: &str| {
        broker
            .metric(&format!(r#"milena_request_stage_duration_seconds_count{{api="{api}",stage="{stage}"}}"#))
    };
    assert_eq!(["queue", "log", "replication", "answer"].map(|stage| count("Produce", stage)), [3; 4]);
    assert_eq!(["queue", "log", "wait"].map(|stage| count("CreateTopics", stage)), [2; 3]);
    until("each append was flushed", || broker.metric("milena_flush_duration_seconds_count") >= 3);
}
