//! Checks which APIs each single ACL allows, against results recorded with Apache Kafka 4.4.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

use kafka_protocol::messages::{
    DeleteAclsRequest, DeleteTopicsRequest, FindCoordinatorRequest, InitProducerIdRequest, TransactionalId,
    delete_acls_request::DeleteAclsFilter,
};
use milena_test_support::skip::skip_without_loopback_range;

use super::{
    ADMIN_HOST, Client, DESCRIBE, GROUP, Guarded, LITERAL, PREFIXED, READ, RESTRICTED_HOST, TOPIC, acl,
    commit, name, refused, text, topic, wait_for,
};

/// The expected results. Each line has the resource type and operation of one ACL, and the APIs that this ACL
/// allows. ACLs that allow creating topics come last, because the created topics would affect later lines.
const OPENS: &str = include_str!("single_acl.txt");

/// Resource types, starting at Kafka's code 2.
const KINDS: [&str; 4] = ["topic", "group", "cluster", "transactionalid"];
/// Operations, starting at Kafka's code 3.
const OPERATIONS: [&str; 13] = [
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "ClusterAction",
    "DescribeConfigs",
    "AlterConfigs",
    "IdempotentWrite",
    "CreateTokens",
    "DescribeTokens",
    "TwoPhaseCommit",
];

/// APIs that are skipped, because changing ACLs could grant every permission.
const ACL_APIS: [&str; 2] = ["CreateAcls", "DeleteAcls"];

/// The authorization error codes for topics, groups, the cluster, and transactional IDs.
const REFUSALS: [i16; 4] = [29, 30, 31, 53];

/// Returns the APIs that the ACL under test allows: the restricted client is authorized for a request that is
/// denied without that ACL.
fn opened(broker: &Guarded, topics: &refused::Topics) -> BTreeSet<String> {
    let more = |case: &&refused::Case| {
        let mut client = broker.connect(RESTRICTED_HOST);
        // The cases in `refused::CASES` panic if a response has data that an unauthorized client must not
        // see. Here such a panic means that the ACL under test allows the API.
        let Ok(response) = catch_unwind(AssertUnwindSafe(|| (case.send)(&mut client, topics))) else {
            return true;
        };
        response
            .iter()
            .zip(case.kafka)
            .any(|(code, without)| REFUSALS.contains(without) && !REFUSALS.contains(code))
    };
    let cases = refused::CASES.iter().filter(|case| !ACL_APIS.contains(&case.api));
    cases.filter(more).map(|case| case.api.to_owned()).collect()
}

/// Deletes the restricted client's ACLs.
fn revoke_acls(admin: &mut Client) {
    let from_away = DeleteAclsFilter::default()
        .with_resource_type_filter(1)
        .with_pattern_type_filter(1)
        .with_principal_filter(None)
        .with_resource_name_filter(None)
        .with_host_filter(Some(text(&RESTRICTED_HOST.to_string())))
        .with_operation(1)
        .with_permission_type(1);
    admin.ask(3, &DeleteAclsRequest::default().with_filters(vec![from_away]));
}

#[test]
fn each_acl_allows_the_same_apis_as_in_kafka() {
    if skip_without_loopback_range() {
        return;
    }
    let broker = Guarded::start();
    let host = RESTRICTED_HOST.to_string();
    let mut wrong = Vec::new();
    let number = |names: &[&str], first: i8, name: &str| {
        let place = names.iter().position(|known| *known == name).unwrap();
        first + i8::try_from(place).unwrap()
    };
    let producer = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text("hidden"))))
        .with_transaction_timeout_ms(10_000);
    let mut admin = broker.connect(ADMIN_HOST);
    let find = FindCoordinatorRequest::default().with_key_type(1).with_coordinator_keys(vec![text("hidden")]);
    wait_for("there is a transaction", || {
        admin.ask(4, &find);
        match admin.ask(1, &producer).error_code {
            0 => Ok(()),
            other => Err(other),
        }
    });
    for line in OPENS.lines() {
        let (right, expected) = line.split_once(':').unwrap();
        let (kind, operation) = right.split_once(' ').unwrap();
        let resource = if kind == "cluster" { "kafka-cluster" } else { "*" };
        let (kind, operation) = (number(&KINDS, 2, kind), number(&OPERATIONS, 3, operation));
        revoke_acls(&mut admin);
        let ((secret, secret_id), (seen, seen_id)) = (topic(&mut admin, "secret"), topic(&mut admin, "seen"));
        assert_eq!(commit(&mut admin, "hidden", &secret), 0);
        // Kafka applies the ACLs of a CreateAcls request together, but some time after it has responded. To
        // detect that moment, add an ACL for a group with a unique name to the request, and wait until that
        // ACL works.
        let mark = format!("mark for {right}");
        broker.allow(&[
            acl(kind, resource, LITERAL, operation, &host),
            acl(TOPIC, "seen", PREFIXED, DESCRIBE, &host),
            acl(GROUP, "readers", LITERAL, READ, &host),
            acl(GROUP, &mark, LITERAL, DESCRIBE, &host),
        ]);
        let mut client = broker.connect(RESTRICTED_HOST);
        let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(&mark)]);
        wait_for("the ACLs take effect", || match client.ask(4, &find).coordinators[0].error_code {
            0 => Ok(()),
            other => Err(other),
        });
        let found = opened(&broker, &refused::Topics { secret, secret_id, seen, seen_id });
        if found != expected.split_whitespace().map(str::to_owned).collect() {
            let found: Vec<String> = found.into_iter().collect();
            wrong.push(format!("{right}: {}", found.join(" ")));
        }
    }
    // Clean up, because other tests may share an external broker.
    revoke_acls(&mut admin);
    let made = ["mine", "seen-absent"].map(name).to_vec();
    admin.ask(1, &DeleteTopicsRequest::default().with_timeout_ms(10_000).with_topic_names(made));
    assert!(wrong.is_empty(), "opened here:\n{}", wrong.join("\n"));
}
