//! The task that syncs this broker's coordinators with the source in each phase of a mirror, and reports when
//! they are ready for the next phase.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use milena_coordinators::transactions::State;
use milena_coordinators_io::{OFFSETS_TOPIC, Orphans, TRANSACTIONS_TOPIC};
use milena_crds::mirror::{Blocker, MirrorFindings, MirrorIssue, MirrorPlan, Phase, ReadyPartition};
use milena_mirror::{
    coordinators::{OffsetFollower, Stage},
    topics::{blocking_trouble, first_few},
};
use milena_node::topics;
use milena_reasons::Reason;
use milena_replicas::clock::now_ms;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::{
    CoordinatorKind, CoordinatorProxy, follow_groups::keep_first_error, link::CoordinatorLink,
    share_groups::ShareGroups,
};
use crate::Mirror;

/// Name of this task in the mirror's report.
const PART: &str = "groups and transactions";
/// Minimum and maximum interval between comparisons of committed offsets with the source. Within these
/// bounds, the interval is 10 times the duration of the last comparison.
const OFFSETS_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));
/// Interval at which the task checks which groups have members at the source, and syncs the source's
/// transactional ids.
const SURVEY_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between checks of group members after cutover. These checks only report groups that still have
/// members at the source.
const LATE_SURVEY_INTERVAL: Duration = Duration::from_secs(15);
/// Interval between attempts to sync with the source while a cutover or failback makes client requests wait.
const ROUND_INTERVAL: Duration = Duration::from_millis(10);
/// Age in milliseconds at which an open transaction counts as long-running. Such a transaction keeps a
/// failback attempt from starting, or cancels an attempt in progress.
const LONG_TRANSACTION_MS: i64 = 1_000;
/// Time for which a failback stays blocked after a long-running transaction was last seen, because its
/// producer usually begins the next transaction right away.
const LONG_TRANSACTION_MEMORY: Duration = Duration::from_secs(3);
/// Maximum number of groups that a message names.
const NAMED_GROUPS: usize = 10;

/// Why a step of syncing the coordinators with the source has not completed.
#[derive(Debug)]
pub(crate) struct Unfinished {
    pub reason: String,
    /// Whether the failure persists until a user intervenes.
    pub needs_user_action: bool,
}

impl Unfinished {
    pub(crate) fn because(reason: impl Into<String>) -> Unfinished {
        Unfinished { reason: reason.into(), needs_user_action: false }
    }
}

impl From<milena_admin::Error> for Unfinished {
    fn from(error: milena_admin::Error) -> Self {
        Unfinished {
            reason: error.to_string(),
            needs_user_action: error.kafka().is_some() && !error.is_retriable(),
        }
    }
}

/// The state of the task that syncs groups and transactional ids with the source.
struct Follower {
    link: Arc<CoordinatorLink>,
    offsets: OffsetFollower,
    shares: ShareGroups,
    /// Groups whose offsets a failback could not write to the source.
    failback_blockers: Vec<Blocker>,
    orphans: Orphans,
    /// Groups with members that are connected to the source.
    groups_with_source_members: Vec<String>,
    /// The persistent error that keeps offsets from being mirrored.
    refusal: Option<String>,
    surveyed: Option<Instant>,
    /// The partitions of `__consumer_offsets` and `__transaction_state` whose coordinators on this broker
    /// have finished the current phase of the cutover or failback.
    ready: Option<Vec<ReadyPartition>>,
    /// The status message about long-running transactions that would make a failback fail, and when they were
    /// last seen.
    long_transactions: Option<(String, Instant)>,
}

/// Returns the task that syncs groups and transactional ids. It runs until it is dropped.
pub(crate) fn follow(relay: Arc<CoordinatorProxy>, mirror: Arc<Mirror>) -> impl Future<Output = ()> {
    mirror.expect_part(PART);
    let mut plans = mirror.plan_changes();
    let mut follower = Follower {
        link: CoordinatorLink::new(relay, mirror),
        offsets: OffsetFollower::default(),
        shares: ShareGroups::default(),
        failback_blockers: Vec::new(),
        orphans: Orphans::default(),
        groups_with_source_members: Vec::new(),
        refusal: None,
        surveyed: None,
        ready: None,
        long_transactions: None,
    };
    async move {
        loop {
            let plan = plans.borrow_and_update().clone();
            follower.ready = None;
            tokio::select! {
                () = follower.act_on(&plan) => {}
                _ = plans.changed() => {}
            }
            let next = plans.borrow().clone();
            if next.client != plan.client || follower.link.stage() == Stage::Here {
                follower.link.disconnect();
            }
        }
    }
}

