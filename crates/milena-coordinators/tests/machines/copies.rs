//! Simulates a consumer group in a mirror's source cluster and its copy in the local cluster. The cutover to
//! the local cluster can happen at any point.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use milena_coordinators::groups::{
    Config, Error, OffsetChange, Response, SourceResponse,
    classic::{self, JoinRequest, LeavingMember, Protocol, SyncRequest},
    consumer::{self, LEAVING},
    log::{OffsetValue, Partitions},
};
use proptest::{prelude::*, test_runner::RngSeed};
use uuid::Uuid;

use crate::support::{TopicList, World, eager};

const PARTITIONS: i32 = 6;
/// Number of group members that connect to the local cluster. Members with this index or a higher one connect
/// directly to the source cluster.
const CONNECTED_HERE: usize = 3;

fn world() -> World<usize> {
    World::new(Config { initial_rebalance_delay_ms: 0, ..eager() })
}

/// Completes all writes and work, and returns the responses.
fn settle(world: &mut World<usize>) -> Vec<(usize, Response)> {
    world.settle();
    while !world.work.is_empty() {
        world.work_done();
        world.settle();
    }
    std::mem::take(&mut world.replies)
}

#[derive(Clone, Debug, Default)]
struct Member {
    id: String,
    /// The member epoch or generation.
    epoch: i32,
    owned: BTreeSet<i32>,
    step: Step,
}

#[derive(Clone, Debug, Default, PartialEq)]
enum Step {
    #[default]
    Away,
    Join,
    Sync(Vec<(String, Bytes)>),
    Stable,
    /// The member has sent the request for the boxed [`Step`] and waits for the response.
    Waits(Box<Step>),
}

struct Mirrored {
    source: World<usize>,
    here: World<usize>,
    members: [Member; 4],
    is_classic: bool,
    is_cut_over: bool,
    /// Whether heartbeats omit the owned partitions.
    omits_owned_partitions: bool,
    joins: u128,
}

impl Mirrored {
    fn new(is_classic: bool) -> Self {
        Self {
            source: world(),
            here: world(),
            members: Default::default(),
            is_classic,
            is_cut_over: false,
            omits_owned_partitions: false,
            joins: 0,
        }
    }

    fn coordinator(&mut self, is_here: bool) -> &mut World<usize> {
        let world = if is_here { &mut self.here } else { &mut self.source };
        world.coordinator.update_topics(1, || Arc::new(TopicList([("a".to_owned(), PARTITIONS)].into())));
        world
    }

    fn copy(&mut self, who: usize, response: SourceResponse) {
        if who < CONNECTED_HERE && !self.is_cut_over {
            let here = self.coordinator(true);
            here.act(|here, now_ms, effects| here.copy_members("g", response, now_ms, effects)).unwrap();
            here.act(|here, now_ms, effects| here.write_copy("g", who, now_ms, effects));
            assert_eq!(settle(here), [(who, Response::Copied(Ok(())))]);
        }
    }

    fn join_request(&self, who: usize) -> JoinRequest {
        JoinRequest {
            group_id: "g".to_owned(),
            member_id: self.members[who].id.clone(),
            group_instance_id: None,
            client_id: who.to_string(),
            client_host: String::new(),
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "work".to_owned(),
            protocols: vec![Protocol { name: "even".to_owned(), metadata: Bytes::new() }],
            requires_known_member_id: true,
            supports_skip_assignment: true,
            member_id_suffix: Uuid::from_u128(self.joins),
        }
    }

    /// A member sends its next request.
    fn act(&mut self, who: usize) {
        if self.members[who].step == Step::Away {
            self.members[who] = Member { step: Step::Join, ..Member::default() };
        }
        if !self.is_classic {
            return self.beat(who, self.members[who].epoch);
        }
        self.joins += 1;
        let (Member { id: member_id, epoch: generation_id, step, .. }, is_cut_over) =
            (self.members[who].clone(), self.is_cut_over);
        let (join, group_id) = (self.join_request(who), "g".to_owned());
        let world = self.coordinator(is_cut_over);
        match step.clone() {
            Step::Away | Step::Waits(_) => return,
            Step::Join => world.act(|group, now_ms, effects| group.join(join, who, now_ms, effects)),
            Step::Sync(assignments) => {
                let (group_instance_id, protocol_type, protocol_name) = (None, None, None);
                let request = SyncRequest {
                    group_id,
                    generation_id,
                    member_id,
                    group_instance_id,
                    protocol_type,
                    protocol_name,
                    assignments,
                };
                world.act(|group, now_ms, effects| group.sync(request, who, now_ms, effects));
            }
            Step::Stable => {
                let request =
                    classic::HeartbeatRequest { group_id, generation_id, member_id, group_instance_id: None };
                if let Err(error) = world.act(|group, now_ms, _| group.heartbeat(&request, now_ms)) {
                    assert_eq!(error, Error::RebalanceInProgress);
                    self.members[who].step = Step::Join;
                }
                return;
            }
        }
        self.members[who].step = Step::Waits(Box::new(step));
        self.handle_responses();
    }

