//! ACL authorization. Two clients with the same principal connect from different addresses, one of which is
//! allowed everything, so the tests need no authentication.
//!
//! The tests also pass against Apache Kafka. Point `MILENA_TEST_BOOTSTRAP` at an empty cluster with
//! `authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer` and
//! `allow.everyone.if.no.acl.found=true`.

mod refused;
mod side_effects;
mod single_acl;

use std::net::{Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs as _};

use crate::consumer_groups::{beat, joining};
use kafka_protocol::{
    ResponseError,
    messages::{
        create_acls_request::AclCreation, delete_acls_request::DeleteAclsFilter, fetch_request::*,
        offset_commit_request::*, *,
    },
    protocol::StrBytes,
};
use milena_test_support::{
    skip::skip_without_loopback_range,
    wire::{Client, Process, TEST_TIMEOUT, batch, create, name, produce, wait_for},
};
use socket2::{Domain, Socket, Type};
use uuid::Uuid;

/// The client address that is allowed everything.
const ADMIN_HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// The client address that has only the ACLs that a test grants.
const RESTRICTED_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

const ALL: i8 = 2;
const READ: i8 = 3;
const DESCRIBE: i8 = 8;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALLOW: i8 = 3;

const CLUSTER: &str = "
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: demo}
spec:
  storage: {size: 1Gi}
  authorization: {}
  config: {allow.everyone.if.no.acl.found: true, auto.create.topics.enable: true}
";

/// A broker that denies everything except to the admin address.
struct Guarded {
    address: SocketAddr,
    // Stops the broker when the test ends.
    _process: Option<Process>,
}

impl Guarded {
    fn start() -> Guarded {
        let given = std::env::var("MILENA_TEST_BOOTSTRAP").ok();
        let guarded = match given {
            Some(address) => {
                Guarded { address: address.to_socket_addrs().unwrap().next().unwrap(), _process: None }
            }
            None => {
                let folder = tempfile::tempdir().unwrap();
                let file = folder.path().join("cluster.yaml");
                std::fs::write(&file, CLUSTER).unwrap();
                let process = Process::start(&["--apply", file.to_str().unwrap()]);
                Guarded { address: ([127, 0, 0, 1], process.port).into(), _process: Some(process) }
            }
        };
        let everything = [(TOPIC, "*"), (GROUP, "*"), (4, "kafka-cluster"), (5, "*")];
        let home = ADMIN_HOST.to_string();
        guarded.allow(&everything.map(|(kind, name)| acl(kind, name, LITERAL, ALL, &home)));
        guarded
    }

