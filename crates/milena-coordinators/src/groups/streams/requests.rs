use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::groups::Error;
use crate::groups::config::MAX_STRING_BYTES;
use crate::groups::consumer::{AWAY, JOINING, Refusal};
use crate::groups::log::streams::{
    Endpoint, InternalTopic, MemberMetadata, Pairs, Role, Task, Tasks, Topology,
};

/// Maximum number of tasks per group, because one member's tasks must fit in a log record. The topology and
/// the client tags have size limits for the same reason.
pub const MAX_TASKS: usize = 50_000;
const MAX_TOPOLOGY_BYTES: usize = 512 * 1024;
const MAX_TAG_BYTES: usize = 32 * 1024;
/// Maximum number of subtopologies per group.
const MAX_SUBTOPOLOGIES: usize = 2_000;
/// Maximum size of a subtopology id, in bytes. The ids that Kafka Streams sends are short decimal numbers.
const MAX_SUBTOPOLOGY_ID_BYTES: usize = 255;

/// For each task, the sum of the offsets of its changelogs.
pub type TaskOffsets = BTreeMap<Task, i64>;

/// StreamsGroupHeartbeat, versions 0 and 1. Fields that are unchanged since the last heartbeat are omitted.
#[derive(Debug, Clone, Default)]
pub struct HeartbeatRequest {
    /// The version of the request.
    pub version: i16,
    /// The group id, which is the application id.
    pub group_id: String,
    /// The client-generated member id.
    pub member_id: String,
    /// The member epoch, with the same special values as in the consumer protocol.
    pub member_epoch: i32,
    /// The version of the group's interactive query endpoints that the member last received.
    pub endpoints_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// Time allowed for revoking tasks, in milliseconds.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topology, sent only on join.
    pub topology: Option<Arc<Topology>>,
    /// The active, standby and warm-up tasks that the member owns, in that order ([`Role::ALL`]).
    pub owned: [Option<Vec<Task>>; 3],
    /// The id of the member's process.
    pub process_id: Option<String>,
    /// The endpoint for interactive queries.
    pub endpoint: Option<Endpoint>,
    /// The member's `client.tag.*` config, by key.
    pub tags: Option<Pairs>,
    /// The changelog offsets of the member's local state, for tasks that it does not run.
    pub offsets: Option<TaskOffsets>,
    /// The changelog end offsets of the tasks in `offsets`.
    pub end_offsets: Option<TaskOffsets>,
    /// Whether the member requests an application shutdown.
    pub shutdown: bool,
    /// The client id in the request's header.
    pub client_id: String,
    /// The client's address, for display.
    pub client_host: String,
}

impl HeartbeatRequest {
    /// Validates the request, independent of group state. The messages match Kafka's.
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
            (
                lists.iter().flatten().any(|count| *count > MAX_TASKS),
                "A task list in the request has more tasks than a Streams group may have.",
            ),
            (
                self.has_long_text(),
                "An id, a host name or the list of client tags in the request is too long.",
            ),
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

    /// Returns the owned tasks, if the request includes them.
    pub(super) fn owned_tasks(&self) -> Option<Tasks> {
        let mut tasks = Tasks::new();
        for (role, list) in Role::ALL.into_iter().zip(&self.owned) {
            tasks.extend(list.as_ref()?.iter().map(|task| (role, task.clone())));
        }
        Some(tasks)
    }

    /// Returns the member's updated metadata. Omitted fields keep their previous values.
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
        return refuse(format!("Subtopology {} is defined more than once.", part.id));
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

/// The StreamsGroupHeartbeat response.
pub type HeartbeatResponse = Result<Box<Heartbeat>, Refusal>;

/// A successful heartbeat response. A member that has left gets only its id and epoch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Heartbeat {
    /// The member's id.
    pub member_id: String,
    /// The member's new epoch.
    pub member_epoch: i32,
    /// The heartbeat interval, in milliseconds.
    pub interval_ms: i32,
    /// The interval for reporting task offsets, in milliseconds.
    pub task_offset_interval_ms: i32,
    /// The maximum lag at which a warm-up task can become active.
    pub acceptable_lag: Option<i64>,
    /// Conditions that block the application or ask it to shut down.
    pub status: Vec<Status>,
    /// The member's assignment, or `None` if it is unchanged.
    pub tasks: Option<Tasks>,
    /// If set, the member must upload a description of its topology (KIP-1331) for this topology epoch.
    pub wants_description: Option<i32>,
    /// The current version of the group's interactive query endpoints.
    pub endpoints_epoch: i32,
    /// The partitions that each interactive query endpoint serves, or `None` if they are unchanged.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// The next batch of internal topics to create. Later heartbeats return the other missing topics.
    pub missing_topics: Vec<InternalTopic>,
    /// Whether the broker must create `missing_topics` now, using this member's permissions. To limit
    /// retries, it is false for half a heartbeat interval after each attempt.
    pub creates_topics: bool,
}

/// A group condition that is reported to members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The status code.
    pub code: StatusCode,
    /// The human-readable message.
    pub detail: String,
}

/// A status code. The discriminants match Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum StatusCode {
    /// The group has a newer topology than the member.
    StaleTopology = 0,
    /// Source topics do not exist.
    MissingSourceTopics = 1,
    /// Partition counts are inconsistent.
    IncorrectlyPartitionedTopics = 2,
    /// Changelog or repartition topics do not exist yet.
    MissingInternalTopics = 3,
    /// A member has requested an application shutdown.
    ShutdownApplication = 4,
    /// Task assignment is waiting for a configured delay.
    AssignmentDelayed = 5,
    /// The member lacks client tags that the group config requires.
    MissingClientTags = 6,
}

/// The partitions, by topic, for which a member serves interactive queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointPartitions {
    /// The member's endpoint.
    pub endpoint: Endpoint,
    /// The input partitions of the member's active tasks, by topic.
    pub active: Vec<(String, Vec<i32>)>,
    /// The input partitions of the member's standby and warm-up tasks, by topic.
    pub standby: Vec<(String, Vec<i32>)>,
}

/// A group as StreamsGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Kafka's name for the state.
    pub state: &'static str,
    /// The group's epoch.
    pub epoch: i32,
    /// The target assignment epoch.
    pub target_epoch: i32,
    /// The topology. It includes the partition counts of internal topics once all topics exist.
    pub topology: Option<Topology>,
    /// The topology description that a member sent.
    pub description: Option<Bytes>,
    /// The members.
    pub members: Vec<DescribedMember>,
}

/// A member as StreamsGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member's id.
    pub member_id: String,
    /// The member epoch.
    pub epoch: i32,
    /// The member's metadata.
    pub metadata: MemberMetadata,
    /// The current assignment.
    pub tasks: Tasks,
    /// The target assignment.
    pub target: Tasks,
    /// The changelog offsets that the member's local state stores have reached, by task.
    pub offsets: TaskOffsets,
    /// The changelog end offsets.
    pub end_offsets: TaskOffsets,
}
