//! Group commit: one thread of a data directory syncs for all that wait. What is asked for while a round is under way
//! goes together in the next one.

mod costs;

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

use crate::{
    dir::Disk,
    error::StorageError,
    log::{FlushTask, Shared},
};
use costs::{Costs, Way};

/// The thread ends when nothing was asked for so long; the next one to ask starts another.
const IDLE: Duration = Duration::from_secs(10);

/// The logs of one directory that are to be synced.
#[derive(Default)]
pub(crate) struct Flusher {
    queue: Mutex<Queue>,
    wake: Condvar,
    /// Told how long each round took.
    pub(crate) listener: OnceLock<Box<dyn Fn(Duration) + Send + Sync>>,
}

#[derive(Default)]
struct Queue {
    /// Those of the next round, each once.
    due: Vec<Arc<Shared>>,
    /// Those whose sealed segments are to be synced, for which nothing waits.
    sealed: Vec<Arc<Shared>>,
    /// Those for which `flush.ms` runs.
    later: BinaryHeap<Reverse<Timed>>,
    /// Whether there is a thread.
    running: bool,
    stopped: bool,
    costs: Costs,
}

/// What the thread does next.
enum Round {
    /// Syncs logs for those that wait.
    Due(Vec<Arc<Shared>>, Costs),
    /// Syncs the sealed segments of one log. Never by way of the whole file system: that would sync what others append to,
    /// and they would wait.
    Sealed(Arc<Shared>),
}

/// A log whose turn comes.
struct Timed {
    at: Instant,
    log: Arc<Shared>,
}

impl Flusher {
    /// Puts a log into the next round.
    pub(crate) fn flush(&self, disk: &Arc<Disk>, log: &Arc<Shared>) {
        if log.flush.asked() {
            return;
        }
        let mut queue = self.queue.lock();
        queue.due.push(log.clone());
        self.wake_thread(&mut queue, disk);
    }

    /// Has the sealed segments of a log synced when nothing waits for a round.
    pub(crate) fn flush_sealed(&self, disk: &Arc<Disk>, log: &Arc<Shared>) {
        if log.flush.asked_for_sealed() {
            return;
        }
        let mut queue = self.queue.lock();
        queue.sealed.push(log.clone());
        self.wake_thread(&mut queue, disk);
    }

    /// Puts a log, whose turn comes by then, into the round that begins at that time.
    pub(crate) fn flush_at(&self, disk: &Arc<Disk>, log: &Arc<Shared>, at: Instant) {
        let mut queue = self.queue.lock();
        let first = queue.later.peek().is_none_or(|Reverse(next)| at < next.at);
        queue.later.push(Reverse(Timed { at, log: log.clone() }));
        if first {
            self.wake_thread(&mut queue, disk);
        }
    }

    /// The thread ends, and no other one begins.
    pub(crate) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stopped = true;
        (queue.due, queue.sealed, queue.later) = (Vec::new(), Vec::new(), BinaryHeap::new());
        self.wake.notify_one();
    }

    /// Wakes the thread that looks at the queue, or starts it.
    fn wake_thread(&self, queue: &mut Queue, disk: &Arc<Disk>) {
        if queue.running {
            self.wake.notify_one();
            return;
        }
        if queue.stopped {
            return;
        }
        let worker = disk.clone();
        let spawned =
            std::thread::Builder::new().name("milena-flush".to_owned()).spawn(move || work(&worker));
        match spawned {
            Ok(_) => queue.running = true,
            // What waits does so until the next append asks; a system without threads has other troubles.
            Err(error) => tracing::error!(%error, "no thread to flush logs; tried again at the next append"),
        }
    }

    /// The next round, once there is something to do; none when the thread is to end.
    fn next(&self) -> Option<Round> {
        let mut queue = self.queue.lock();
        loop {
            queue.move_due(Instant::now());
            if !queue.due.is_empty() {
                return Some(Round::Due(std::mem::take(&mut queue.due), queue.costs));
            }
            if let Some(log) = queue.sealed.pop() {
                return Some(Round::Sealed(log));
            }
            let until = queue.later.peek().map(|Reverse(next)| next.at);
            let timeout = self.wake.wait_until(&mut queue, until.unwrap_or_else(|| Instant::now() + IDLE));
            let idle = timeout.timed_out()
                && queue.due.is_empty()
                && queue.sealed.is_empty()
                && queue.later.is_empty();
            if idle || queue.stopped {
                queue.running = false;
                return None;
            }
        }
    }
}