impl Follower {
    async fn act_on(&mut self, plan: &MirrorPlan) {
        let stage_of = |link: &CoordinatorLink| link.relay.stage(&link.image(), plan);
        let waits = matches!(stage_of(&self.link), Stage::Draining | Stage::Holding | Stage::Returning);
        self.report(plan, waits.then(|| "waiting for the source's coordinators".to_owned()));
        loop {
            let (stage, began) = (stage_of(&self.link), Instant::now());
            let unfinished = match stage {
                Stage::Following => self.follow_source().await,
                Stage::Draining | Stage::Holding | Stage::Returning => self.get_ready(plan, stage).await,
                Stage::Here => self.serve(plan).await,
                Stage::Unsure => Ok(()),
            };
            let unfinished = unfinished.err();
            if let Some(Unfinished { reason, .. }) = &unfinished {
                debug!(mirror = plan.name, %stage, reason, "groups and transactions are not in sync yet");
            }
            self.refusal =
                unfinished.as_ref().filter(|why| why.needs_user_action).map(|why| why.reason.clone());
            let holds = matches!(stage, Stage::Draining | Stage::Holding | Stage::Returning);
            self.report(plan, unfinished.filter(|_| holds).map(|why| why.reason));
            let (least, most) = OFFSETS_INTERVALS;
            sleep(match stage {
                Stage::Following => (began.elapsed() * 10).clamp(least, most),
                _ if holds && self.refusal.is_none() => ROUND_INTERVAL,
                _ => least,
            })
            .await;
        }
    }

    /// Returns a message that names the long-running transactions that would make a failback fail. A failback
    /// never aborts a transaction, because its producer may be unable to repeat it (Flink cannot after a
    /// checkpoint).
    fn check_long_transactions(&mut self, plan: &MirrorPlan) -> Option<String> {
        let is_here = plan.phase == Phase::Here && plan.keep_source_in_step;
        self.long_transactions.take_if(|(_, seen)| !is_here || seen.elapsed() >= LONG_TRANSACTION_MEMORY);
        if is_here || plan.phase == Phase::Returning {
            let started_by = now_ms().saturating_sub(LONG_TRANSACTION_MS);
            let ids = self
                .link
                .ids_delaying_failback(|one| one.state == State::Ongoing && one.started_ms <= started_by);
            if !ids.is_empty() {
                let message = format!(
                    "failback waits for the open transactions of these transactional ids: {}. Stop their producers, and stop \
                     Flink jobs with a savepoint",
                    first_few(&ids)
                );
                self.long_transactions = Some((message, Instant::now()));
            }
        }
        self.long_transactions.as_ref().map(|(message, _)| message.clone())
    }

    fn report(&mut self, plan: &MirrorPlan, waits_for: Option<String>) {
        let mut troubles = self.link.troubles();
        let long_transactions = self.check_long_transactions(plan);
        if plan.phase == Phase::Returning {
            troubles.extend(
                long_transactions
                    .clone()
                    .map(|message| blocking_trouble(Reason::TransactionsOpen.as_str(), message)),
            );
        }
        troubles.extend(self.refusal.iter().map(|refusal| MirrorIssue {
            reason: Reason::GroupsNotFollowing.to_string(),
            message: format!(
                "cannot mirror groups or transactions: {refusal}. Fix that, or exclude the group from \
                 spec.groups"
            ),
            stops_cut: true,
        }));
        if !self.groups_with_source_members.is_empty() {
            let mut names: Vec<&str> = self.groups_with_source_members.iter().map(String::as_str).collect();
            if names.len() > NAMED_GROUPS {
                names.splice(NAMED_GROUPS.., ["and others"]);
            }
            troubles.push(MirrorIssue {
                reason: Reason::MembersAtSource.to_string(),
                message: format!(
                    "these groups have members that are connected to the source, which a cutover does not \
                     move: {}. Point them at this cluster",
                    names.join(", ")
                ),
                stops_cut: false,
            });
        }
        let blockers = if matches!(plan.phase, Phase::Here | Phase::Returning) {
            self.failback_blockers.clone()
        } else {
            troubles.extend(self.shares.trouble());
            self.shares.blockers()
        };
        let ready = self.ready.clone().unwrap_or_default();
        let waits_for = long_transactions.into_iter().chain(waits_for).collect();
        self.link.mirror.note(
            PART,
            plan,
            MirrorFindings { ready, waits_for, troubles, blockers, ..MirrorFindings::default() },
        );
    }

