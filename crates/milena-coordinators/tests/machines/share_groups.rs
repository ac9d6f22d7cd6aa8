//! Share group membership, and the jobs that initialize share state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_coordinators::DeletedTopic;
use milena_coordinators::groups::consumer::{Heartbeat, HeartbeatResponse};
use milena_coordinators::groups::log::Record;
use milena_coordinators::groups::share::{
    Assigning, Failure, Failures, HeartbeatRequest, StateChange, StateJob,
};
use milena_coordinators::groups::{Config, Coordinator, Effects, Error, Event, Response};

use crate::support::{TopicList, World};

const GROUP: &str = "workers";

/// A coordinator whose assignor and jobs run only when the test drives them.
struct Shares {
    world: World<()>,
    topics: TopicList,
    image_id: usize,
    assigning: Vec<Arc<Assigning>>,
}

impl Shares {
    fn new(topics: &[(&str, i32)]) -> Self {
        let mut config = Config::default();
        config.share.timeouts.assignment_interval_ms = 0;
        config.share.max_size = 3;
        let topics = TopicList(topics.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect());
        Self { world: World::new(config), topics, image_id: 0, assigning: Vec::new() }
    }

    fn act(&mut self, action: impl FnOnce(&mut Coordinator<()>, i64, &mut Effects<()>)) {
        self.image_id += 1;
        self.world.act(|coordinator, now_ms, effects| {
            coordinator.update_topics(self.image_id, || Arc::new(self.topics.clone()));
            action(coordinator, now_ms, effects);
            for event in &effects.events {
                if let Event::AssignShares(work) = event {
                    self.assigning.push(work.clone());
                }
            }
        });
    }

    fn send(&mut self, member: &str, epoch: i32, topics: &[&str]) {
        let request = HeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: member.to_owned(),
            member_epoch: epoch,
            rack_id: None,
            topics: (!topics.is_empty()).then(|| topics.iter().map(|name| (*name).to_owned()).collect()),
            client_id: "client".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
        };
        self.act(|coordinator, now_ms, effects| coordinator.share_heartbeat(request, (), now_ms, effects));
    }

    fn job(&mut self) -> Option<Arc<StateJob>> {
        self.world.settle();
        self.world.coordinator.take_share_jobs().pop()
    }

    fn finish(&mut self, job: &Arc<StateJob>, failed: &[(&str, i32)]) {
        let failure = Failure { code: 15, message: "away".to_owned() };
        let failed = failed.iter().map(|(topic, index)| ((TopicList::id(topic), *index), failure.clone()));
        let failures: Failures = failed.collect();
        self.act(|coordinator, now_ms, effects| coordinator.share_job_done(job, failures, now_ms, effects));
    }

    /// Completes all pending work successfully and returns the single resulting response.
    fn complete_request(&mut self) -> Response {
        loop {
            if let Some(work) = self.assigning.pop() {
                self.act(|coordinator, now_ms, effects| {
                    coordinator.shares_assigned(work.run(), now_ms, effects)
                });
            } else if let Some(job) = self.job() {
                self.finish(&job, &[]);
            } else {
                assert_eq!(self.world.replies.len(), 1, "{:?}", self.world.replies);
                return self.world.replies.remove(0).1;
            }
        }
    }

    fn heard(&mut self) -> HeartbeatResponse {
        let Response::ShareHeartbeat(response) = self.complete_request() else { panic!("no heartbeat") };
        response
    }

    fn beat(&mut self, member: &str, epoch: i32, topics: &[&str]) -> Heartbeat {
        self.send(member, epoch, topics);
        self.heard().unwrap()
    }

    fn refusal(&mut self, member: &str, epoch: i32, topics: &[&str]) -> Error {
        self.send(member, epoch, topics);
        self.heard().unwrap_err().error
    }

    fn reset(&mut self, topic: &str, offset: i64) {
        let offsets = [((TopicList::id(topic), 0), offset)].into();
        self.act(|coordinator, now_ms, effects| {
            coordinator.alter_share_offsets(GROUP, offsets, (), now_ms, effects)
        });
    }

    fn delete(&mut self) {
        self.act(|coordinator, now_ms, effects| coordinator.delete_group(GROUP, (), now_ms, effects));
    }

    /// Compacts the log: keeps the last record of each key and drops tombstones.
    fn compact(&mut self) {
        let last: BTreeMap<_, _> =
            self.world.log.iter().enumerate().map(|(at, it)| (it.0.key.clone(), at)).collect();
        let log = std::mem::take(&mut self.world.log).into_iter().enumerate();
        let kept = log.filter(|(at, it)| last[&it.0.key] == *at && it.0.value.is_some());
        self.world.log = kept.map(|(_, logged)| logged).collect();
    }
}

