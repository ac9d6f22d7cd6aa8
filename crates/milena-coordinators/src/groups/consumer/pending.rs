//! Requests that wait for the target assignment, and their responses.

use std::sync::Arc;

use super::heartbeat::unknown_member;
use super::reconcile::{Fenced, Step};
use super::requests::{AWAY, Heartbeat, HeartbeatResponse, Refusal};
use super::{Group, State};
use crate::groups::Error;
use crate::groups::classic::{Context, JoinResponse};
use crate::groups::effects::Response;
use crate::groups::log::{ConsumerRecord, HeldPartitions, MemberState, Partitions};

/// Maximum time that a request waits for the assignor. The client's later requests are blocked during the
/// wait.
pub(super) const MAX_WAIT_MS: i64 = 1_000;

/// The shortened heartbeat interval for a member that waits for partitions.
const SHORT_HEARTBEAT_INTERVAL_MS: i32 = 500;

/// An accepted request, with the data needed to build its response.
#[derive(Debug)]
pub(super) struct PendingRequest<R> {
    pub(super) id: Arc<str>,
    /// The partitions that the member reports as owned.
    pub(super) owned: Option<Partitions>,
    /// Whether this request changed the subscription.
    pub(super) subscription_changed: bool,
    pub(super) response: ResponseKind,
    pub(super) token: R,
}

#[derive(Debug)]
pub(super) enum ResponseKind {
    /// A ConsumerGroupHeartbeat. The response omits the assignment if it equals `known`, the assignment that
    /// the member already has.
    Heartbeat { known: Option<HeldPartitions> },
    /// A JoinGroup from a classic-protocol member.
    Join,
}

impl<R> PendingRequest<R> {
    pub(super) fn failed(self, error: Error) -> (R, Response) {
        let response = match self.response {
            ResponseKind::Heartbeat { .. } => Response::ConsumerHeartbeat(Err(error.into())),
            ResponseKind::Join => Response::Join(JoinResponse::failed(error, self.id.to_string())),
        };
        (self.token, response)
    }
}

impl<R> Group<R> {
    /// Responds now, or parks the request until the target assignment catches up with the group epoch.
    pub(super) fn respond_when_assigned(
        &mut self,
        waiting: PendingRequest<R>,
        records: Vec<ConsumerRecord>,
        cx: &mut Context<'_, R>,
    ) {
        self.start_work(cx);
        if self.must_wait(&waiting.id) {
            self.write(records, cx);
            let deadline_ms = cx.now_ms.saturating_add(MAX_WAIT_MS);
            self.arm(deadline_ms);
            self.waiting.push((deadline_ms, waiting));
        } else {
            self.respond(waiting, records, cx);
        }
    }

    fn must_wait(&self, id: &str) -> bool {
        let Some(member) = self.state.members.get(id) else { return false };
        let regex = member.metadata.subscription.regex.as_deref();
        self.assigning.is_some() || regex.is_some_and(|regex| !self.state.is_resolved(regex))
    }

    /// Responds to pending requests that are ready or have timed out.
    pub(super) fn respond_to_pending(&mut self, cx: &mut Context<'_, R>) {
        for (deadline_ms, waiting) in std::mem::take(&mut self.waiting) {
            if deadline_ms > cx.now_ms && self.must_wait(&waiting.id) {
                self.waiting.push((deadline_ms, waiting));
            } else {
                self.respond(waiting, Vec::new(), cx);
            }
        }
    }

    fn respond(
        &mut self,
        waiting: PendingRequest<R>,
        mut records: Vec<ConsumerRecord>,
        cx: &mut Context<'_, R>,
    ) {
        let PendingRequest { id, owned, subscription_changed, response: reply, token } = waiting;
        let step = self.reconcile(&id, owned.as_ref(), subscription_changed, &mut records, cx);
        self.write(records, cx);
        let response = match reply {
            ResponseKind::Heartbeat { known } => Response::ConsumerHeartbeat(
                step.and_then(|()| self.heartbeat_response(&id, known.as_ref(), owned.as_ref(), cx)),
            ),
            ResponseKind::Join => Response::Join(match step {
                Ok(()) => self.joined(&id, cx),
                Err(refusal) => JoinResponse::failed(refusal.error, id.to_string()),
            }),
        };
        cx.out.reply_when_committed(&self.group_id, token, response);
    }

