//! Per-group configs.

use kafka_protocol::{
    ResponseError,
    messages::{ConsumerGroupHeartbeatRequest, ListConfigResourcesRequest},
};
use milena_test_support::wire::{Client, Process, create, until};

use crate::{
    alter_configs::{DELETE, SET, alter, describe, done, replace},
    consumer_groups::{beat, joining},
};

const GROUP: i8 = 32;
const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";

/// Returns the IDs of the groups that have configs.
fn listed(client: &mut Client) -> Vec<String> {
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![GROUP]);
    let found = client.ask(1, &request).config_resources;
    found.into_iter().map(|resource| resource.resource_name.to_string()).collect()
}

#[test]
fn group_config_applies_immediately() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create(&mut client, "sample", 1);
    let joined = beat(&mut client, &joining("a"));
    assert_eq!((joined.error_code, joined.heartbeat_interval_ms), (0, 5_000));
    let next = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(joining("a").group_id)
        .with_member_id(joining("a").member_id)
        .with_member_epoch(joined.member_epoch);

    done(&mut client, GROUP, "group", &[(HEARTBEAT, SET, "6000")]);
    until("the member gets the new interval", || beat(&mut client, &next).heartbeat_interval_ms == 6_000);
    done(&mut client, GROUP, "group", &[(HEARTBEAT, DELETE, "")]);
    until("the member gets the default interval", || beat(&mut client, &next).heartbeat_interval_ms == 5_000);
}

#[test]
fn group_config_overrides_broker_config_and_persists() {
    // A group can have configs without existing, and its ID can contain any character.
    const ID: &str = "Größe: a/b\n{c}";
    let mut broker = Process::start(&["--config", "group.consumer.session.timeout.ms=46000"]);
    let mut client = broker.connect();
    let brokers = ["4:group.consumer.session.timeout.ms=46000", "5:group.consumer.session.timeout.ms=45000"];
    let described = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>();
    assert_eq!(describe(&mut client, GROUP, ID)[SESSION], ("46000".to_owned(), described(&brokers)));
    done(&mut client, GROUP, ID, &[(SESSION, SET, " 50000"), (HEARTBEAT, SET, "6000")]);
    done(&mut client, GROUP, "other", &[(SESSION, SET, "51000")]);

    broker.kill_and_restart();
    client = broker.connect();
    let own = ["8:consumer.session.timeout.ms=50000", brokers[0], brokers[1]];
    assert_eq!(describe(&mut client, GROUP, ID)[SESSION], ("50000".to_owned(), described(&own)));
    assert_eq!(describe(&mut client, GROUP, "other")[SESSION].0, "51000");
    assert_eq!(listed(&mut client), [ID, "other"]);

    replace(&mut client, GROUP, ID, &[(HEARTBEAT, "7000")]);
    let found = describe(&mut client, GROUP, ID);
    assert_eq!((&*found[SESSION].0, &*found[HEARTBEAT].0), ("46000", "7000"));
    replace(&mut client, GROUP, ID, &[]);
    assert_eq!(listed(&mut client), ["other"]);
}

#[test]
fn invalid_group_config_is_rejected_as_in_kafka() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let (config, request) = (ResponseError::InvalidConfig.code(), ResponseError::InvalidRequest.code());
    for (group, setting, value, code, says) in [
        ("g", HEARTBEAT, "4000", config, "must be in the range 5000 to 15000 inclusive."),
        ("g", SESSION, "60001", config, "must be in the range 45000 to 60000 inclusive."),
        ("g", SESSION, "soon", config, "Not a number of type INT"),
        ("g", "retention.ms", "1", config, "Unknown group config name: retention.ms"),
        ("g", "share.auto.offset.reset", "none", config, "earliest, latest or by_duration"),
        ("", SESSION, "50000", request, "Default group resources are not allowed."),
    ] {
        let (found, message) = alter(&mut client, GROUP, group, &[(setting, SET, value)]);
        assert_eq!((found, message.contains(says)), (code, true), "{setting}={value}: {message}");
    }
    assert!(listed(&mut client).is_empty());
}
