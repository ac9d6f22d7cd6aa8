//! Write-back keeps a mirror's source cluster up to date after the cutover. Each partition leader copies its
//! records to the source, at the same offsets, up to the last stable offset.

mod carried;
mod link;
pub(super) mod topics;
mod transaction;
mod writer;

use std::{collections::HashMap, sync::Arc, time::Duration};

use milena_crds::mirror::{Lag, MirrorFindings, MirrorPlan, Phase, ReadyPartition};
use milena_mirror::topics::{blocking_trouble, limit_per_reason, selects_topic};
use milena_reasons::Reason;
use milena_replicas::View;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::sleep,
};
use uuid::Uuid;

use super::Mirror;
use link::WriteBackLink;
use writer::Writer;

const PART: &str = "write-back";
/// Interval between write-back progress reports, and between checks of which partitions this broker leads.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between write-back reports and leadership checks while a failback blocks writes.
const REPORT_INTERVAL_RETURNING: Duration = Duration::from_millis(10);

/// Starts the task that writes local records back to the source while the mirror requires it.
pub(super) fn start(mirror: &Arc<Mirror>, tasks: &mut JoinSet<()>) {
    mirror.expect_part(PART);
    tasks.spawn(run(mirror.clone()));
}

async fn run(mirror: Arc<Mirror>) {
    let mut plans = mirror.plan_changes();
    let mut writers = None;
    loop {
        let plan = plans.borrow_and_update().clone();
        if !plan.keep_source_in_step || !matches!(plan.phase, Phase::Here | Phase::Returning) {
            writers = None;
            mirror.note(PART, &plan, MirrorFindings::default());
            // This cannot fail, because the mirror owns the sender of the watch channel.
            let _ = plans.changed().await;
            continue;
        }
        let writers = writers.get_or_insert_with(|| Writers::new(&mirror));
        writers.follow_view(&plan, mirror.node.view());
        mirror.note(PART, &plan, writers.report(&plan));
        tokio::select! {
            Ok(()) = plans.changed() => {}
            () = sleep(if plan.phase == Phase::Returning { REPORT_INTERVAL_RETURNING } else { REPORT_INTERVAL }) => {}
        }
    }
}

/// One writer for each of the mirror's partitions that this broker leads. Dropping this value stops them.
struct Writers {
    link: Arc<WriteBackLink>,
    tasks: JoinSet<()>,
    /// Writers by topic id and partition index.
    running: HashMap<(Uuid, i32), (Arc<Writer>, AbortHandle)>,
    seen: Option<(Arc<View>, Arc<MirrorPlan>)>,
}

impl Writers {
    fn new(mirror: &Arc<Mirror>) -> Writers {
        Writers {
            link: Arc::new(WriteBackLink::new(mirror.clone())),
            tasks: JoinSet::new(),
            running: HashMap::new(),
            seen: None,
        }
    }

    fn follow_view(&mut self, plan: &Arc<MirrorPlan>, view: Arc<View>) {
        while self.tasks.try_join_next().is_some() {}
        if self.seen.as_ref().is_some_and(|seen| Arc::ptr_eq(&seen.0, &view) && Arc::ptr_eq(&seen.1, plan)) {
            return;
        }
        let mut before = std::mem::take(&mut self.running);
        let topics = view.image.topics.values();
        for topic in
            topics.filter(|it| it.mirror.as_deref() == Some(&plan.name) && selects_topic(plan, &it.name))
        {
            let replicas = view.hosted.topic(topic.id).into_iter().flat_map(|hosted| hosted.open.values());
            for replica in replicas.filter(|it| it.is_leader() && it.state().mirror.is_none()) {
                let key = (topic.id, replica.index);
                let goes_on = before.get(&key).is_some_and(|(writer, _)| writer.is_for(topic, replica));
                let running = goes_on.then(|| before.remove(&key)).flatten().unwrap_or_else(|| {
                    let writer = Arc::new(Writer::new(self.link.clone(), topic.clone(), replica.clone()));
                    (writer.clone(), self.tasks.spawn(writer.run()))
                });
                self.running.insert(key, running);
            }
        }
        before.values().for_each(|(_, task)| task.abort());
        self.seen = Some((view, plan.clone()));
    }

    fn report(&self, plan: &MirrorPlan) -> MirrorFindings {
        let mut report = MirrorFindings::default();
        for ((id, index), (writer, _)) in &self.running {
            let (status, replica) = (writer.status(), &writer.replica);
            let records = status.end.map_or(0, |end| (replica.high_watermark() - end).max(0));
            let seconds = i64::try_from(status.in_sync_at.elapsed().as_secs()).unwrap_or(i64::MAX);
            let lag = Lag { records, seconds: if records > 0 { seconds } else { 0 } };
            report.lag.entry(replica.topic.to_string()).or_default().add(lag);
            if let Some(why) = status.trouble {
                let message = format!("cannot write partition {} back to the source: {why}", replica.name());
                report.troubles.push(blocking_trouble(Reason::SourceNotInStep.as_str(), message));
            } else if plan.phase == Phase::Returning && status.ready_in == Some(plan.round) {
                report.ready.push(ReadyPartition(*id, *index, replica.state().leader_epoch));
            }
        }
        // Clients cannot write while a failback is in progress. So do not let a failback start until every
        // partition's log has been compared with the source's log.
        if self.running.values().any(|(writer, _)| writer.status().end.is_none()) {
            report
                .waits_for
                .push("waiting for the first comparison of partitions with the source".to_owned());
        }
        // Tell the controller explicitly that the failback must wait. The controller may not know yet that a
        // new topic belongs to the mirror, and would then not wait for its partitions.
        if plan.phase == Phase::Returning && report.ready.len() < self.running.len() {
            report.waits_for.push("waiting for records to be written back to the source".to_owned());
        }
        report.troubles = limit_per_reason(report.troubles);
        report
    }
}
