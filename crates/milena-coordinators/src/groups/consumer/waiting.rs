//! Requests that wait for targets, and their answers.

use std::sync::Arc;

use super::heartbeat::unknown_member;
use super::reconcile::{Fenced, Step};
use super::requests::{AWAY, Heartbeat, HeartbeatResponse, Refusal};
use super::{Group, State};
use crate::groups::Error;
use crate::groups::classic::{Context, JoinResponse};
use crate::groups::effects::Response;
use crate::groups::log::{ConsumerRecord, HeldPartitions, MemberState, Partitions};

/// How long a request waits for an assignor at most. Others that its client sends wait behind it.
pub(super) const MAX_WAIT_MS: i64 = 1_000;

/// How soon a member asks again that waits for partitions of others.
const SOON_MS: i32 = 500;

/// A request whose member is known, and what it needs for its answer.
#[derive(Debug)]
pub(super) struct Waiting<R> {
    pub(super) id: Arc<str>,
    /// What the member says that it has.
    pub(super) owned: Option<Partitions>,
    /// Whether the member has just subscribed to something else.
    pub(super) subscription_changed: bool,
    pub(super) answer: Answer,
    pub(super) token: R,
}

#[derive(Debug)]
pub(super) enum Answer {
    /// To ConsumerGroupHeartbeat. The assignment is left out if the member knows it.
    Heartbeat { known: Option<HeldPartitions> },
    /// To JoinGroup.
    Join,
}

impl<R> Waiting<R> {
    pub(super) fn failed(self, error: Error) -> (R, Response) {
        let response = match self.answer {
            Answer::Heartbeat { .. } => Response::ConsumerHeartbeat(Err(error.into())),
            Answer::Join => Response::Join(JoinResponse::failed(error, self.id.to_string())),
        };
        (self.token, response)
    }
}

impl<R> Group<R> {
    /// Answers a request as soon as the targets are those of the group's epoch.
    pub(super) fn answer_with_targets(
        &mut self,
        waiting: Waiting<R>,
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
            self.answer(waiting, records, cx);
        }
    }

    fn must_wait(&self, id: &str) -> bool {
        let Some(member) = self.state.members.get(id) else { return false };
        let regex = member.metadata.subscription.regex.as_deref();
        self.assigning.is_some() || regex.is_some_and(|regex| !self.state.is_resolved(regex))
    }

    /// Answers those that need not wait any longer.
    pub(super) fn answer_waiting(&mut self, cx: &mut Context<'_, R>) {
        for (deadline_ms, waiting) in std::mem::take(&mut self.waiting) {
            if deadline_ms > cx.now_ms && self.must_wait(&waiting.id) {
                self.waiting.push((deadline_ms, waiting));
            } else {
                self.answer(waiting, Vec::new(), cx);
            }
        }
    }

    fn answer(&mut self, waiting: Waiting<R>, mut records: Vec<ConsumerRecord>, cx: &mut Context<'_, R>) {
        let Waiting { id, owned, subscription_changed, answer, token } = waiting;
        let step = self.reconcile(&id, owned.as_ref(), subscription_changed, &mut records, cx);
        self.write(records, cx);
        let response = match answer {
            Answer::Heartbeat { known } => Response::ConsumerHeartbeat(
                step.and_then(|()| self.told(&id, known.as_ref(), owned.as_ref(), cx)),
            ),
            Answer::Join => Response::Join(match step {
                Ok(()) => self.joined(&id, cx),
                Err(refusal) => JoinResponse::failed(refusal.error, id.to_string()),
            }),
        };
        cx.out.reply_when_committed(&self.group_id, token, response);
    }

    fn told(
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
            // Others are about to give up what it is to have.
            interval_ms = interval_ms.min(SOON_MS);
        }
        if self.assigning.is_none() && self.state.epoch() > self.state.target_epoch() {
            // It hears of its share as soon as there is one.
            let left_ms = self.share_out_due_ms(cx).saturating_sub(cx.now_ms).max(i64::from(SOON_MS));
            interval_ms = interval_ms.min(i32::try_from(left_ms).unwrap_or(i32::MAX));
        }
        let is_news = known.map_or(!assigned.is_empty(), |known| known != assigned);
        if is_news {
            // It comes by itself when it has acted on this. Were it told the next step before that, its report of this one would be
            // taken for having given up what it is only about to take.
            interval_ms = usual_ms;
        }
        // librdkafka waits for an answer for one interval only, and then asks again as if nothing had been lost.
        if self.hurried.remove(id) && is_news {
            self.unconfirmed.insert(id.clone());
        }
        if self.unconfirmed.contains(id) && owned == Some(&indexes(assigned)) {
            self.unconfirmed.remove(id);
        }
        let may_have_missed_it = self.unconfirmed.contains(id);
        if interval_ms < usual_ms {
            self.hurried.insert(id.clone());
        }
        Ok(Heartbeat {
            member_id: id.to_string(),
            member_epoch: member.current.epoch,
            interval_ms,
            assignment: (may_have_missed_it || known != Some(assigned)).then(|| indexes(assigned)),
        })
    }

    /// Lets a member take its next step.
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
            Refusal::new(Error::FencedMemberEpoch, "the member has to give up all that it has and join again")
        })?;
        if let Some(next) = next {
            self.put(ConsumerRecord::Current(id.clone(), Some(next)), records);
            self.expect_revocation(id, cx);
        }
        Ok(())
    }
}

/// The partitions alone, without their epochs.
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
    name.is_some_and(|name| state.wants(subscription, &name))
}