fn partitions(heartbeat: &Heartbeat, topic: &str) -> Vec<i32> {
    let assignment = heartbeat.assignment.as_ref().expect("an assignment");
    assignment.get(&TopicList::id(topic)).into_iter().flatten().copied().collect()
}

fn indexes(job: &StateJob) -> Vec<i32> {
    job.changes.keys().map(|(_, index)| *index).collect()
}

#[test]
fn job_waits_for_commit_and_heartbeat_waits_for_job() {
    let mut shares = Shares::new(&[("jobs", 2)]);
    shares.send("a", 0, &["jobs"]);
    assert!(shares.world.coordinator.take_share_jobs().is_empty());
    let job = shares.job().unwrap();
    assert!(job.changes.values().all(|change| *change == StateChange::Initialize(-1)));
    assert!(shares.world.replies.is_empty() && shares.assigning.is_empty());
    shares.finish(&job, &[]);
    assert_eq!(partitions(&shares.heard().unwrap(), "jobs"), [0, 1]);
}

#[test]
fn heartbeat_gets_empty_assignment_while_share_coordinators_are_slow() {
    let mut shares = Shares::new(&[("jobs", 1)]);
    shares.send("a", 0, &["jobs"]);
    let job = shares.job().unwrap();
    shares.world.advance_to(2_000);
    let first = shares.heard().unwrap();
    assert_eq!((first.member_epoch, partitions(&first, "jobs")), (1, vec![]));
    shares.finish(&job, &[]);
    shares.send("a", 1, &[]);
    let epoch = shares.heard().unwrap().member_epoch;
    assert_eq!(partitions(&shares.beat("a", epoch, &[]), "jobs"), [0]);
}

#[test]
fn failed_initialization_is_retried_in_higher_epoch() {
    let mut shares = Shares::new(&[("jobs", 3)]);
    shares.send("a", 0, &["jobs"]);
    let first = shares.job().unwrap();
    shares.finish(&first, &[("jobs", 1)]);
    let heard = shares.heard().unwrap();
    assert_eq!(partitions(&heard, "jobs"), [0, 2]);
    shares.world.advance_to(5_000);
    shares.send("a", heard.member_epoch, &[]);
    let second = shares.job().unwrap();
    assert!(indexes(&second) == [1] && second.state_epoch > first.state_epoch);
    shares.finish(&second, &[]);
    let epoch = shares.heard().unwrap().member_epoch;
    assert_eq!(partitions(&shares.beat("a", epoch, &["jobs"]), "jobs"), [0, 1, 2]);
}

#[test]
fn new_coordinator_fences_running_job_and_skips_finished_job() {
    let mut shares = Shares::new(&[("jobs", 1)]);
    shares.send("a", 0, &["jobs"]);
    let lost = shares.job().unwrap();
    shares.world.move_coordinator(0);
    assert_eq!(shares.heard().unwrap_err().error, Error::NotCoordinator);
    shares.send("a", 0, &["jobs"]);
    let again = shares.job().unwrap();
    assert!(again.state_epoch > lost.state_epoch);
    shares.finish(&lost, &[]);
    assert!(shares.world.coordinator.share_partitions(GROUP).is_empty());
    shares.finish(&again, &[]);
    let epoch = shares.heard().unwrap().member_epoch;
    let before = shares.world.coordinator.describe_share(GROUP);
    shares.compact();
    shares.world.move_coordinator(0);
    assert_eq!(shares.world.coordinator.describe_share(GROUP), before);
    shares.topics.0.insert("jobs".to_owned(), 2);
    shares.send("a", epoch, &[]);
    assert_eq!(indexes(&shares.job().unwrap()), [1]);
}

#[test]
fn members_are_fenced_limited_and_expired() {
    let mut shares = Shares::new(&[("jobs", 1), ("mail", 1)]);
    let epoch = shares.beat("a", 0, &["jobs"]).member_epoch;
    assert_eq!(shares.beat("a", epoch, &[]).assignment, None);
    assert_eq!(partitions(&shares.beat("b", 0, &["jobs"]), "jobs"), [0]);
    let other = shares.beat("c", 0, &["mail"]);
    assert_eq!((partitions(&other, "jobs"), partitions(&other, "mail")), (vec![], vec![0]));
    assert_eq!(shares.refusal("d", 0, &["jobs"]), Error::GroupMaxSizeReached);
    assert_eq!(shares.refusal("a", 99, &[]), Error::FencedMemberEpoch);
    shares.world.advance_to(30_000);
    let next = shares.beat("a", epoch, &[]).member_epoch;
    // A heartbeat with the previous member epoch is accepted, because the response with the new epoch may
    // have been lost.
    assert!(next > epoch && shares.beat("a", epoch, &[]).member_epoch == next);
    shares.world.advance_to(45_000);
    assert_eq!(shares.refusal("c", other.member_epoch, &[]), Error::UnknownMemberId);
    assert_eq!(shares.world.coordinator.describe_share(GROUP).unwrap().members.len(), 1);
}

