//! Mirrors topics, topic configs and ACLs. Normally only the live broker with the lowest id compares this
//! cluster with the source and applies the differences. During a cutover, every broker first waits for the
//! topic changes that it has proxied to the source, and then does one final comparison.

pub(super) mod acls;
mod claims;
pub(super) mod follow;
pub(super) mod local_log;
pub(super) mod logs;
pub(crate) mod proxy;
pub(super) mod requests;

use std::{sync::Arc, time::Duration};

use milena_admin::Error;
use milena_crds::mirror::{MirrorFindings, MirrorPlan, Phase};
use milena_mirror::topics::{blocking_trouble, limit_per_reason};
use milena_peers::Peers;
use milena_reasons::Reason;
use tokio::{task::JoinSet, time::sleep};

use super::{Mirror, write_back};

const PART: &str = "topics";
/// Pause per topic between two comparisons with the source. The total pause is kept between `SHORTEST_PAUSE`
/// and `LONGEST_PAUSE`.
const PAUSE_PER_TOPIC: Duration = Duration::from_millis(2);
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Pause between two comparisons of the local topics with the source's during a cutover or failback.
const PAUSE_DURING_CUTOVER_OR_FAILBACK: Duration = Duration::from_millis(20);

/// Starts the tasks that keep topics in sync, in both directions.
pub(super) fn start(mirror: &Arc<Mirror>, peers: &Arc<Peers>, tasks: &mut JoinSet<()>) {
    mirror.expect_part(PART);
    tasks.spawn(run(mirror.clone(), peers.clone()));
    tasks.spawn(claims::run(mirror.clone()));
    write_back::start(mirror, tasks);
}

async fn run(mirror: Arc<Mirror>, peers: Arc<Peers>) {
    let mut plans = mirror.plan_changes();
    let mut comparer = Comparer {
        follower: follow::Follower::new(mirror.clone(), peers.clone()),
        topic_sync: write_back::topics::TopicSync::new(mirror.clone(), peers),
        found: MirrorFindings {
            waits_for: vec!["waiting for the first comparison of topics with the source".to_owned()],
            ..Default::default()
        },
        mirror,
    };
    loop {
        let plan = plans.borrow_and_update().clone();
        // A change of the mirror's configuration or phase cancels the running comparison of topics. That is
        // safe, because the next comparison finds the same differences.
        tokio::select! {
            () = comparer.act_on(&plan) => {}
            Ok(()) = plans.changed() => {}
        }
    }
}

struct Comparer {
    mirror: Arc<Mirror>,
    follower: follow::Follower,
    topic_sync: write_back::topics::TopicSync,
    /// The result of the last comparison of the local topics with the source's.
    found: MirrorFindings,
}

impl Comparer {
    /// Compares the local topics with the source's, as often as the mirror's current phase requires. Never
    /// returns; the caller cancels it when the mirror's configuration or phase changes.
    async fn act_on(&mut self, plan: &MirrorPlan) {
        match plan.phase {
            // This phase of the cutover must be short, because it blocks clients' transactions. So report the
            // result of the previous topic comparison instead of waiting for a new one. The topics are
            // compared again in the next phase, `Holding`.
            Phase::Draining => self.mirror.note(PART, plan, self.found.clone()),
            Phase::Holding => drop(self.mirror.proxied_topic_changes.write().await),
            Phase::Following | Phase::Here | Phase::Returning => {}
        }
        loop {
            self.found = self.compare(plan).await.unwrap_or_else(|error| source_error_report(&error));
            self.found.troubles = limit_per_reason(std::mem::take(&mut self.found.troubles));
            self.mirror.note(PART, plan, self.found.clone());
            let is_last = matches!(plan.phase, Phase::Holding | Phase::Returning);
            let is_idle = plan.phase == Phase::Here && !plan.keep_source_in_step;
            if is_idle || is_last && self.found.waits_for.is_empty() {
                return std::future::pending().await;
            }
            let topics = u32::try_from(self.mirror.node.view().image.topics.len()).unwrap_or(u32::MAX);
            let usual = PAUSE_PER_TOPIC.saturating_mul(topics).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
            let is_stopped = self.found.troubles.iter().any(|trouble| trouble.stops_cut);
            let pause = match self.found.waits_for.is_empty() || is_stopped {
                true => usual,
                false if is_last => PAUSE_DURING_CUTOVER_OR_FAILBACK,
                // Some topics still differ from the source's. Compare again sooner than usual, because the
                // changes that were just made to them will be visible shortly.
                false => usual / 5,
            };
            sleep(pause).await;
        }
    }

    async fn compare(&mut self, plan: &MirrorPlan) -> milena_admin::Result<MirrorFindings> {
        let (node, image) = (&self.mirror.node, self.mirror.node.view().image.clone());
        let first = image.brokers.iter().find(|(_, broker)| broker.alive).map(|(id, _)| *id);
        let acts = first == Some(node.id) && !image.from_cache;
        match plan.phase {
            Phase::Following | Phase::Draining | Phase::Holding if acts => self.follower.follow(plan).await,
            Phase::Holding => self.follower.check(plan).await,
            Phase::Here | Phase::Returning if acts && plan.keep_source_in_step => {
                self.topic_sync.sync(plan).await
            }
            _ => Ok(MirrorFindings::default()),
        }
    }
}

fn source_error_report(error: &Error) -> MirrorFindings {
    let reason = match error {
        Error::Connect { .. } | Error::Lost { .. } => Reason::SourceUnreachable.as_str(),
        _ => Reason::SourceRefuses.as_str(),
    };
    MirrorFindings {
        waits_for: vec!["waiting for the source's topic list".to_owned()],
        troubles: vec![blocking_trouble(
            reason,
            format!(
                "cannot list the source's topics: {error}. Check the source cluster, and the address and \
                 credentials in spec.source"
            ),
        )],
        ..MirrorFindings::default()
    }
}