    fn heartbeat_response(
        &mut self,
        id: &Arc<str>,
        known: Option<&HeldPartitions>,
        owned: Option<&Partitions>,
        cx: &Context<'_, R>,
    ) -> HeartbeatResponse {
        let member = self.state.members.get(id).ok_or_else(|| unknown_member(id))?;
        let assigned = &member.current.assigned;
        let usual_ms = cx.config.timeouts(&self.group_id).heartbeat_interval_ms;
        let mut interval_ms = usual_ms;
        if member.current.state == MemberState::UnreleasedPartitions || self.is_spare(id) {
            // Shorten the interval, because other members are about to release partitions for this member.
            interval_ms = interval_ms.min(SHORT_HEARTBEAT_INTERVAL_MS);
        }
        if self.assigning.is_none() && self.state.epoch() > self.state.target_epoch() {
            // The assignor has yet to run for the current group epoch. Shorten the heartbeat interval, so
            // that the member's next heartbeat arrives when that run is due.
            let left_ms = self
                .assignment_due_ms(cx)
                .saturating_sub(cx.now_ms)
                .max(i64::from(SHORT_HEARTBEAT_INTERVAL_MS));
            interval_ms = interval_ms.min(i32::try_from(left_ms).unwrap_or(i32::MAX));
        }
        let has_changed = known.map_or(!assigned.is_empty(), |known| known != assigned);
        if has_changed {
            // Do not shorten the heartbeat interval when sending a new assignment, because the member sends a
            // heartbeat anyway once it has applied the assignment. If it sent one earlier, it could receive a
            // second assignment before applying the first. The coordinator would then conclude that the
            // member has given up partitions that it is in fact about to start consuming.
            interval_ms = usual_ms;
        }
        // librdkafka gives up on a response after one heartbeat interval, and does not notice that it missed
        // an assignment. That is a risk if the previous response shortened the member's interval. In that
        // case, repeat the assignment until the member reports owning it.
        if self.shortened_interval.remove(id) && has_changed {
            self.unconfirmed.insert(id.clone());
        }
        if self.unconfirmed.contains(id) && owned == Some(&indexes(assigned)) {
            self.unconfirmed.remove(id);
        }
        let may_have_missed_it = self.unconfirmed.contains(id);
        if interval_ms < usual_ms {
            self.shortened_interval.insert(id.clone());
        }
        Ok(Heartbeat {
            member_id: id.to_string(),
            member_epoch: member.current.epoch,
            interval_ms,
            assignment: (may_have_missed_it || known != Some(assigned)).then(|| indexes(assigned)),
        })
    }

    /// Runs one reconciliation step for a member.
    fn reconcile(
        &mut self,
        id: &Arc<str>,
        owned: Option<&Partitions>,
        subscription_changed: bool,
        records: &mut Vec<ConsumerRecord>,
        cx: &mut Context<'_, R>,
    ) -> Result<(), Refusal> {
        let member = self.state.members.get(id).filter(|member| member.current.epoch != AWAY);
        let member = member.ok_or_else(|| unknown_member(id))?;
        let (state, target) = (&self.state, self.state.target(id));
        let subscription = &member.metadata.subscription;
        let step = Step {
            target_epoch: state.target_epoch(),
            target: &target,
            owned,
            is_subscribed: &|topic_id| is_subscribed(state, subscription, topic_id, cx),
            is_held: &|topic_id, partition| state.is_held(topic_id, partition),
            subscription_changed,
        };
        let next = step.take(&member.current).map_err(|Fenced| {
            Refusal::new(Error::FencedMemberEpoch, "the member must abandon all its partitions and rejoin")
        })?;
        if let Some(next) = next {
            self.put(ConsumerRecord::Current(id.clone(), Some(next)), records);
            self.expect_revocation(id, cx);
        }
        Ok(())
    }
}

/// Returns the partitions without their assignment epochs.
pub(super) fn indexes(held: &HeldPartitions) -> Partitions {
    held.iter().map(|(topic_id, partitions)| (*topic_id, partitions.keys().copied().collect())).collect()
}

fn is_subscribed<R>(
    state: &State,
    subscription: &crate::groups::log::Subscription,
    topic_id: uuid::Uuid,
    cx: &Context<'_, R>,
) -> bool {
    let name = cx.topics.and_then(|known| known.topics.name(topic_id));
    name.is_some_and(|name| state.subscribes_to(subscription, &name))
}
