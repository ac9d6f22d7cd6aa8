//! The task that lets transactions stay open across a cutover, which is called *carrying* them (safety rule
//! 15). A *round* is one cutover attempt.
//!
//! | phase | what it does |
//! |---|---|
//! | Following | delays the start of a round while a transaction cannot be carried, and names that transaction in the status |
//! | Draining | checks the open transactions again, and ends the round at once if one cannot be carried |
//! | Holding | checks the open transactions at the final log end of each partition that this broker leads; only then is the partition ready for the cutover |
//! | Here | keeps the source from committing a carried transaction whose local part this cluster would abort |
//!
//! In every phase, the task also completes commits that are *in doubt*: the source was asked to commit, but
//! the outcome is unknown.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use milena_coordinators::transactions::{Producer, Transaction};
use milena_coordinators_io::OFFSETS_TOPIC;
use milena_crds::{
    mirror::{MirrorFindings, MirrorIssue, MirrorPlan, Phase},
    names::RESOLVE_COMMITS,
};
use milena_mirror::{
    records::{Blocker, LogProducer, OpenTransaction, TransactionIndex, check_transactions},
    topics::{blocking_trouble, first_few, warning_trouble},
    transactions::{
        anchors::is_overdue,
        cutover::{
            first_ending, is_being_ended, is_final_check, is_planned, needs_confirmation, still_blocks,
        },
        scope::involves_source,
    },
};
use milena_reasons::Reason;
use milena_replicas::{Partition, clock::now_ms};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tracing::debug;

use super::{CoordinatorKind, CoordinatorProxy, follow::Unfinished, link::CoordinatorLink};
use crate::{Mirror, records::Slot};

/// Name under which this task adds its findings to the broker's status report for the mirror.
const PART: &str = "open transactions";
/// Interval between checks of open transactions while no cutover is in progress.
const INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks of open transactions while a cutover makes clients wait.
const ROUND_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which the source cluster is asked for its open transactions. The source is asked more often if
/// a transaction may be blocking a cutover.
const SOURCE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a cutover stays delayed after a check last found a transaction that cannot stay open across it.
/// The delay outlasts the transaction, because a producer with short transactions would be missed by some
/// checks.
const FINDING_LIFETIME: Duration = Duration::from_secs(3);
/// Time in milliseconds after which a commit or abort that has not completed delays a cutover.
const SLOW_END_MS: i64 = 2_000;
/// Timeout of one attempt to complete the commits whose outcome at the source is unknown.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// Milliseconds by which a transaction may exceed its timeout, while it waits for its outcome in the source
/// cluster, before the status reports it as overdue. This allows for Kafka checking timeouts only every 10 s.
const OVERDUE_MS: i64 = 15_000;

struct Carrier {
    link: Arc<CoordinatorLink>,
    /// The status message about the open transactions that would make a cutover attempt fail, and when they
    /// were last seen.
    finding: Option<(String, Instant)>,
    source_queried_at: Option<Instant>,
    /// The partitions and log end offsets that were checked in the current phase of this cutover attempt.
    checked: Option<Vec<(Arc<Slot>, i64)>>,
    /// The anchored transactions that are open in this cutover attempt. The cutover removes their anchors.
    anchored: BTreeMap<Arc<str>, Transaction>,
    /// The tasks that watch those transactions at the source after the cutover.
    watchers: JoinSet<()>,
}

/// A partition's log end offset and transactional producers, read before the transaction coordinators are
/// asked for their open transactions.
struct Snapshot {
    slot: Arc<Slot>,
    end: i64,
    producers: Vec<LogProducer>,
}

/// Returns the task that lets open transactions continue across a cutover. It runs until it is dropped. Call
/// [`super::follow`] for the mirror first.
pub(crate) fn carry_transactions(
    relay: &CoordinatorProxy,
    mirror: &Arc<Mirror>,
) -> impl Future<Output = ()> + use<> {
    mirror.expect_part(PART);
    let (link, mut plans) = (relay.link(&mirror.name), mirror.plan_changes());
    async move {
        let Some(link) = link else { return };
        let mut carrier = Carrier {
            link: link.clone(),
            finding: None,
            source_queried_at: None,
            checked: None,
            anchored: BTreeMap::new(),
            watchers: JoinSet::new(),
        };
        let check = async {
            loop {
                let plan = plans.borrow_and_update().clone();
                tokio::select! {
                    () = carrier.act_on(&plan) => {}
                    _ = plans.changed() => {}
                }
            }
        };
        tokio::select! {
            () = check => {}
            () = recover_commits(&link) => {}
        }
    }
}