impl Queue {
    fn move_due(&mut self, now: Instant) {
        while self.later.peek().is_some_and(|Reverse(next)| next.at <= now) {
            let Some(Reverse(Timed { log, .. })) = self.later.pop() else { return };
            log.flush.time_is_up();
            if !log.flush.asked() {
                self.due.push(log);
            }
        }
    }
}

fn work(disk: &Arc<Disk>) {
    while let Some(round) = disk.flusher().next() {
        let begun = Instant::now();
        match round {
            Round::Due(logs, costs) => sync(disk, &logs, costs),
            Round::Sealed(log) => {
                log.flush.sealed_taken();
                each_file(FlushTask::of_sealed(&log));
                log.flush.announce_end();
            }
        }
        if let Some(listener) = disk.flusher().listener.get() {
            listener(begun.elapsed());
        }
    }
}

fn sync(disk: &Disk, logs: &[Arc<Shared>], costs: Costs) {
    // What is appended from here on asks anew: it may not be in this round.
    logs.iter().for_each(|log| log.flush.taken());
    let tasks: Vec<FlushTask> = logs.iter().filter_map(FlushTask::of).collect();
    let files = tasks.iter().map(FlushTask::files).sum();
    let way = costs.way(files, disk.syncs_as_a_whole());
    let begun = Instant::now();
    match way {
        Way::EachFile => each_file(tasks),
        Way::WholeFileSystem => whole_file_system(disk, tasks),
    }
    disk.flusher().queue.lock().costs.note(way, files, begun.elapsed());
    // The last one first: a request waits for its logs in the order in which it wrote them, and is to find all of them
    // done when it wakes up.
    logs.iter().rev().for_each(|log| log.flush.announce_end());
}

/// What goes wrong is kept by the log, and told to what waits for it.
fn each_file(tasks: impl IntoIterator<Item = FlushTask>) {
    for task in tasks {
        let _ = task.run();
    }
}

fn whole_file_system(disk: &Disk, tasks: Vec<FlushTask>) {
    let prepared: Vec<(FlushTask, Result<(), StorageError>)> = tasks
        .into_iter()
        .map(|task| {
            let prepared = task.prepare();
            (task, prepared)
        })
        .collect();
    match disk.sync_all() {
        Ok(()) => {}
        // Whose write was lost is not known, and it is told once: a sync of each file would not find it in a log that is not
        // in this round.
        Err(error) => return disk.fail(&error.to_string()),
    }
    for (task, prepared) in prepared {
        let _ = task.settle(prepared);
    }
}

impl PartialEq for Timed {
    fn eq(&self, other: &Timed) -> bool {
        self.at == other.at
    }
}

impl Eq for Timed {}

impl PartialOrd for Timed {
    fn partial_cmp(&self, other: &Timed) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Timed {
    fn cmp(&self, other: &Timed) -> std::cmp::Ordering {
        self.at.cmp(&other.at)
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;
    use crate::{
        LogDir, Owner, TopicPartition,
        fs::faulty::{Failure, Op, Plan, mount},
        ids,
    };

    /// Another log's write may be what was lost, and it is told once.
    #[test]
    fn a_file_system_that_finds_no_room_while_it_syncs_is_out_of_service() {
        let folder = tempfile::tempdir().unwrap();
        let mounted = mount(folder.path(), 1);
        let dir = LogDir::open(folder.path(), Owner { cluster_id: None, node_id: 1 }).unwrap();
        let log =
            dir.create_log(&TopicPartition::new("sample", 0), ids::random(), Default::default(), 0).unwrap();
        let failure = Some(Failure { op: Op::Sync, after: 0, errno: Errno::NOSPC });
        mounted.disk(|disk| disk.plan(Plan { failure, ..Plan::default() }));
        whole_file_system(log.shared.disk.get().unwrap(), Vec::new());
        assert!(dir.failure().is_some());
    }
}
