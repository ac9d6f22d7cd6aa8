//! Builds StreamsGroupHeartbeat responses, and holds a heartbeat back while the target assignment is
//! computed.

use std::sync::Arc;

use super::Group;
use super::config::GroupConfig;
use super::layout::Layout;
use super::reconcile::{Fenced, Step};
use super::requests::{
    EndpointPartitions, Heartbeat, HeartbeatRequest, HeartbeatResponse, Status, StatusCode,
};
use crate::groups::Error;
use crate::groups::classic::Context;
use crate::groups::consumer::{AWAY, JOINING, Refusal};
use crate::groups::effects::Response;
use crate::groups::log::Record;
use crate::groups::log::streams::{MemberMetadata, Role, StreamsRecord, Tasks, by_subtopology};

/// Maximum time that a heartbeat waits for the assignor. The client's later requests are blocked during the
/// wait.
const MAX_WAIT_MS: i64 = 1_000;
/// Maximum number of internal topics that one heartbeat authorizes, validates and creates. Every member's
/// heartbeat repeats this work until the topics exist.
const TOPICS_PER_HEARTBEAT: usize = 256;
/// Initial and maximum delay before the topology description is requested again. The delay doubles each time,
/// because an application may be configured not to send one.
const DESCRIPTION_WAIT_MS: (i64, i64) = (30_000, 3_600_000);

/// An accepted heartbeat, with the data needed to build its response.
#[derive(Debug)]
pub(super) struct PendingRequest<R> {
    pub(super) token: R,
    pub(super) deadline_ms: i64,
    context: RequestContext,
}

#[derive(Debug)]
struct RequestContext {
    id: Arc<str>,
    version: i16,
    member_epoch: i32,
    endpoints_epoch: i32,
    owned: Option<Tasks>,
    /// Whether the heartbeat includes the member's task offsets. Kafka Streams resends them after a failed
    /// heartbeat. So if they are present, the member may have missed the response that carried its
    /// assignment.
    has_offsets: bool,
    /// Whether this request created the group.
    is_first: bool,
    is_new_endpoint: bool,
}

impl<R> PendingRequest<R> {
    pub(super) fn new(
        request: &HeartbeatRequest,
        id: Arc<str>,
        is_first: bool,
        is_new_endpoint: bool,
        token: R,
        now_ms: i64,
    ) -> Self {
        let context = RequestContext {
            id,
            version: request.version,
            member_epoch: request.member_epoch,
            endpoints_epoch: request.endpoints_epoch,
            owned: request.owned_tasks(),
            has_offsets: request.offsets.is_some(),
            is_first,
            is_new_endpoint,
        };
        Self { token, deadline_ms: now_ms.saturating_add(MAX_WAIT_MS), context }
    }
}

impl<R> Group<R> {
    /// Responds now, or parks the heartbeat while the assignor runs.
    pub(super) fn respond_when_assigned(
        &mut self,
        waiting: PendingRequest<R>,
        mut records: Vec<Record>,
        cx: &mut Context<'_, R>,
    ) {
        if self.assigning.is_some() && waiting.deadline_ms > cx.now_ms {
            self.write(records, cx);
            self.arm(waiting.deadline_ms);
            return self.waiting.push(waiting);
        }
        let response = self.respond(&waiting.context, &mut records, cx);
        self.write(records, cx);
        cx.out.reply_when_committed(&self.group_id, waiting.token, Response::StreamsHeartbeat(response));
    }

    /// Responds to pending requests that are ready or have timed out.
    pub(super) fn respond_to_pending(&mut self, cx: &mut Context<'_, R>) {
        for waiting in std::mem::take(&mut self.waiting) {
            self.respond_when_assigned(waiting, Vec::new(), cx);
        }
    }

    fn respond(
        &mut self,
        context: &RequestContext,
        records: &mut Vec<Record>,
        cx: &Context<'_, R>,
    ) -> HeartbeatResponse {
        let config = cx.config.streams.of(&self.group_id);
        let epoch_before = self.member(&context.id)?.current.epoch;
        let layout = self.layout.clone().filter(|_| epoch_before != AWAY).ok_or(Error::UnknownMemberId)?;
        let has_new_tasks = self.reconcile(context, records, cx)?;
        // After a coordinator change, the first response to a member may have to include its tasks and
        // endpoints again. The tasks are needed if the previous coordinator's last response was lost. The
        // endpoints are needed because endpoint epochs from different coordinators cannot be compared.
        let is_first_here =
            self.sessions.get_mut(&context.id).is_some_and(|session| session.take_is_first_response());
        let member = self.member(&context.id)?;
        let has_endpoint = member.metadata.endpoint.is_some();
        let may_have_missed_tasks = (is_first_here
            || context.member_epoch != epoch_before
            || context.has_offsets)
            && context.owned.as_ref().is_some_and(|owned| !owned.iter().eq(member.current.assigned.keys()));
        let needs_tasks = context.member_epoch == JOINING || has_new_tasks || may_have_missed_tasks;
        let mut heartbeat = Box::new(Heartbeat {
            member_id: context.id.to_string(),
            member_epoch: member.current.epoch,
            interval_ms: config.heartbeat_interval_ms,
            task_offset_interval_ms: config.task_offset_interval_ms,
            acceptable_lag: Some(config.acceptable_lag),
            status: self.status(&member.metadata, context.version, &layout, cx),
            tasks: needs_tasks.then(|| member.current.tasks()),
            missing_topics: layout.missing.iter().take(TOPICS_PER_HEARTBEAT).cloned().collect(),
            ..Heartbeat::default()
        });
        let is_current = member.metadata.topology_epoch == layout.topology.epoch;
        let are_endpoints_new = context.is_new_endpoint || (has_new_tasks && has_endpoint);
        if are_endpoints_new && !context.is_first {
            self.endpoints_epoch = self.endpoints_epoch.wrapping_add(1);
        }
        heartbeat.endpoints_epoch = self.endpoints_epoch;
        if context.endpoints_epoch != self.endpoints_epoch
            || are_endpoints_new
            || (is_first_here && has_endpoint)
        {
            heartbeat.endpoints = Some(self.endpoints(&layout));
        }
        let is_newest = cx.topics.is_some_and(|known| known.version == layout.topics_version);
        if !layout.missing.is_empty() && is_newest && self.creation_due_ms <= cx.now_ms {
            heartbeat.creates_topics = true;
            self.creation_due_ms = cx.now_ms.saturating_add(i64::from(config.heartbeat_interval_ms / 2));
        }
        let lacks_description = cx.config.streams.keeps_descriptions && self.description.is_none();
        if lacks_description && context.version >= 1 && is_current && self.description_due_ms <= cx.now_ms {
            let (first_ms, most_ms) = DESCRIPTION_WAIT_MS;
            heartbeat.wants_description = Some(layout.topology.epoch);
            self.description_wait_ms = (2 * self.description_wait_ms).clamp(first_ms, most_ms);
            self.description_due_ms = cx.now_ms.saturating_add(self.description_wait_ms);
        }
        Ok(heartbeat)
    }