    fn handle_responses(&mut self) {
        for (who, response) in settle(self.coordinator(self.is_cut_over)) {
            match response {
                Response::Join(joined) if joined.error.is_none() => {
                    self.copy(
                        who,
                        SourceResponse::Joined(Box::new((self.join_request(who), joined.clone()))),
                    );
                    let share = |place| (0..6_u8).skip(place).step_by(joined.members.len()).collect();
                    let shares = joined
                        .members
                        .iter()
                        .enumerate()
                        .map(|(place, one)| (one.member_id.clone(), share(place)));
                    let step = Step::Sync(shares.collect());
                    self.members[who] =
                        Member { id: joined.member_id, epoch: joined.generation_id, owned: [].into(), step };
                }
                Response::Join(refused) => {
                    // UNKNOWN_MEMBER_ID is acceptable only for a member that has never been part of a group
                    // generation. That member rejoins without a member id.
                    let is_new = self.members[who].epoch == 0;
                    let id = match refused.error {
                        Some(Error::MemberIdRequired) => refused.member_id,
                        Some(Error::UnknownMemberId) if is_new => String::new(),
                        other => panic!("{other:?}"),
                    };
                    self.members[who] = Member { id, step: Step::Join, ..Member::default() };
                }
                Response::Sync(synced) if synced.error.is_none() => {
                    let member = &mut self.members[who];
                    (member.owned, member.step) =
                        (synced.assignment.iter().map(|one| i32::from(*one)).collect(), Step::Stable);
                    let (member_id, generation_id) = (member.id.clone(), member.epoch);
                    self.copy(
                        who,
                        SourceResponse::Assigned { member_id, generation_id, assignment: synced.assignment },
                    );
                }
                Response::Sync(refused) => {
                    let may = [Error::RebalanceInProgress, Error::IllegalGeneration];
                    assert!(may.contains(&refused.error.unwrap()), "{refused:?}");
                    self.members[who].step = Step::Join;
                }
                other => panic!("{other:?}"),
            }
        }
    }

    /// Sends a consumer-protocol heartbeat with the owned partitions, and applies the response immediately.
    fn beat(&mut self, who: usize, member_epoch: i32) {
        let owned = self.members[who].owned.clone();
        let mut request = consumer::HeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: who.to_string(),
            new_member_id: Uuid::nil(),
            requires_member_id: true,
            member_epoch,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: (member_epoch == 0).then_some(60_000),
            topics: (member_epoch == 0).then(|| ["a".to_owned()].into()),
            regex: None,
            viewer: None,
            assignor: None,
            owned: Some(Partitions::from_iter((!owned.is_empty()).then_some((TopicList::id("a"), owned)))),
            client_id: who.to_string(),
            client_host: String::new(),
        };
        request.owned.take_if(|_| self.omits_owned_partitions);
        let world = self.coordinator(self.is_cut_over);
        world.act(|group, now_ms, effects| group.consumer_heartbeat(request.clone(), who, now_ms, effects));
        let response = match settle(world).pop() {
            Some((_, Response::ConsumerHeartbeat(Ok(response)))) => response,
            other => panic!("{other:?}"),
        };
        self.copy(who, SourceResponse::Heartbeat(Box::new((request, response.clone()))));
        let member = &mut self.members[who];
        (member.epoch, member.step) = (response.member_epoch, Step::Stable);
        if let Some(assignment) = response.assignment {
            member.owned = assignment.into_values().flatten().collect();
        }
        let owned: Vec<i32> = self.members.iter().flat_map(|member| member.owned.iter().copied()).collect();
        assert_eq!(owned.len(), BTreeSet::from_iter(&owned).len(), "two owners: {:?}", self.members);
    }

    fn leave(&mut self, who: usize) {
        if self.members[who].step != Step::Stable {
            return;
        }
        if self.is_classic {
            let member_id = self.members[who].id.clone();
            let leaving = vec![LeavingMember { member_id: member_id.clone(), group_instance_id: None }];
            self.source.act(|group, now_ms, effects| group.leave("g", leaving, now_ms, effects)).unwrap();
            self.copy(who, SourceResponse::Gone(vec![member_id]));
            self.handle_responses();
        } else {
            self.beat(who, LEAVING);
        }
        self.members[who] = Member::default();
    }

    /// Simulates the cutover to the local cluster. Members resend the requests that were pending at the
    /// source. The member that was connected directly to the source disappears.
    fn cut_over(&mut self) {
        self.is_cut_over = true;
        self.members[CONNECTED_HERE] = Member::default();
        for member in &mut self.members {
            if let Step::Waits(step) = member.step.clone() {
                member.step = *step;
            }
        }
    }

    fn run_until_stable(&mut self) {
        let present: Vec<usize> = (0..4).filter(|who| self.members[*who].step != Step::Away).collect();
        for _ in 0..20 {
            present.iter().for_each(|who| self.act(*who));
        }
        let mut owned: Vec<i32> =
            self.members.iter().flat_map(|member| member.owned.iter().copied()).collect();
        owned.sort_unstable();
        assert!(present.is_empty() || owned == Vec::from_iter(0..PARTITIONS), "{:?}", self.members);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300, failure_persistence: None, rng_seed: RngSeed::Fixed(32), ..ProptestConfig::default()
    })]

    #[test]
    fn members_continue_after_cutover_at_any_point(is_classic: bool, ops in prop::collection::vec((0..12_u8, 0..4_usize), 1..80)) {
        let mut group = Mirrored::new(is_classic);
        for (op, who) in ops {
            match op {
                0 => group.leave(who),
                1 => group.here.move_coordinator(0),
                // Advance past any session timeout, to check that the local copy of the group expires no
                // members.
                2 => group.here.advance_to(group.here.now_ms + 100_000),
                _ => group.act(who),
            }
        }
        group.cut_over();
        group.run_until_stable();
    }
}

