//! Responses that administration tools depend on. The expected errors are those of Apache Kafka 4.4.

use std::net::Ipv4Addr;

use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    ResponseError,
    messages::{add_raft_voter_request::Listener, update_features_request::FeatureUpdateKey, *},
    protocol::{Decodable, Encodable, Request, StrBytes},
};
use milena_test_support::wire::{
    Client, Process, free_ports,
    three::{self, Three, Writer},
    wait_for,
};

use crate::alter_configs::{DELETE, SET, describe, done};

const BROKER_RESOURCE: i8 = 4;

/// Returns the error codes of the four delegation token APIs, in every version.
fn delegation_token_errors(client: &mut Client) -> Vec<i16> {
    let mut codes = Vec::new();
    for version in 1..=3 {
        codes.push(client.ask(version, &CreateDelegationTokenRequest::default()).error_code);
        codes.push(client.ask(version, &DescribeDelegationTokenRequest::default()).error_code);
    }
    for version in 1..=2 {
        codes.push(client.ask(version, &RenewDelegationTokenRequest::default()).error_code);
        codes.push(client.ask(version, &ExpireDelegationTokenRequest::default()).error_code);
    }
    codes
}

/// franz-go infers the Kafka version from the list of APIs.
#[test]
fn token_and_quorum_apis_are_advertised_and_fail() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let apis = client.ask(0, &ApiVersionsRequest::default()).api_keys;
    for expected in [(38, 3), (39, 2), (40, 2), (41, 3), (64, 0), (80, 1), (81, 0)] {
        assert!(apis.iter().any(|api| (api.api_key, api.max_version) == expected), "{expected:?}");
    }
    assert_eq!(
        delegation_token_errors(&mut client),
        [ResponseError::DelegationTokenRequestNotAllowed.code(); 10]
    );

    for (id, error) in [(77, ResponseError::BrokerIdNotRegistered), (0, ResponseError::InvalidRequest)] {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        assert_eq!(client.ask(0, &request).error_code, error.code(), "broker {id}");
    }

    let unsupported = ResponseError::UnsupportedVersion.code();
    assert_eq!(client.ask(0, &RemoveRaftVoterRequest::default()).error_code, unsupported);
    let add = AddRaftVoterRequest::default().with_listeners(vec![Listener::default()]);
    assert_eq!(client.ask(0, &add).error_code, unsupported);
    // AddRaftVoter v1 is v0 plus a boolean before the final count of tagged fields.
    let mut body = BytesMut::new();
    add.encode(&mut body, 0).unwrap();
    body.extend_from_slice(&[0]);
    let mut response = client.exchange(AddRaftVoterRequest::KEY, 1, &body).unwrap();
    assert_eq!(AddRaftVoterResponse::decode(&mut response, 0).unwrap().error_code, unsupported);
}

#[test]
fn authenticated_clients_are_told_that_delegation_tokens_are_disabled() {
    let port = free_ports(2) + 1;
    let listeners = format!("listeners=SASL_PLAINTEXT://127.0.0.1:{port}");
    let args =
        ["--config", &listeners, "--config", "sasl.enabled.mechanisms=PLAIN", "--user", "alice=secret"];
    let broker = Process::start_at(Ipv4Addr::LOCALHOST, port, &args, &[]);
    let mut client = broker.connect();
    let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
    assert_eq!(client.ask(1, &handshake).error_code, 0);
    let credentials =
        SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(b"\0alice\0secret"));
    assert_eq!(client.ask(1, &credentials).error_code, 0);
    assert_eq!(delegation_token_errors(&mut client), [ResponseError::DelegationTokenAuthDisabled.code(); 10]);
}

#[test]
fn metadata_version_is_reported_and_cannot_be_changed() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let name = StrBytes::from_static_str("metadata.version");
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("test"))
        .with_client_software_version(StrBytes::from_static_str("1"));
    for version in [3, 4] {
        let features = client.ask(version, &request).finalized_features;
        let level =
            features.iter().find(|feature| feature.name == name).map(|feature| feature.max_version_level);
        assert_eq!(level, Some(30), "version {version}");
    }
    let invalid = ResponseError::InvalidUpdateVersion.code();
    for (level, code) in [(29, invalid), (30, 0), (31, invalid)] {
        let update = FeatureUpdateKey::default().with_feature(name.clone()).with_max_version_level(level);
        let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
        assert_eq!(client.ask(2, &request).error_code, code, "level {level}");
    }
}

#[test]
fn throttle_rates_are_described_only_while_set() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    for rate in [
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ] {
        // Set the rate on broker 0, and then as the default for all brokers.
        for (resource, source) in [("0", 2), ("", 3)] {
            done(&mut client, BROKER_RESOURCE, resource, &[(rate, SET, "5")]);
            let expected = ("5".to_owned(), vec![format!("{source}:{rate}=5")]);
            assert_eq!(describe(&mut client, BROKER_RESOURCE, "0")[rate], expected);
            done(&mut client, BROKER_RESOURCE, resource, &[(rate, DELETE, "")]);
            assert_eq!(describe(&mut client, BROKER_RESOURCE, "0").get(rate), None);
        }
    }
}

/// `kafka-transactions.sh find-hanging --broker-id` asks a broker about all of its replicas.
#[test]
fn every_replica_describes_its_producers() {
    let cluster = Three::start();
    cluster.create(1);
    Writer { id: 7, partition: 0, sequence: 0 }.write(&cluster);
    let topic = describe_producers_request::TopicRequest::default()
        .with_name(three::name())
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    for broker in 0..3 {
        wait_for("the replica describes the producer", || {
            let partition =
                cluster.connect(broker).unwrap().ask(0, &request).topics.remove(0).partitions.remove(0);
            let ids: Vec<i64> =
                partition.active_producers.iter().map(|producer| producer.producer_id.0).collect();
            if ids == [7] { Ok(()) } else { Err((broker, partition.error_code, ids)) }
        });
    }
}