async fn recover_commits(link: &CoordinatorLink) {
    loop {
        let mut in_doubt = slow_ends(link, 0);
        in_doubt.retain(|(_, is_in_doubt)| *is_in_doubt);
        let attempts: Vec<_> = in_doubt.iter().map(|(id, _)| link.recover_commit(id)).collect();
        // Ignore the results. The next iteration retries a failed commit, and the mirror's status reports a
        // commit whose outcome stays unknown.
        let _ = timeout(RECOVERY_TIMEOUT, join_all(attempts)).await;
        let source_serves = link.stage().accepts_source_state();
        let due = link
            .anchored_ids(|one| one.has_blank_anchor() || (source_serves && is_overdue(one, 0, now_ms())));
        let _ = timeout(RECOVERY_TIMEOUT, link.follow_anchors(due)).await;
        sleep(INTERVAL).await;
    }
}

/// Returns the transactional ids whose commit or abort has been in progress on this broker for at least
/// `age_ms`. The flag is true if the outcome in the source cluster is unknown.
fn slow_ends(link: &CoordinatorLink, age_ms: i64) -> Vec<(Arc<str>, bool)> {
    let (image, now, mut found) = (link.image(), now_ms(), Vec::new());
    link.relay.coordinators.transactions.act_on_each(&mut |here, _, _| {
        let slow = here.list().filter(|(id, one)| {
            is_being_ended(one)
                && now.saturating_sub(one.updated_ms).max(0) >= age_ms
                && link.owns(&image, CoordinatorKind::Transaction, id)
                && involves_source(one, link.is_mirrored(&image))
        });
        found.extend(slow.map(|(id, one)| (id.clone(), one.is_in_doubt)));
    });
    found.sort();
    found
}

impl Carrier {
    async fn act_on(&mut self, plan: &MirrorPlan) {
        self.checked = None;
        if plan.phase != Phase::Following {
            self.finding = None;
        }
        if plan.phase != Phase::Holding {
            let anchored = std::mem::take(&mut self.anchored);
            if plan.phase == Phase::Here && !plan.without_source {
                for (id, carried) in anchored {
                    self.watchers.spawn(self.link.clone().watch_carried(id, carried));
                }
            }
        }
        if matches!(plan.phase, Phase::Here | Phase::Returning) {
            loop {
                while self.watchers.try_join_next().is_some() {}
                let troubles = self.check_unknown_outcomes(&[]).into_iter().collect();
                self.link.mirror.note(PART, plan, MirrorFindings { troubles, ..MirrorFindings::default() });
                sleep(INTERVAL).await;
            }
        }
        self.report(plan, Some("open transactions are being checked".to_owned()));
        loop {
            // Outside a cutover, limit how long the check may take. Otherwise an unresponsive source would
            // hold up the status report, which lists the commits whose outcome is unknown.
            let limit = if plan.phase == Phase::Following { SOURCE_INTERVAL } else { Duration::MAX };
            let unfinished =
                timeout(limit, self.check(plan)).await.ok().and_then(Result::err).map(|why| why.reason);
            if let Some(reason) = &unfinished {
                debug!(mirror = plan.name, reason, "cannot check open transactions; retrying");
            }
            if plan.phase == Phase::Holding {
                self.anchored.extend(self.link.anchored_transactions(|one| one.usable_anchor().is_some()));
            }
            self.report(plan, unfinished);
            sleep(if plan.phase == Phase::Following { INTERVAL } else { ROUND_INTERVAL }).await;
        }
    }

    fn report(&mut self, plan: &MirrorPlan, unfinished: Option<String>) {
        let (mut report, is_in_round) = (MirrorFindings::default(), plan.phase != Phase::Following);
        self.finding.take_if(|(_, seen)| !is_in_round && seen.elapsed() >= FINDING_LIFETIME);
        if let Some((message, _)) = &self.finding {
            // Report this as a blocking problem only during a cutover attempt. Before that, it is normal for
            // producers to connect directly to the source.
            let reason = Reason::TransactionsAtSource.to_string();
            report.troubles.push(MirrorIssue { reason, message: message.clone(), stops_cut: is_in_round });
            report.waits_for.push(message.clone());
        }
        if is_in_round {
            report.waits_for.extend(unfinished);
        } else {
            self.report_slow_ends(&mut report);
        }
        self.link.mirror.note(PART, plan, report);
    }

    /// Forgets the unknown outcomes of transactions that have ended, and returns a problem that lists the rest.
    fn check_unknown_outcomes(&self, in_doubt: &[(Arc<str>, bool)]) -> Option<MirrorIssue> {
        let anchored = self.link.anchored_ids(|_| true);
        let mut unknown = self.link.unknown_outcomes.lock();
        unknown.retain(|id, _| anchored.contains(id) || in_doubt.iter().any(|(other, _)| other == id));
        if unknown.is_empty() {
            return None;
        }
        let commits = unknown.iter().map(|(id, token)| format!("{id} (token {token})"));
        let message = format!(
            "the source does not show whether it committed the transactions of these transactional ids, so \
             read_committed consumers wait: {}. Unless their producers end them here, wait until they stop writing, and add \
             TOKEN=commit or TOKEN=abort to the annotation {RESOLVE_COMMITS}. If you are unsure, commit: that may duplicate \
             records, but discards none",
            first_few(commits)
        );
        Some(blocking_trouble(Reason::CommitOutcomeUnknown.as_str(), message))
    }