    fn connect(&self, from: Ipv4Addr) -> Client {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((from, 0)).into()).unwrap();
        socket.connect(&self.address.into()).unwrap();
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Client::over(stream)
    }

    fn allow(&self, acls: &[AclCreation]) {
        let request = CreateAclsRequest::default().with_creations(acls.to_vec());
        let response = self.connect(ADMIN_HOST).ask(3, &request);
        assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn acl(kind: i8, name: &str, pattern: i8, operation: i8, host: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_resource_pattern_type(pattern)
        .with_principal(text("User:ANONYMOUS"))
        .with_host(text(host))
        .with_operation(operation)
        .with_permission_type(ALLOW)
}

/// Creates a topic. The name is unique per run, because an external broker may be reused.
fn topic(client: &mut Client, name: &str) -> (String, Uuid) {
    let name = format!("{name}-{}", Uuid::new_v4().simple());
    let id = create(client, &name, 1);
    (name, id)
}

/// Commits an offset for a group, waiting for its coordinator.
fn commit(client: &mut Client, group: &str, topic: &str) -> i16 {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(5);
    let topic = OffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
    wait_for("the group has a coordinator", || {
        client.ask(4, &find);
        let code = client.ask(8, &request).topics[0].partitions[0].error_code;
        match ResponseError::try_from_code(code) {
            Some(
                ResponseError::NotCoordinator
                | ResponseError::CoordinatorNotAvailable
                | ResponseError::CoordinatorLoadInProgress,
            ) => Err(code),
            _ => Ok(code),
        }
    })
}

/// Returns a topic's error code and partition count.
fn metadata(client: &mut Client, topic: &str) -> (i16, usize) {
    let requested = metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
    let response = client.ask(12, &MetadataRequest::default().with_topics(Some(vec![requested])));
    (response.topics[0].error_code, response.topics[0].partitions.len())
}

#[test]
fn unauthorized_requests_get_the_same_errors_as_in_kafka() {
    if skip_without_loopback_range() {
        return;
    }
    let broker = Guarded::start();
    let mut admin = broker.connect(ADMIN_HOST);
    let (secret, secret_id) = topic(&mut admin, "secret");
    let (seen, seen_id) = topic(&mut admin, "seen");
    assert_eq!(commit(&mut admin, "hidden", &secret), 0);
    let host = RESTRICTED_HOST.to_string();
    broker
        .allow(&[acl(TOPIC, "seen", PREFIXED, DESCRIBE, &host), acl(GROUP, "readers", LITERAL, READ, &host)]);
    let topics = refused::Topics { secret, secret_id, seen, seen_id };
    let mut client = broker.connect(RESTRICTED_HOST);
    wait_for("the ACLs take effect", || match metadata(&mut client, &topics.seen) {
        (0, _) => Ok(()),
        other => Err(other),
    });
    let mut wrong = Vec::new();
    for case in refused::CASES {
        let response = (case.send)(&mut client, &topics);
        if response != case.kafka {
            wrong.push(format!("{}: {response:?}, and Kafka says {:?}", case.requires, case.kafka));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    // Denied requests have no effect.
    assert_eq!([&topics.secret, &topics.seen].map(|topic| metadata(&mut admin, topic)), [(0, 1); 2]);
}

#[test]
fn every_authorized_api_has_a_test_case() {
    let tried: std::collections::BTreeSet<&str> = refused::CASES.iter().map(|case| case.api).collect();
    let needing = milena_broker::api::TABLE.iter().filter(|row| !row.needs.is_empty());
    let left_out: Vec<&str> = needing.filter(|row| !tried.contains(row.name)).map(|row| row.name).collect();
    assert_eq!(left_out, [""; 0]);
}

#[test]
fn streams_internal_topics_are_created_with_the_members_acls() {
    if skip_without_loopback_range() {
        return;
    }
    const CREATE: i8 = 5;
    let broker = Guarded::start();
    let mut admin = broker.connect(ADMIN_HOST);
    let ((seen, _), host) = (topic(&mut admin, "seen"), RESTRICTED_HOST.to_string());
    // The Streams group has the same name as the topic (`seen`), and its changelog topic starts with that
    // name.
    let changelog = format!("{seen}-changelog");
    assert_eq!(commit(&mut admin, &seen, &seen), 0);
    broker.allow(&[acl(TOPIC, &seen, PREFIXED, DESCRIBE, &host), acl(GROUP, &seen, LITERAL, READ, &host)]);
    let mut joining = refused::streams_member(&seen, &seen, &[&changelog]);
    for tasks in [&mut joining.active_tasks, &mut joining.standby_tasks, &mut joining.warmup_tasks] {
        *tasks = Some(Vec::new());
    }
    let mut client = broker.connect(RESTRICTED_HOST);
    let mut missing = || {
        let response = client.ask(1, &joining);
        let status = response.status.iter().flatten().find(|status| status.status_code == 3);
        let detail = status.map(|status| status.status_detail.to_string());
        if response.error_code == 0 { Ok(detail) } else { Err(response.error_code) }
    };
    let refusal =
        format!("Internal topics are missing: {changelog}; Unauthorized to CREATE on topics {changelog}.");
    assert_eq!(wait_for("the ACLs take effect", &mut missing), Some(refusal));
    broker.allow(&[acl(TOPIC, &changelog, LITERAL, CREATE, &host)]);
    wait_for("the changelog is made", || match missing() {
        Ok(None) => Ok(()),
        other => Err(other),
    });
    assert_eq!(metadata(&mut admin, &changelog), (0, 1));
}

#[test]
fn regex_subscription_matches_only_authorized_topics() {
    if skip_without_loopback_range() {
        return;
    }
    let broker = Guarded::start();
    let mut admin = broker.connect(ADMIN_HOST);
    let ((_, secret), (seen_name, seen)) = (topic(&mut admin, "secret"), topic(&mut admin, "seen"));
    let host = RESTRICTED_HOST.to_string();
    broker.allow(&[
        acl(TOPIC, &seen_name, LITERAL, DESCRIBE, &host),
        acl(GROUP, "group", LITERAL, READ, &host),
    ]);
    let joining = |member| {
        joining(member).with_subscribed_topic_names(None).with_subscribed_topic_regex(Some(text("se.*")))
    };
    let found = |client: &mut Client, request: &ConsumerGroupHeartbeatRequest| {
        wait_for("there are topics", || {
            let response = beat(client, request);
            let topics = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
            let topics: Vec<Uuid> = topics.map(|topic| topic.topic_id).collect();
            if topics.is_empty() { Err((response.error_code, response.error_message)) } else { Ok(topics) }
        })
    };
    assert_eq!(found(&mut broker.connect(RESTRICTED_HOST), &joining("a")), [seen]);
    let all = found(&mut admin, &joining("b").with_group_id(GroupId(text("other"))));
    assert!(all.contains(&secret) && all.contains(&seen), "an authorized member matches all topics");
}

/// Fetches in a session, as real consumers do.
fn fetch(client: &mut Client, topic: Uuid, session: &mut (i32, i32), offset: i64) -> (i16, usize) {
    let (id, epoch) = *session;
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic_id(topic).with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_wait_ms(100)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_session_id(id)
        .with_session_epoch(epoch)
        .with_topics(if epoch == 0 || offset > 0 { vec![topic] } else { Vec::new() });
    let response = client.ask(13, &request);
    assert_eq!(response.error_code, 0);
    *session = (response.session_id, epoch + 1);
    let partition = response.responses.first().and_then(|topic| topic.partitions.first());
    partition
        .map_or((0, 0), |found| (found.error_code, found.records.as_ref().map_or(0, |bytes| bytes.len())))
}

#[test]
fn revoked_acl_applies_to_an_open_session() {
    if skip_without_loopback_range() {
        return;
    }
    let broker = Guarded::start();
    let mut admin = broker.connect(ADMIN_HOST);
    let (shared, id) = topic(&mut admin, "shared");
    let host = RESTRICTED_HOST.to_string();
    broker.allow(&[acl(TOPIC, &shared, LITERAL, READ, &host)]);
    produce(&mut admin, id, 0, batch(10));
    let (mut consumer, mut session) = (broker.connect(RESTRICTED_HOST), (0, 0));
    let read = wait_for("the ACL takes effect", || match fetch(&mut consumer, id, &mut session, 0) {
        (0, bytes) if bytes > 0 => Ok(bytes),
        other => Err(other),
    });
    assert!(read > 0);
    // The consumer is at the log end, and no new records arrive.
    assert_eq!(fetch(&mut consumer, id, &mut session, 1), (0, 0));
    let mut sessionless = broker.connect(RESTRICTED_HOST);
    assert_eq!(fetch(&mut sessionless, id, &mut (0, -1), 1), (0, 0));
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(TOPIC)
        .with_resource_name_filter(Some(text(&shared)))
        .with_pattern_type_filter(LITERAL)
        .with_principal_filter(None)
        .with_host_filter(Some(text(&host)))
        .with_operation(1)
        .with_permission_type(1);
    let response = admin.ask(3, &DeleteAclsRequest::default().with_filters(vec![filter]));
    assert_eq!(response.filter_results[0].matching_acls.len(), 1, "{response:?}");
    wait_for("the consumer is refused", || match fetch(&mut consumer, id, &mut session, 0) {
        (code, 0) if code == ResponseError::TopicAuthorizationFailed.code() => Ok(()),
        other => Err(other),
    });
    assert_eq!(
        fetch(&mut sessionless, id, &mut (0, -1), 1).0,
        ResponseError::TopicAuthorizationFailed.code()
    );
}
