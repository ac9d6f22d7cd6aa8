use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::groups::Error;
use crate::groups::config::MAX_STRING_BYTES;
use crate::groups::consumer::{AWAY, JOINING, Refusal};
use crate::groups::log::streams::{
    Endpoint, InternalTopic, MemberMetadata, Pairs, Role, Task, Tasks, Topology,
};

/// Tasks of one group. Those of one member have to fit into a record, and so do the next two.
pub const MAX_TASKS: usize = 50_000;
const MAX_TOPOLOGY_BYTES: usize = 512 * 1024;
const MAX_TAG_BYTES: usize = 32 * 1024;
/// The time that a topology takes may grow with the square of this.
const MAX_SUBTOPOLOGIES: usize = 2_000;
/// Kafka Streams numbers its subtopologies.
const MAX_SUBTOPOLOGY_ID_BYTES: usize = 255;

/// For each task a sum over its changelogs.
pub type TaskOffsets = BTreeMap<Task, i64>;

/// StreamsGroupHeartbeat, versions 0 and 1. What has not changed since the last one is left out.
#[derive(Debug, Clone, Default)]
pub struct HeartbeatRequest {
    /// The version of the request.
    pub version: i16,
    /// The group, which is the application's id.
    pub group_id: String,
    /// The member's id, which it chooses itself.
    pub member_id: String,
    /// As in the consumer protocol.
    pub member_epoch: i32,
    /// The epoch of the endpoints that the member knows.
    pub endpoints_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// Where the member runs.
    pub rack_id: Option<String>,
    /// How long the member may take to give tasks up, in milliseconds.
    pub rebalance_timeout_ms: Option<i32>,
    /// What a member that joins runs.
    pub topology: Option<Arc<Topology>>,
    /// What it has, in the order of [`Role::ALL`].
    pub owned: [Option<Vec<Task>>; 3],
    /// The process that it is a thread of.
    pub process_id: Option<String>,
    /// Where it answers interactive queries.
    pub endpoint: Option<Endpoint>,
    /// Its `client.tag.*` settings, by key.
    pub tags: Option<Pairs>,
    /// How far its state has come, of tasks that it does not run.
    pub offsets: Option<TaskOffsets>,
    /// How far their changelogs go.
    pub end_offsets: Option<TaskOffsets>,
    /// Whether the whole application is to stop.
    pub shutdown: bool,
    /// The client id in the request's header.
    pub client_id: String,
    /// The client's address, as it is shown to people.
    pub client_host: String,
}

impl HeartbeatRequest {
    /// Whether any group could take the request. The messages are Kafka's.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        let is_blank = |text: &str| text.trim().is_empty();
        let joins = self.member_epoch == JOINING;
        let lists = self.owned.each_ref().map(|list| list.as_ref().map(Vec::len));
        let [active, standby, warmup] = lists;
        let mut parts = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let wrong = [
            (
                parts.any(|part| !part.source_patterns.is_empty()),
                "Regular expressions for source topics are not supported yet.",
            ),
            (is_blank(&self.member_id), "MemberId can't be empty."),
            (is_blank(&self.group_id), "GroupId can't be empty."),
            (self.instance_id.as_deref().is_some_and(is_blank), "InstanceId can't be empty."),
            (self.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty."),
            (
                joins && self.rebalance_timeout_ms.is_none(),
                "RebalanceTimeoutMs must be provided in first request.",
            ),
            (joins && active != Some(0), "ActiveTasks must be empty when (re-)joining."),
            (joins && standby != Some(0), "StandbyTasks must be empty when (re-)joining."),
            (joins && warmup != Some(0), "WarmupTasks must be empty when (re-)joining."),
            (joins && self.topology.is_none(), "Topology must be non-null when (re-)joining."),
            (self.member_epoch == AWAY && self.instance_id.is_none(), "InstanceId can't be null."),
            (
                lists.contains(&None) && lists != [None; 3],
                "If one task-type is non-null, all must be non-null.",
            ),
            (!joins && self.topology.is_some(), "Topology can only be provided when (re-)joining."),
            (lists.iter().flatten().any(|count| *count > MAX_TASKS), "The member names too many tasks."),
            (self.has_long_text(), "An id, the endpoint or the client tags are too long."),
        ];
        if let Some((_, message)) = wrong.into_iter().find(|(is_wrong, _)| *is_wrong) {
            return Err(Refusal::new(Error::InvalidRequest, message));
        }
        if self.member_epoch < AWAY {
            let message =
                format!("MemberEpoch is {}, but must be greater than or equal to -2.", self.member_epoch);
            return Err(Refusal::new(Error::InvalidRequest, message));
        }
        self.topology.as_deref().map_or(Ok(()), check_topology)
    }

    fn has_long_text(&self) -> bool {
        let ids = [&self.group_id, &self.member_id, &self.client_id, &self.client_host];
        let optional = [&self.instance_id, &self.rack_id, &self.process_id].into_iter().flatten();
        let host = self.endpoint.iter().map(|endpoint| &endpoint.host);
        let tag_bytes: usize =
            self.tags.iter().flatten().map(|(key, value)| key.len() + value.len() + 3).sum();
        ids.into_iter().chain(optional).chain(host).any(|text| text.len() > MAX_STRING_BYTES)
            || tag_bytes > MAX_TAG_BYTES
    }