    fn report_slow_ends(&self, report: &mut MirrorFindings) {
        let (mut in_doubt, decided): (Vec<_>, Vec<_>) =
            slow_ends(&self.link, SLOW_END_MS).into_iter().partition(|(_, is_in_doubt)| *is_in_doubt);
        let mut overdue = self.link.anchored_ids(|one| is_overdue(one, OVERDUE_MS, now_ms()));
        report.troubles.extend(self.check_unknown_outcomes(&in_doubt));
        let unknown = self.link.unknown_outcomes.lock();
        overdue.retain(|id| !unknown.contains_key(id));
        in_doubt.retain(|(id, _)| !unknown.contains_key(id));
        drop(unknown);
        if !overdue.is_empty() {
            let message = format!(
                "the transactions of these transactional ids have timed out, but the source has not confirmed their outcome, \
                 so read_committed consumers wait: {}. Check that the source is reachable, or cut over without it",
                first_few(&overdue)
            );
            report.troubles.push(warning_trouble(Reason::TransactionsOverdue.as_str(), message));
        }
        let names = |ends: &[(Arc<str>, bool)]| first_few(ends.iter().map(|(id, _)| id));
        if !in_doubt.is_empty() {
            let message = format!(
                "the source has not confirmed the commit of these transactional ids, so read_committed consumers wait: {}. \
                 Check that the source is reachable and that the mirror may write to these ids",
                names(&in_doubt)
            );
            report.waits_for.push(message.clone());
            report.troubles.push(warning_trouble(Reason::CommitsInDoubt.as_str(), message));
        }
        if !decided.is_empty() {
            report.waits_for.push(format!(
                "waiting for the commit or abort markers of these transactional ids: {}",
                names(&decided)
            ));
        }
    }

    /// Returns whether the open transactions need no further check in this phase. In `Draining`, one check is
    /// enough. In `Holding`, the check must be repeated if a partition has new records or a new leader epoch.
    fn is_checked(&self, plan: &MirrorPlan, slots: &[Arc<Slot>]) -> bool {
        let is_unchanged = |(slot, (checked, end)): (&Arc<Slot>, &(Arc<Slot>, i64))| {
            Arc::ptr_eq(slot, checked) && slot.replica.reader().log_end_offset() == *end
        };
        self.checked.as_ref().is_some_and(|checked| match plan.phase {
            Phase::Holding => checked.len() == slots.len() && slots.iter().zip(checked).all(is_unchanged),
            phase => phase == Phase::Draining,
        })
    }

    async fn check(&mut self, plan: &MirrorPlan) -> Result<(), Unfinished> {
        let (link, slots) = (self.link.clone(), self.link.mirror.records.slots());
        if self.is_checked(plan, &slots) {
            return Ok(());
        }
        let snapshots: Vec<Snapshot> = slots.into_iter().filter_map(Snapshot::take).collect();
        let is_routine = plan.phase == Phase::Following && self.finding.is_none();
        let is_source_due =
            !is_routine || self.source_queried_at.is_none_or(|at| at.elapsed() >= SOURCE_INTERVAL);
        let has_open = |snapshot: &Snapshot| snapshot.producers.iter().any(|one| one.open_from.is_some());
        if !is_source_due && !snapshots.iter().any(has_open) {
            return Ok(());
        }
        let here = link.open_here().await?;
        // Compare each partition with the source's list of open transactions only in the cutover's `Holding`
        // phase. In earlier phases, transactions can still begin and end at the source, so the list may not
        // match the log that was read a moment before.
        let is_final = is_final_check(plan);
        let mut source = if is_final { Some(link.open_at_source().await) } else { None };
        let listed = source.as_ref().and_then(|source| source.as_ref().ok()?.as_deref());
        let (here_index, source_index) = (TransactionIndex::new(&here), listed.map(TransactionIndex::new));
        let (mut blockers, mut outcome) = (Vec::new(), Ok(()));
        for Snapshot { slot, end, producers } in &snapshots {
            let (topic, index) = (&*slot.replica.topic, slot.replica.index);
            let at_source = source_index.as_ref().map(|source| source.get(topic, index));
            match check_transactions(producers, here_index.get(topic, index), at_source) {
                Ok(mut placeholders) => {
                    if is_final
                        && let Some(OpenTransaction { id, .. }) = first_ending(here_index.get(topic, index))
                    {
                        let reason = format!("transactional id {id} is still committing or aborting");
                        outcome = Err(Unfinished::because(reason));
                        continue;
                    }
                    if let Some(Err(error)) = &source
                        && needs_confirmation(&placeholders)
                    {
                        outcome = Err(Unfinished::from(error.clone()));
                        continue;
                    }
                    placeholders.retain(|one| is_planned(one, plan.phase));
                    slot.replica.plan_placeholders(placeholders);
                    if is_final {
                        slot.note_transactions_checked(plan.round, *end);
                    }
                }
                Err(found) => {
                    // Read the log's producers again to rule out a false alarm.
                    let now = log_producers(&slot.replica);
                    blockers.extend(found.into_iter().filter(|blocker| still_blocks(blocker, &now)));
                }
            }
        }
        if source.is_none() && !plan.without_source && (is_source_due || !blockers.is_empty()) {
            self.source_queried_at = Some(Instant::now());
            source = Some(link.open_at_source().await);
        }
        let source = source.and_then(Result::ok).flatten().unwrap_or_default();
        if !plan.without_source
            && let Some(message) = self.explain(&blockers, &here, &source, is_final).await
        {
            self.finding = Some((message, Instant::now()));
        }
        outcome?;
        self.checked = Some(snapshots.into_iter().map(|snapshot| (snapshot.slot, snapshot.end)).collect());
        Ok(())
    }

