//! Groups with both classic and consumer-protocol members: admission, migration and responses.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use milena_coordinators::groups::{
    Config, Error, Migration, Response,
    classic::{
        HeartbeatRequest, JoinRequest, JoinResponse, LeavingMember, Protocol, SyncRequest, SyncResponse,
    },
    consumer,
    consumer::{Heartbeat, JOINING, Refusal},
    log::Partitions,
};
use uuid::Uuid;

use crate::support::{
    TopicList, World,
    classic_consumer::{assignment, subscription},
    eager,
};

/// A group, and a topic of four partitions.
struct Group(World<()>);

impl Group {
    fn new(config: Config) -> Self {
        let mut world = World::new(Config { initial_rebalance_delay_ms: 0, ..config });
        let topics = TopicList([("a".to_owned(), 4)].into());
        world.coordinator.update_topics(1, || Arc::new(topics));
        Self(world)
    }

    /// Completes the coordinator's pending log writes and background work, and returns its response, if any.
    fn settle(&mut self) -> Option<Response> {
        self.0.settle();
        while !self.0.work.is_empty() {
            self.0.work_done();
            self.0.settle();
        }
        self.0.replies.pop().map(|(_, response)| response)
    }

    fn join(&mut self, member_id: &str, assignor: &str) -> JoinResponse {
        let metadata = subscription(&["a".to_owned()].into());
        let request = JoinRequest {
            group_id: "g".to_owned(),
            member_id: member_id.to_owned(),
            group_instance_id: None,
            client_id: "c".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![Protocol { name: assignor.to_owned(), metadata }],
            requires_known_member_id: false,
            supports_skip_assignment: true,
            member_id_suffix: Uuid::new_v4(),
        };
        self.0.act(|coordinator, now_ms, effects| coordinator.join(request, (), now_ms, effects));
        match self.settle() {
            Some(Response::Join(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    fn sync(&mut self, joined: &JoinResponse, assignments: Vec<(String, Bytes)>) -> SyncResponse {
        let request = SyncRequest {
            group_id: "g".to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            group_instance_id: None,
            protocol_type: None,
            protocol_name: None,
            assignments,
        };
        self.0.act(|coordinator, now_ms, effects| coordinator.sync(request, (), now_ms, effects));
        match self.settle() {
            Some(Response::Sync(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a classic member's heartbeat.
    fn beat(&mut self, joined: &JoinResponse) -> Result<(), Error> {
        let (generation_id, member_id) = (joined.generation_id, joined.member_id.clone());
        let request =
            HeartbeatRequest { group_id: "g".to_owned(), generation_id, member_id, group_instance_id: None };
        self.0.act(|coordinator, now_ms, _| coordinator.heartbeat(&request, now_ms))
    }

    /// Joins a consumer-protocol member.
    fn join_consumer(&mut self, member_id: &str) -> Result<Heartbeat, Refusal> {
        let request = consumer::HeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: member_id.to_owned(),
            new_member_id: Uuid::nil(),
            requires_member_id: true,
            member_epoch: JOINING,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: Some(60_000),
            topics: Some(["a".to_owned()].into()),
            regex: None,
            viewer: None,
            assignor: None,
            owned: Some(Partitions::new()),
            client_id: "c".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
        };
        self.0
            .act(|coordinator, now_ms, effects| coordinator.consumer_heartbeat(request, (), now_ms, effects));
        match self.settle() {
            Some(Response::ConsumerHeartbeat(response)) => response,
            other => panic!("{other:?}"),
        }
    }
}

/// Returns an assignment of all partitions that also has user data.
fn with_user_data() -> Bytes {
    let all = assignment(Some(&BTreeMap::from([("a", vec![0, 1, 2, 3])])));
    let plain = &all[..all.len() - 4];
    [plain, &[0, 0, 0, 2, 7, 7]].concat().into()
}

#[test]
fn consumer_cannot_upgrade_streams_application_group() {
    let mut group = Group::new(eager());
    let joined = group.join("", "stream");
    let refused = group.join_consumer("k").unwrap_err();
    assert_eq!(refused.error, Error::GroupIdNotFound, "before its first assignment");
    assert!(refused.message.contains("Kafka Streams"), "{}", refused.message);
    let synced = group.sync(&joined, vec![(joined.member_id.clone(), with_user_data())]);
    assert_eq!((synced.error, synced.assignment), (None, with_user_data()));
    assert_eq!(group.join_consumer("k").unwrap_err().error, Error::GroupIdNotFound);
    assert_eq!(group.beat(&joined), Ok(()));
    let found = group.0.coordinator.describe("g").unwrap();
    assert_eq!((found.state, found.members.len()), ("Stable", 1));
}

#[test]
fn streams_application_cannot_join_consumer_group() {
    let mut group = Group::new(eager());
    group.join_consumer("k").unwrap();
    assert_eq!(group.join("", "stream").error, Some(Error::InconsistentGroupProtocol));
    assert_eq!(group.join("", "range").error, None);
}

#[test]
fn group_upgrades_unless_assignor_needs_user_data() {
    for (assignor, goes_over) in
        [("range", false), ("of-our-own", false), ("cooperative-sticky", true), ("sticky", true)]
    {
        let mut group = Group::new(eager());
        let joined = group.join("", assignor);
        group.sync(&joined, vec![(joined.member_id.clone(), with_user_data())]);
        let response = group.join_consumer("k").map_err(|refusal| refusal.error);
        assert_eq!(response.is_ok(), goes_over, "{assignor}: {response:?}");
        assert_eq!(group.0.coordinator.describe_consumer("g").is_some(), goes_over);
    }
}

#[test]
fn disabled_migration_policy_rejects_mixed_groups() {
    let config = || Config { consumer_migration: Migration::by_name("DISABLED").unwrap(), ..eager() };
    let mut group = Group::new(config());
    group.join_consumer("k").unwrap();
    assert_eq!(group.join("", "range").error, Some(Error::InconsistentGroupProtocol));
    let mut group = Group::new(config());
    assert_eq!(group.join("", "range").error, None);
    assert_eq!(group.join_consumer("k").unwrap_err().error, Error::GroupIdNotFound);
}

#[test]
fn classic_member_does_not_rejoin_during_assignment_interval() {
    let mut group = Group::new(Config::default());
    group.0.advance_to(1);
    assert_eq!(group.join_consumer("k").unwrap().assignment.unwrap().len(), 1);
    let joined = group.join("", "range");
    let synced = group.sync(&joined, Vec::new());
    assert_eq!((synced.error, synced.assignment), (None, assignment(None)), "nothing for now");
    assert_eq!(group.beat(&joined), Ok(()));
    group.0.advance_to(1_001);
    assert_eq!(group.settle(), None);
    assert_eq!(group.beat(&joined), Err(Error::RebalanceInProgress), "a new assignment is ready");
    let joined = group.join(&joined.member_id, "range");
    assert_eq!(group.sync(&joined, Vec::new()).error, None);
}

#[test]
fn an_administrator_removes_members_of_both_protocols() {
    let mut group = Group::new(eager());
    group.join_consumer("k").unwrap();
    group.join_consumer("l").unwrap();
    let leaving = |id: &str| LeavingMember { member_id: id.to_owned(), group_instance_id: None };
    let members = vec![leaving("k"), leaving("x")];
    let left = group.0.act(|coordinator, now_ms, effects| coordinator.leave("g", members, now_ms, effects));
    let errors: Vec<_> = left.unwrap().into_iter().map(|left| left.error).collect();
    assert_eq!(errors, [None, Some(Error::UnknownMemberId)]);
    let members = group.0.coordinator.describe_consumer("g").unwrap().members;
    assert_eq!(members.iter().map(|member| &*member.member_id).collect::<Vec<_>>(), ["l"]);
}