    /// What the member has, if it says so.
    pub(super) fn owned_tasks(&self) -> Option<Tasks> {
        let mut tasks = Tasks::new();
        for (role, list) in Role::ALL.into_iter().zip(&self.owned) {
            tasks.extend(list.as_ref()?.iter().map(|task| (role, task.clone())));
        }
        Some(tasks)
    }

    /// What the member says about itself now; what it leaves out is as it was.
    pub(super) fn metadata(&self, last: &MemberMetadata) -> MemberMetadata {
        let joins = self.member_epoch == JOINING;
        MemberMetadata {
            instance_id: self.instance_id.as_ref().or(last.instance_id.as_ref()).cloned(),
            rack_id: self.rack_id.as_ref().or(last.rack_id.as_ref()).cloned(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(last.rebalance_timeout_ms),
            topology_epoch: self.topology.as_ref().map_or(last.topology_epoch, |topology| topology.epoch),
            process_id: self.process_id.as_ref().unwrap_or(&last.process_id).clone(),
            endpoint: self.endpoint.as_ref().or(last.endpoint.as_ref().filter(|_| !joins)).cloned(),
            tags: self.tags.as_ref().unwrap_or(&last.tags).clone(),
        }
    }
}

fn check_topology(topology: &Topology) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(Error::StreamsInvalidTopology, message));
    let parts = &topology.subtopologies;
    if let Some(topic) = parts.iter().flat_map(|part| &part.changelogs).find(|topic| topic.partitions != 0) {
        return refuse(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            topic.name, topic.partitions
        ));
    }
    if parts.iter().any(|part| part.id.len() > MAX_SUBTOPOLOGY_ID_BYTES) {
        return refuse(format!("The id of a subtopology has more than {MAX_SUBTOPOLOGY_ID_BYTES} bytes."));
    }
    if let Some((part, _)) = parts.iter().zip(parts.iter().skip(1)).find(|(one, next)| one.id == next.id) {
        return refuse(format!("Subtopology {} is named more than once.", part.id));
    }
    if parts.len() > MAX_SUBTOPOLOGIES
        || !topology.encode().is_ok_and(|bytes| bytes.len() <= MAX_TOPOLOGY_BYTES)
    {
        return refuse(format!(
            "The topology has more than {MAX_SUBTOPOLOGIES} subtopologies or {MAX_TOPOLOGY_BYTES} bytes: split the \
             application."
        ));
    }
    Ok(())
}

/// The answer to StreamsGroupHeartbeat.
pub type HeartbeatResponse = Result<Box<Heartbeat>, Refusal>;

/// What a member is told. One that has left gets its id and epoch alone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Heartbeat {
    /// The member's id.
    pub member_id: String,
    /// The epoch that it is in now.
    pub member_epoch: i32,
    /// When to send the next heartbeat, in milliseconds.
    pub interval_ms: i32,
    /// How often to tell the offsets of its tasks, in milliseconds.
    pub task_offset_interval_ms: i32,
    /// How far a warm-up task may be behind to be taken over.
    pub acceptable_lag: Option<i64>,
    /// What keeps the application from working, or asks it to stop.
    pub status: Vec<Status>,
    /// What it is to have; nothing if it knows that already.
    pub tasks: Option<Tasks>,
    /// The epoch of the topology whose description it is to send.
    pub wants_description: Option<i32>,
    /// The epoch of the endpoints.
    pub endpoints_epoch: i32,
    /// Which endpoint has which partitions; nothing if the member knows that already.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// Internal topics that are not there.
    pub missing_topics: Vec<InternalTopic>,
    /// Whether they are to be made now, with this member's rights. Others have just tried otherwise.
    pub creates_topics: bool,
}

/// Something that members should know of their group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// What clients go by.
    pub code: StatusCode,
    /// What people read.
    pub detail: String,
}

/// The discriminants are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum StatusCode {
    /// The group has a newer topology than the member.
    StaleTopology = 0,
    /// Topics that the application reads are not there.
    MissingSourceTopics = 1,
    /// Numbers of partitions do not fit together.
    IncorrectlyPartitionedTopics = 2,
    /// Changelogs or repartition topics are not there yet.
    MissingInternalTopics = 3,
    /// A member has asked all to stop.
    ShutdownApplication = 4,
    /// Tasks are assigned in a moment.
    AssignmentDelayed = 5,
    /// The member lacks tags that the group's settings name.
    MissingClientTags = 6,
}

/// The partitions, by topic, whose state one member can be asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointPartitions {
    /// Where it answers.
    pub endpoint: Endpoint,
    /// Those of its active tasks.
    pub active: Vec<(String, Vec<i32>)>,
    /// Those of its standby and warm-up tasks.
    pub standby: Vec<(String, Vec<i32>)>,
}

/// A group as StreamsGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// The state, by Kafka's name.
    pub state: &'static str,
    /// The group's epoch.
    pub epoch: i32,
    /// The epoch of the members' targets.
    pub target_epoch: i32,
    /// With the partitions of internal topics, once all topics are there.
    pub topology: Option<Topology>,
    /// What a member has sent about the topology's processors.
    pub description: Option<Bytes>,
    /// The members.
    pub members: Vec<DescribedMember>,
}

/// A member as StreamsGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member's id.
    pub member_id: String,
    /// The epoch that it is in.
    pub epoch: i32,
    /// What it says about itself.
    pub metadata: MemberMetadata,
    /// What it has.
    pub tasks: Tasks,
    /// What it is to have.
    pub target: Tasks,
    /// How far its state has come.
    pub offsets: TaskOffsets,
    /// How far the changelogs go.
    pub end_offsets: TaskOffsets,
}
