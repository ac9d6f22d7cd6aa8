//! A member of a consumer group. It uses the classic protocol, which every broker and KIP-848 groups accept.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use kafka_protocol::{
    ResponseError,
    messages::{
        GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
        OffsetCommitRequest, SyncGroupRequest, TopicName,
        join_group_request::JoinGroupRequestProtocol,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        sync_group_request::SyncGroupRequestAssignment,
    },
    protocol::{Request, StrBytes},
};

use super::{
    AssignedPartitions, Member, assignment,
    assignor::{self, COOPERATIVE_STRATEGY, OFFERED_STRATEGIES, Subscription},
};
use crate::{Cluster, Error, Offsets, Resource, Result};

/// The default `session.timeout.ms`. It is short, because the next command waits this long for a killed one.
const DEFAULT_SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a rebalance waits for this member, in milliseconds.
const REJOIN_TIMEOUT_MS: i32 = 60_000;
/// Response timeout during a rebalance. It exceeds the default `max.poll.interval.ms` of other members.
const REBALANCE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(330);

/// A member of a consumer group. Its owner calls [`GroupMember::heartbeat`] about once a second.
pub struct GroupMember {
    cluster: Cluster,
    group: String,
    topics: Vec<String>,
    coordinator: Option<i32>,
    id: StrBytes,
    generation: i32,
    /// The partition count of each topic that this member assigned as the group's leader.
    assigned_counts: BTreeMap<String, usize>,
}

impl GroupMember {
    /// Creates a member that has not joined yet.
    #[must_use]
    pub fn new(cluster: &Cluster, group: &str, topics: &[String]) -> GroupMember {
        GroupMember {
            cluster: cluster.clone(),
            group: group.to_owned(),
            topics: topics.to_vec(),
            coordinator: None,
            id: StrBytes::default(),
            generation: -1,
            assigned_counts: BTreeMap::new(),
        }
    }

    /// Returns the other members of the group.
    pub async fn others(&self) -> Result<Vec<Member>> {
        let coordinator = self.cluster.find_coordinator(&self.group).await?;
        let groups = self.cluster.describe_at(coordinator, vec![self.group.clone()]).await?;
        Ok(groups
            .into_iter()
            .flat_map(|group| group.members)
            .filter(|it| it.id != self.id.as_str())
            .collect())
    }

    /// Returns the group's committed offsets.
    pub async fn committed(&self) -> Result<Offsets> {
        let coordinator = self.cluster.find_coordinator(&self.group).await?;
        let groups = self.cluster.committed(coordinator, vec![self.group.clone()]).await?;
        Ok(groups
            .into_values()
            .flatten()
            .map(|(topic, partition, offset)| ((topic, partition), offset))
            .collect())
    }

    /// Joins the group's next generation, and returns this member's partitions.
    pub async fn join(&mut self) -> Result<Vec<AssignedPartitions>> {
        let cluster = self.cluster.clone();
        let mut backoff = None;
        loop {
            match self.try_join().await {
                Err(error) if requires_rejoin(&error) || error.is(ResponseError::MemberIdRequired) => {
                    if error.is(ResponseError::UnknownMemberId) {
                        self.id = StrBytes::default();
                    }
                    // The coordinator responds, so a long rebalance does not count against the deadline.
                    backoff = None;
                    cluster.backoff().pause(error).await?;
                }
                Err(error) if may_have_moved(&error) => {
                    backoff.get_or_insert_with(|| cluster.backoff()).pause(error).await?;
                }
                result => return result,
            }
        }
    }