    /// Returns a status message that names the transactions that cannot stay open across the cutover, or
    /// `None` if there are none.
    async fn explain(
        &self,
        blockers: &[Blocker],
        here: &[OpenTransaction],
        source: &[OpenTransaction],
        is_final: bool,
    ) -> Option<String> {
        let (image, known) =
            (self.link.image(), here.iter().map(|one| one.producer.id).collect::<BTreeSet<_>>());
        let unknown = || source.iter().filter(|one| !known.contains(&one.producer.id));
        let (mut direct, mut ended) = (BTreeSet::new(), BTreeSet::new());
        for blocker in blockers {
            match blocker {
                Blocker::EndedAtSource(id) => ended.insert(id.clone()),
                Blocker::Direct(LogProducer { producer, .. }) => {
                    let listed = source.iter().find(|one| one.producer.id == producer.id);
                    direct.insert(
                        listed.map_or_else(|| format!("producer id {}", producer.id), |one| one.id.clone()),
                    )
                }
            };
        }
        if !direct.is_empty() {
            // Also name the blocking transactions in partitions that other brokers lead, because the mirror's
            // status shows only one broker's message.
            let is_mirrored = |one: &&OpenTransaction| {
                one.partitions.keys().any(|name| self.link.topic(&image, name).is_some())
            };
            direct.extend(unknown().filter(is_mirrored).map(|one| one.id.clone()));
        }
        let with_offsets: Vec<String> = unknown()
            .filter(|one| one.partitions.contains_key(OFFSETS_TOPIC))
            .map(|one| one.id.clone())
            .collect();
        if !is_final && !with_offsets.is_empty() && self.link.has_uncarried_offsets().await.unwrap_or(false) {
            direct.extend(with_offsets);
        }
        if !direct.is_empty() {
            return Some(format!(
                "cutover cannot carry over the open transactions of producers that are connected directly to the \
                 source: {}. Point those producers at this cluster, or stop them",
                first_few(&direct)
            ));
        }
        (!ended.is_empty()).then(|| {
            format!(
                "the source has ended the transactions of these ids, which are still open here: {}. Cutover waits until they \
                 end here",
                first_few(&ended)
            )
        })
    }
}

impl Snapshot {
    /// Reads a partition's log end offset and transactional producers. Returns `None` if the log is closed.
    fn take(slot: Arc<Slot>) -> Option<Snapshot> {
        // Read the log end offset before the producers. If a batch arrives between the two reads, the offset
        // no longer matches the log end, so the partition is checked again before it counts as ready for the
        // cutover.
        let end = slot.replica.with_log(|log| log.log_end_offset())?;
        let producers = log_producers(&slot.replica);
        Some(Snapshot { slot, end, producers })
    }
}

/// Returns the transactional producers in a log: those with an open transaction, and those that have
/// committed or aborted one.
fn log_producers(replica: &Partition) -> Vec<LogProducer> {
    let producers = replica.with_log(|log| {
        let all = log.producers().active();
        all.filter(|one| one.current_txn_first_offset.is_some() || one.coordinator_epoch >= 0)
            .map(|one| LogProducer {
                producer: Producer { id: one.producer_id, epoch: one.producer_epoch },
                open_from: one.current_txn_first_offset,
            })
            .collect()
    });
    producers.unwrap_or_default()
}
