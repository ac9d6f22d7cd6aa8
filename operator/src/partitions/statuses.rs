//! Writes KafkaTopic statuses concurrently, without delaying partition state writes.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kube::Api;
use kube::api::{Patch, PatchParams};
use milena_controller::StatusWrite;
use milena_crds::names;
use milena_crds::topic::KafkaTopic;
use milena_crds::topic::requests::Remembers as _;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::api::{CARRIED_OUT, MANAGER, within};
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;
use crate::watch::trim;

/// Maximum number of concurrent writes. With 16 writers, the API server handles about 1,000 small writes per
/// second.
const CONCURRENT_STATUS_WRITES: usize = 16;
/// Maximum number of concurrent minor writes, which only report out-of-sync replicas. A failure causes
/// thousands of them, and they must not delay the partition changes that end the failure.
const MINOR_AT_ONCE: usize = 2;
/// Delay of a minor write. A broker restart causes thousands of them, and they become obsolete moments later.
const MINOR_WAIT: Duration = Duration::from_secs(5);
/// Delay after a failed write.
const STATUS_WRITE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Optional fields, which a merge patch must set to null to remove them.
const OPTIONAL: [&str; 3] = ["observedGeneration", "topicId", "topicName"];

/// The pending status writes. There is at most one per topic, because the controller only issues the next
/// write when the previous write is done.
#[derive(Default)]
pub struct Statuses {
    lines: Mutex<Lines>,
    more: Notify,
}

#[derive(Default)]
struct Lines {
    /// Writes that are due.
    due: VecDeque<StatusWrite>,
    /// Minor writes that are due, and run with low concurrency.
    due_minor: VecDeque<StatusWrite>,
    /// Topics with a delayed minor write, ordered by when to evaluate them again.
    minor: VecDeque<(Instant, String)>,
    /// Topics whose delay has passed. Until the given time, their next minor write is not delayed again.
    waited: HashMap<String, Instant>,
}

impl Lines {
    fn put(&mut self, write: StatusWrite, now: Instant) {
        let waited = self.waited.remove(&write.name).is_some_and(|until| now < until);
        match (write.minor, waited) {
            (false, _) => self.due.push_back(write),
            (true, true) => self.due_minor.push_back(write),
            (true, false) => self.minor.push_back((now + MINOR_WAIT, write.name)),
        }
    }

    /// Returns the next write to start, given the number of writes in flight.
    fn next(&mut self, under_way: usize) -> Option<StatusWrite> {
        match under_way {
            ..MINOR_AT_ONCE => self.due.pop_front().or_else(|| self.due_minor.pop_front()),
            MINOR_AT_ONCE..CONCURRENT_STATUS_WRITES => self.due.pop_front(),
            _ => None,
        }
    }

    /// Returns the topics whose delay has passed.
    fn ripe(&mut self, now: Instant) -> Vec<String> {
        let count = self.minor.partition_point(|(until, _)| *until <= now);
        let names: Vec<String> = self.minor.drain(..count).map(|(_, name)| name).collect();
        if !names.is_empty() {
            // Most delayed changes have become obsolete and never come back, so drop their expired entries.
            self.waited.retain(|_, until| now < *until);
            self.waited.extend(names.iter().map(|name| (name.clone(), now + MINOR_WAIT)));
        }
        names
    }
}

impl Statuses {
    /// Queues status writes.
    pub fn put(&self, writes: Vec<StatusWrite>) {
        if !writes.is_empty() {
            let (mut lines, now) = (self.lines(), Instant::now());
            writes.into_iter().for_each(|write| lines.put(write, now));
            drop(lines);
            self.more.notify_one();
        }
    }

    fn next(&self, under_way: usize) -> Option<StatusWrite> {
        self.lines().next(under_way)
    }