    /// Runs one reconciliation step for a member. Returns whether its tasks changed.
    fn reconcile(
        &mut self,
        context: &RequestContext,
        records: &mut Vec<Record>,
        cx: &Context<'_, R>,
    ) -> Result<bool, Refusal> {
        let (id, state) = (&context.id, &self.state);
        let (current, target) = (&self.member(id)?.current, state.target(id));
        let step = Step {
            target_epoch: state.target_epoch(),
            target: &target,
            owned: context.owned.as_ref(),
            is_held: &|role, task| state.is_held_by_other(id, role, task),
        };
        let next = step.take(current).map_err(|Fenced| {
            let message = "The member is in an unknown state. It must abandon all its tasks and rejoin.";
            Refusal::new(Error::FencedMemberEpoch, message)
        })?;
        let Some(next) = next else { return Ok(false) };
        let has_new_tasks = next.assigned != current.assigned;
        self.put(StreamsRecord::Current(id.clone(), Some(next)), records);
        self.expect_revocation(id, cx);
        Ok(has_new_tasks)
    }

    /// Returns the status entries, with Kafka's order and wording.
    fn status(
        &self,
        member: &MemberMetadata,
        version: i16,
        layout: &Layout,
        cx: &Context<'_, R>,
    ) -> Vec<Status> {
        let mut all = Vec::new();
        let (own, newest) = (member.topology_epoch, layout.topology.epoch);
        if own < newest {
            let detail =
                format!("The member's topology epoch {own} is behind the group's topology epoch {newest}.");
            all.push(Status { code: StatusCode::StaleTopology, detail });
        }
        let is_behind = self.assigning.is_none() && self.state.epoch() > self.state.target_epoch();
        if let Some(why) = self.delay(cx).filter(|_| is_behind) {
            let detail = format!("Assignment delayed due to the configured {why}.");
            all.push(Status { code: StatusCode::AssignmentDelayed, detail });
        }
        all.extend(layout.problem.clone());
        if let Some(id) = &self.shutdown_by {
            let detail = format!(
                "Streams group member {id} encountered a fatal error and requested a shutdown for the entire \
                 application."
            );
            all.push(Status { code: StatusCode::ShutdownApplication, detail });
        }
        if version >= 1 {
            all.extend(missing_tags(member, cx.config.streams.of(&self.group_id)));
        }
        all
    }

    fn endpoints(&self, layout: &Layout) -> Vec<EndpointPartitions> {
        let mut endpoints = Vec::new();
        for member in self.state.members.values() {
            let Some(endpoint) = member.metadata.endpoint.clone() else { continue };
            let (mut active, mut standby) = (Tasks::new(), Tasks::new());
            for (role, task) in member.current.assigned.keys() {
                let tasks = if *role == Role::Active { &mut active } else { &mut standby };
                tasks.insert((Role::Active, task.clone()));
            }
            let (active, standby) = (partitions(&active, layout), partitions(&standby, layout));
            endpoints.push(EndpointPartitions { endpoint, active, standby });
        }
        endpoints
    }
}

fn missing_tags(member: &MemberMetadata, config: &GroupConfig) -> Option<Status> {
    let is_missing = |key: &&str| !member.tags.iter().any(|(own, _)| own == key);
    let missing: Vec<&str> = config.rack_tags.iter().map(String::as_str).filter(is_missing).collect();
    (!missing.is_empty()).then(|| Status {
        code: StatusCode::MissingClientTags,
        detail: format!(
            "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
             'client.tag.<tagKey>' in your Streams config.",
            missing.join(", ")
        ),
    })
}

/// Returns the input partitions of the active tasks, by topic. An input topic that is not copartitioned may
/// have fewer partitions than its subtopology has tasks, so partitions that do not exist are left out.
fn partitions(tasks: &Tasks, layout: &Layout) -> Vec<(String, Vec<i32>)> {
    let mut topics = Vec::new();
    for (id, indexes) in by_subtopology(tasks, Role::Active) {
        for topic in layout.topology.subtopology(id).into_iter().flat_map(|part| part.distinct_inputs()) {
            let count = layout.partitions.get(topic).copied().unwrap_or(0);
            let partitions: Vec<i32> = indexes.iter().copied().take_while(|index| *index < count).collect();
            if !partitions.is_empty() {
                topics.push((topic.to_owned(), partitions));
            }
        }
    }
    topics
}