#[test]
fn a_member_that_joins_during_a_reset_waits_for_it_and_does_not_undo_it() {
    let mut shares = Shares::new(&[("jobs", 2)]);
    shares.reset("jobs", 7);
    let reset = shares.job().unwrap();
    assert_eq!(Vec::from_iter(reset.changes.values()), [&StateChange::Initialize(7)]);
    shares.send("a", 0, &["jobs"]);
    assert!(shares.job().is_none() && shares.assigning.is_empty());
    shares.finish(&reset, &[]);
    let rest = shares.job().unwrap();
    assert_eq!(indexes(&rest), [1]);
    assert_eq!(shares.complete_request(), Response::ShareOffsets(Ok(Failures::new())));
    shares.finish(&rest, &[]);
    assert_eq!(partitions(&shares.heard().unwrap(), "jobs"), [0, 1]);
    shares.reset("jobs", 0);
    assert_eq!(shares.complete_request(), Response::ShareOffsets(Err(Error::NonEmptyGroup.into())));
}

#[test]
fn group_is_deleted_after_its_share_state() {
    let mut shares = Shares::new(&[("jobs", 2), ("gone", 1)]);
    shares.beat("a", 0, &["jobs", "gone"]);
    shares.delete();
    assert_eq!(shares.complete_request(), Response::DeleteGroup(Err(Error::NonEmptyGroup)));
    shares.beat("a", -1, &[]);
    shares.topics.0.remove("gone");
    let gone = [DeletedTopic { name: "gone".to_owned(), topic_id: Some(TopicList::id("gone")) }];
    shares.act(|coordinator, now_ms, effects| coordinator.topics_deleted(&gone, now_ms, effects));
    // No share group expires.
    shares.world.advance_to(8 * 24 * 3_600_000);
    shares.delete();
    let first = shares.job().unwrap();
    assert_eq!(shares.refusal("b", 0, &["jobs"]), Error::CoordinatorNotAvailable);
    shares.finish(&first, &[("jobs", 1)]);
    assert_eq!(shares.complete_request(), Response::DeleteGroup(Err(Error::CoordinatorNotAvailable)));
    shares.world.move_coordinator(0);
    shares.delete();
    let second = shares.job().unwrap();
    assert_eq!((indexes(&first), &second.changes), (vec![0, 1], &first.changes));
    shares.finish(&second, &[]);
    assert_eq!(shares.complete_request(), Response::DeleteGroup(Ok(())));
    shares.compact();
    assert!(shares.world.coordinator.is_empty() && shares.world.log.is_empty());
}

#[test]
fn request_times_out_waiting_for_job() {
    let mut shares = Shares::new(&[("jobs", 1)]);
    shares.reset("jobs", 7);
    let job = shares.job().unwrap();
    shares.reset("jobs", 8);
    assert_eq!(
        shares.complete_request(),
        Response::ShareOffsets(Err(Error::CoordinatorLoadInProgress.into()))
    );
    shares.world.advance_to(60_000);
    assert_eq!(shares.complete_request(), Response::ShareOffsets(Err(Error::CoordinatorNotAvailable.into())));
    shares.finish(&job, &[]);
    assert_eq!(shares.world.coordinator.share_partitions(GROUP).len(), 1);
}

#[test]
fn records_round_trip_and_truncated_records_are_rejected() {
    let mut shares = Shares::new(&[("jobs", 2)]);
    shares.beat("a", 0, &["jobs"]);
    shares.beat("a", -1, &[]);
    shares.delete();
    shares.complete_request();
    let mut kinds = BTreeSet::new();
    for (logged, _) in &shares.world.log {
        kinds.insert(logged.key[1]);
        assert_eq!(&Record::decode(&logged.key, logged.value.as_deref()).unwrap().encode().unwrap(), logged);
        let value = logged.value.as_deref().unwrap_or_default();
        assert!((0..value.len()).all(|length| Record::decode(&logged.key, Some(&value[..length])).is_err()));
    }
    assert_eq!(kinds, (10..=15).collect());
}