    fn lines(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes queued statuses until the task is aborted.
    pub async fn run(self: Arc<Self>, handle: Arc<Handle>, context: Context) {
        let api: Api<KafkaTopic> = Api::namespaced(context.client.clone(), &handle.name.0);
        let mut under_way = FuturesUnordered::new();
        loop {
            let (ripe, next) = {
                let mut lines = self.lines();
                let ripe = lines.ripe(Instant::now());
                (ripe, lines.minor.front().map(|(until, _)| *until))
            };
            judge_anew(&handle, &ripe);
            while let Some(write) = self.next(under_way.len()) {
                under_way.push(carry_out(&context, &api, write));
            }
            tokio::select! {
                Some((name, answer)) = under_way.next() => hand_in(&handle, &name, answer),
                () = self.more.notified(), if under_way.len() < CONCURRENT_STATUS_WRITES => {}
                () = until(next), if next.is_some() => {}
            }
        }
    }
}

async fn until(time: Option<Instant>) {
    if let Some(time) = time {
        tokio::time::sleep_until(time.into()).await;
    }
}

/// Has the controller issue new writes for the statuses that still differ.
fn judge_anew(handle: &Handle, names: &[String]) {
    if !names.is_empty() {
        let mut state = handle.state();
        names.iter().for_each(|name| state.controller.status_done(name));
        drop(state);
        handle.wake_partitions.notify_one();
    }
}

/// Passes the result of a write to the controller.
fn hand_in(handle: &Handle, name: &str, answer: Option<KafkaTopic>) {
    let mut state = handle.state();
    if let Some(topic) = answer {
        state.controller.take_topic_answer(Arc::new(trim(topic).with_open_requests()));
    }
    state.controller.status_done(name);
    drop(state);
    handle.wake_partitions.notify_one();
}

/// Writes one status. On failure it returns None, and the controller evaluates the status again.
async fn carry_out(
    context: &Context,
    api: &Api<KafkaTopic>,
    write: StatusWrite,
) -> (String, Option<KafkaTopic>) {
    let answer = match patch(context, api, &write).await {
        Ok(topic) => Some(topic),
        Err(error) => {
            if !error.is_harmless() {
                tracing::warn!(topic = write.name, %error, "failed to write a KafkaTopic's status");
            }
            // Also wait if the object is gone or leadership was lost; a fast retry would not help.
            tokio::time::sleep(STATUS_WRITE_RETRY_DELAY).await;
            None
        }
    };
    (write.name, answer)
}

async fn patch(context: &Context, api: &Api<KafkaTopic>, write: &StatusWrite) -> Result<KafkaTopic, Error> {
    context.may_write()?;
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let mut status = serde_json::to_value(&write.status)?;
    if let Some(fields) = status.as_object_mut() {
        fields.remove(CARRIED_OUT);
        for name in OPTIONAL {
            fields.entry(name).or_insert(Value::Null);
        }
    }
    if let Some(id) = write.id {
        // Require the resourceVersion, because a concurrent change may have set a different id.
        let annotations = json!({ names::TOPIC_ID: id.as_hyphenated().to_string() });
        let metadata =
            json!({ "uid": write.uid, "resourceVersion": write.version, "annotations": annotations });
        let body = Patch::Merge(json!({ "metadata": metadata }));
        let _: KafkaTopic = within(api.patch(&write.name, &parameters, &body)).await?;
    }
    // Include the UID, so that the API server reports a conflict for a re-created object.
    let body = json!({ "metadata": { "uid": write.uid }, "status": status });
    within(api.patch_status(&write.name, &parameters, &Patch::Merge(body))).await
}

#[cfg(test)]
mod tests {
    use milena_crds::topic::KafkaTopicStatus;

    use super::*;

    fn write(name: &str, minor: bool) -> StatusWrite {
        let status = KafkaTopicStatus::default();
        StatusWrite { name: name.to_owned(), uid: None, status, id: None, version: None, minor }
    }

    #[test]
    fn what_passes_by_itself_is_not_written() {
        let (mut lines, begun) = (Lines::default(), Instant::now());
        lines.put(write("offline", false), begun);
        lines.put(write("behind", true), begun);
        lines.put(write("passing", true), begun + MINOR_WAIT / 2);
        assert_eq!(lines.due.iter().map(|write| write.name.as_str()).collect::<Vec<_>>(), ["offline"]);
        assert!(lines.ripe(begun).is_empty());
        assert_eq!(lines.ripe(begun + MINOR_WAIT), ["behind"]);
        // After the delay, the status still differs.
        lines.put(write("behind", true), begun + MINOR_WAIT);
        // The next write is delayed again.
        lines.put(write("behind", true), begun + MINOR_WAIT);
        assert_eq!((lines.due.len(), lines.due_minor.len()), (1, 1));
        // So is a write for a topic that had nothing to write when its delay passed.
        assert_eq!(lines.ripe(begun + 2 * MINOR_WAIT), ["passing", "behind"]);
        lines.put(write("passing", true), begun + 3 * MINOR_WAIT);
        assert_eq!((lines.due_minor.len(), lines.minor.len()), (1, 1));
        let name = |write: Option<StatusWrite>| write.map(|write| write.name);
        assert_eq!(name(lines.next(CONCURRENT_STATUS_WRITES)), None);
        assert_eq!(name(lines.next(MINOR_AT_ONCE)).as_deref(), Some("offline"));
        assert_eq!(name(lines.next(MINOR_AT_ONCE)), None, "minor writes do not crowd out other writes");
        assert_eq!(name(lines.next(MINOR_AT_ONCE - 1)).as_deref(), Some("behind"));
    }
}