#[test]
fn fully_local_group_keeps_assignments_after_cutover() {
    for is_classic in [true, false] {
        let mut group = Mirrored::new(is_classic);
        (0..CONNECTED_HERE).for_each(|who| group.act(who));
        group.run_until_stable();
        let before = group.members.clone();
        group.here.move_coordinator(0);
        group.cut_over();
        group.run_until_stable();
        for (before, after) in before.iter().zip(&group.members) {
            assert_eq!(before.owned, after.owned);
            assert!(!is_classic || before.epoch == after.epoch, "no rebalance");
        }
    }
}

#[test]
fn heartbeat_timed_out_during_cutover_can_be_retried() {
    let mut group = Mirrored::new(false);
    group.act(0);
    group.cut_over();
    group.omits_owned_partitions = true;
    let epoch = group.members[0].epoch;
    for _ in 0..2 {
        group.beat(0, epoch);
        assert!(group.members[0].epoch > epoch && group.members[0].owned.len() == 6);
    }
}

#[test]
fn copied_group_gets_no_offsets_in_added_partitions() {
    for is_cut_over in [false, true] {
        let mut group = Mirrored::new(false);
        group.act(0);
        let value = Some(OffsetValue {
            offset: 5,
            leader_epoch: -1,
            metadata: String::new(),
            commit_timestamp_ms: 0,
            expire_timestamp_ms: None,
            topic_id: None,
            partition_count: None,
        });
        let changes = vec![OffsetChange { topic: "a".into(), partition: 0, replaces: None, value }];
        let here = group.coordinator(true);
        here.act(|here, now_ms, effects| here.copy_offsets("g", changes, 0, now_ms, effects));
        settle(here);
        if is_cut_over {
            here.act(|here, now_ms, effects| here.resume_copy("g", now_ms, effects));
        }
        here.coordinator.update_topics(2, || Arc::new(TopicList([("a".to_owned(), PARTITIONS + 1)].into())));
        here.act(|here, now_ms, effects| here.start_added_partitions("g", now_ms, effects));
        assert_eq!(here.coordinator.committed("g").count(), 1 + usize::from(is_cut_over));
        // A failback writes back only the offsets that have a topic ID.
        assert!(here.coordinator.committed("g").all(|(.., offset)| offset.value.topic_id.is_none()));
    }
}

#[test]
fn source_offset_does_not_overwrite_newer_local_commit() {
    let mut here = world();
    let mut copy = |offset: Option<i64>, replaces| {
        let value = offset.map(|offset| OffsetValue {
            offset,
            leader_epoch: -1,
            metadata: String::new(),
            commit_timestamp_ms: 0,
            expire_timestamp_ms: None,
            topic_id: None,
            partition_count: None,
        });
        let changes = vec![OffsetChange { topic: "a".into(), partition: 0, replaces, value }];
        here.act(|here, now_ms, effects| here.copy_offsets("g", changes, 0, now_ms, effects));
        let response = settle(&mut here).pop().unwrap().1;
        let offset = here.coordinator.committed("g").next().map(|(.., at)| at.value.offset);
        (response, offset)
    };
    let (done, overtaken) = (Response::Copied(Ok(())), Response::Copied(Err(Error::UnstableOffsetCommit)));
    assert_eq!(copy(Some(5), None), (done.clone(), Some(5)));
    assert_eq!(copy(Some(3), None), (overtaken.clone(), Some(5)));
    assert_eq!(copy(Some(7), Some(0)), (done.clone(), Some(7)));
    assert_eq!(copy(None, Some(0)), (overtaken, Some(7)));
    assert_eq!(copy(None, Some(1)), (done, None));
    assert!(here.coordinator.is_empty());
}