    async fn try_join(&mut self) -> Result<Vec<AssignedPartitions>> {
        // A waiting JoinGroup blocks its connection, and must not delay the LeaveGroup of an interrupted command.
        let coordinator = self.cluster.find_coordinator(&self.group).await?;
        let connection = self.cluster.dedicated_connection(coordinator).await?;
        let joined = connection.ask_within(&self.join_request()?, 5, REBALANCE_RESPONSE_TIMEOUT).await?;
        if !joined.member_id.is_empty() {
            self.id = joined.member_id.clone();
        }
        self.check(joined.error_code)?;
        self.generation = joined.generation_id;
        let assignments = self.assign(joined).await?;
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation)
            .with_assignments(assignments);
        let synced = connection.ask_within(&request, 3, REBALANCE_RESPONSE_TIMEOUT).await?;
        self.check(synced.error_code)?;
        assignment::decode(synced.assignment).ok_or_else(|| Error::Malformed {
            what: format!("the assignment in group {}", self.group),
            reason: "it does not follow the consumer protocol".to_owned(),
        })
    }

    fn join_request(&self) -> Result<JoinGroupRequest> {
        let session_timeout = self.cluster.config().properties.milliseconds("session.timeout.ms")?;
        let session_timeout_ms = session_timeout.unwrap_or(DEFAULT_SESSION_TIMEOUT).as_millis();
        let subscription = assignor::encode_subscription(&self.topics)?;
        let protocol = |name: &'static str| {
            JoinGroupRequestProtocol::default()
                .with_name(StrBytes::from_static_str(name))
                .with_metadata(subscription.clone())
        };
        Ok(JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_session_timeout_ms(i32::try_from(session_timeout_ms).unwrap_or(i32::MAX))
            .with_rebalance_timeout_ms(REJOIN_TIMEOUT_MS)
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(OFFERED_STRATEGIES.map(protocol).to_vec()))
    }

    /// Assigns partitions to the members in `joined`. Only the leader's response lists any.
    async fn assign(&mut self, joined: JoinGroupResponse) -> Result<Vec<SyncGroupRequestAssignment>> {
        let is_cooperative = joined.protocol_name.as_deref() == Some(COOPERATIVE_STRATEGY);
        let mut members = joined.members;
        members.sort_by(|one, other| one.member_id.as_str().cmp(other.member_id.as_str()));
        let decoded = members.iter().map(|it| Subscription::decode(it.metadata.clone(), is_cooperative));
        let subscriptions: Vec<Subscription> = decoded.map(Option::unwrap_or_default).collect();
        self.assigned_counts =
            self.partition_counts(subscriptions.iter().flat_map(|it| &it.topics).collect()).await?;
        let mut assignments = Vec::new();
        for (member, assigned) in
            members.into_iter().zip(assignor::assign(&subscriptions, &self.assigned_counts))
        {
            let entry = SyncGroupRequestAssignment::default().with_member_id(member.member_id);
            assignments.push(entry.with_assignment(assignor::encode_assignment(assigned)?));
        }
        Ok(assignments)
    }

    /// Returns the number of partitions of each topic, which is 0 if the topic does not exist.
    async fn partition_counts(&self, topics: BTreeSet<&String>) -> Result<BTreeMap<String, usize>> {
        let names: Vec<&str> = topics.iter().map(|name| name.as_str()).collect();
        let found = self.cluster.topics_that_exist(&names).await?;
        let mut counts: BTreeMap<String, usize> = topics.into_iter().map(|name| (name.clone(), 0)).collect();
        counts.extend(found.into_iter().map(|topic| (topic.name, topic.partitions.len())));
        Ok(counts)
    }

    /// Sends a heartbeat. Returns false if the member must join again, also to assign new partitions.
    pub async fn heartbeat(&mut self) -> Result<bool> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation);
        if !self.send(&request, 3, |response| response.error_code).await? {
            return Ok(false);
        }
        let counts = self.partition_counts(self.assigned_counts.keys().collect()).await;
        Ok(counts.ok().is_none_or(|counts| counts == self.assigned_counts))
    }

    /// Commits offsets. Returns false if the coordinator rejects them because the member has lost its partitions.
    pub async fn commit(&mut self, offsets: &Offsets) -> Result<bool> {
        let mut topics: BTreeMap<&String, OffsetCommitRequestTopic> = BTreeMap::new();
        for ((topic, partition), offset) in offsets {
            let entry = OffsetCommitRequestPartition::default().with_partition_index(*partition);
            topics.entry(topic).or_default().partitions.push(entry.with_committed_offset(*offset));
        }
        let topics = topics.into_iter().map(|(name, topic)| topic.with_name(TopicName(name.clone().into())));
        let request = OffsetCommitRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.generation)
            .with_topics(topics.collect());
        self.send(&request, 8, |response| {
            let mut codes = response.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code);
            codes.find(|code| *code != 0).unwrap_or_default()
        })
        .await
    }

    /// Leaves the group, so that the other members need not wait for the session timeout.
    pub async fn leave(&mut self) -> Result<()> {
        if self.id.is_empty() {
            return Ok(());
        }
        let id = std::mem::take(&mut self.id);
        let request = LeaveGroupRequest::default().with_group_id(self.group_id()).with_member_id(id);
        self.send(&request, 2, |response| response.error_code).await.map(drop)
    }

    /// Sends a request to the current coordinator. Returns false if the member must join again.
    async fn send<R: Request>(
        &mut self,
        request: &R,
        newest: i16,
        code: fn(&R::Response) -> i16,
    ) -> Result<bool> {
        let mut backoff = self.cluster.backoff();
        loop {
            let known = self.coordinator.take();
            let attempt = async {
                let coordinator = match known {
                    Some(coordinator) => coordinator,
                    None => self.cluster.find_coordinator(&self.group).await?,
                };
                self.check(code(&self.cluster.ask(coordinator, request, newest).await?)).map(|()| coordinator)
            };
            let result: Result<i32> = attempt.await;
            match result {
                Ok(coordinator) => {
                    self.coordinator = Some(coordinator);
                    return Ok(true);
                }
                Err(error) if requires_rejoin(&error) => return Ok(false),
                Err(error) if may_have_moved(&error) => backoff.pause(error).await?,
                Err(error) => return Err(error),
            }
        }
    }

    fn check(&self, code: i16) -> Result<()> {
        let message = match ResponseError::try_from_code(code) {
            Some(ResponseError::InconsistentGroupProtocol | ResponseError::GroupIdNotFound) => {
                Some("a plain consumer cannot join it, because it has another type or assignment strategy")
            }
            Some(ResponseError::InvalidSessionTimeout) => {
                Some("the broker requires another session.timeout.ms")
            }
            _ => None,
        };
        Error::check(code, message, || Resource::Group(self.group.to_string()))
    }

    fn group_id(&self) -> GroupId {
        GroupId(self.group.clone().into())
    }
}

fn requires_rejoin(error: &Error) -> bool {
    use ResponseError::{IllegalGeneration, RebalanceInProgress, UnknownMemberId};
    [IllegalGeneration, RebalanceInProgress, UnknownMemberId].into_iter().any(|code| error.is(code))
}

/// Returns true if the request may succeed after the coordinator is looked up again.
fn may_have_moved(error: &Error) -> bool {
    matches!(error, Error::Missing(_)) || error.is_transient() && !error.is_unknown_topic()
}