    fn is_survey_due(&mut self, interval: Duration) -> bool {
        let is_due = self.surveyed.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            self.surveyed = Some(Instant::now());
        }
        is_due
    }

    /// Creates the coordinators' internal topics, which are needed even if no client has used this cluster
    /// yet.
    async fn ensure_topics(&self) -> Result<(), Unfinished> {
        for topic in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC] {
            let made = topics::ensure(&self.link.relay.node, topic).await;
            made.map_err(|refusal| {
                Unfinished::because(format!("cannot create topic {topic}: {}", refusal.message))
            })?;
        }
        Ok(())
    }

    async fn follow_source(&mut self) -> Result<(), Unfinished> {
        self.failback_blockers.clear();
        self.ensure_topics().await?;
        let groups = self.link.locate_groups().await?;
        let mut followed = self.link.follow_offsets(&groups, Some(&mut self.offsets)).await;
        keep_first_error(&mut followed, self.shares.follow(&self.link, &groups, false).await);
        if self.is_survey_due(SURVEY_INTERVAL) {
            self.groups_with_source_members = self.link.survey_members(&groups).await?;
            // Ignore a failure to sync transactional ids. A normal cutover syncs them again and reports any
            // failure. Only a cutover with `--without-source` relies on this periodic sync.
            let _ = self.link.follow_transactional_ids(Stage::Following).await;
        }
        followed.and(groups.complete)
    }

    /// Prepares this broker's coordinators for the next phase of a cutover or failback.
    ///
    /// Only the partitions of `__consumer_offsets` and `__transaction_state` that were loaded before this
    /// call become ready. They stay ready until their leader epochs change.
    async fn get_ready(&mut self, plan: &MirrorPlan, stage: Stage) -> Result<(), Unfinished> {
        let link = self.link.clone();
        let coordinators = &link.relay.coordinators;
        self.ensure_topics().await?;
        let loading = || Unfinished::because("coordinators are still loading");
        let mut loaded = coordinators.transactions.loaded().ok_or_else(loading)?;
        if stage != Stage::Draining {
            loaded.extend(coordinators.groups.loaded().ok_or_else(loading)?);
        }
        if self.ready.as_ref() == Some(&loaded) {
            return Ok(());
        }
        match stage {
            _ if plan.without_source && stage != Stage::Returning => {}
            Stage::Returning => {
                self.check_transactions_ended().await?;
                link.offsets_frozen_in.store(plan.round, Ordering::SeqCst);
                self.failback_blockers = link.write_back_offsets().await?;
            }
            Stage::Holding => {
                let groups = async {
                    let groups = link.locate_groups().await?;
                    let (followed, shares, groups_with_source_members) = tokio::join!(
                        link.follow_offsets(&groups, None),
                        self.shares.follow(&link, &groups, true),
                        link.survey_members(&groups)
                    );
                    followed.and(shares).and(groups.complete).and(groups_with_source_members)
                };
                let (groups, transactions) = tokio::join!(groups, link.follow_transactional_ids(stage));
                self.groups_with_source_members = groups?;
                transactions?;
            }
            _ => link.follow_transactional_ids(stage).await?,
        }
        self.ready = Some(loaded);
        Ok(())
    }

    /// Succeeds if no open transaction delays the failback. Transactions that other brokers coordinate count
    /// too, because they may still commit offsets to this broker's groups. A broker that does not respond is
    /// ignored, because every broker also makes this check for the transactions that it coordinates.
    async fn check_transactions_ended(&self) -> Result<(), Unfinished> {
        let (link, image) = (&self.link, self.link.image());
        let mut ids = link.ids_delaying_failback(|_| true);
        if ids.is_empty() {
            let open = link.open_here().await.unwrap_or_default();
            let open = open.iter().filter(|one| link.delays_failback(&image, &one.id, &one.partitions));
            ids.extend(open.map(|one| Arc::from(one.id.as_str())));
        }
        match ids.is_empty() {
            true => Ok(()),
            false => {
                Err(Unfinished::because(format!("these transactions are still open: {}", first_few(&ids))))
            }
        }
    }

    /// Does the periodic work for groups and transactions after cutover, while this cluster serves the
    /// clients.
    async fn serve(&mut self, plan: &MirrorPlan) -> Result<(), Unfinished> {
        let link = self.link.clone();
        let coordinators = &link.relay.coordinators;
        // Turn the local copies of the source's groups into ordinary groups now. A group is normally
        // converted by its first client request after the cutover, but a group whose members have all died
        // never gets a request.
        let loaded = coordinators.groups.loaded();
        if loaded != self.ready {
            coordinators.groups.act_on_each(&mut |here, now_ms, effects| {
                let image = link.image();
                let groups: Vec<String> = here.list().map(|group| group.group_id).collect();
                for group_id in
                    groups.iter().filter(|id| super::plan_of(&image, CoordinatorKind::Group, id).is_none())
                {
                    here.resume_copy(group_id, now_ms, effects);
                }
            });
            self.ready = loaded;
        }
        if plan.without_source {
            self.groups_with_source_members.clear();
            self.orphans.abort(coordinators, &plan.name).await;
        }
        let interval = if plan.keep_source_in_step { SURVEY_INTERVAL } else { LATE_SURVEY_INTERVAL };
        if !self.failback_blockers.is_empty() || !plan.without_source && self.is_survey_due(interval) {
            let surveyed = async {
                let groups = link.locate_groups().await?;
                let occupied = link.survey_members(&groups).await?;
                let blockers = match plan.keep_source_in_step {
                    true => link.failback_blockers(&groups, &occupied).await?,
                    false => Vec::new(),
                };
                Ok::<_, Unfinished>((occupied, blockers))
            };
            // Ignore errors, because the source may be shut down by now. A failback checks again.
            (self.groups_with_source_members, self.failback_blockers) = surveyed.await.unwrap_or_default();
        }
        Ok(())
    }
}
