//! Background work.

use std::{
    sync::mpsc::{Receiver, TryRecvError, channel},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use crate::{aside, is_disk_slow};

/// Rate of a background job while requests wait for the disk, in MB per second. It is above 0, because a log
/// that is never compacted fills the disk.
const YIELDING_RATE: u64 = 8;
/// Longest pause of a background job, so that it notices a shutdown.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Pauses a background job that has read or written `bytes`, if requests are waiting for the disk.
pub fn yield_to_clients(bytes: u64) {
    if is_disk_slow() {
        std::thread::sleep(Duration::from_micros(bytes / YIELDING_RATE).min(MAX_PAUSE));
    }
}

/// A recurring job that runs on a blocking thread, at most once at a time.
#[derive(Debug, Default)]
pub struct Job {
    /// A channel that closes when the latest run ends.
    running: Mutex<Option<Receiver<()>>>,
}

impl Job {
    /// Starts `work` unless the previous run is still in progress. Returns whether it was started.
    pub fn start(&mut self, work: impl FnOnce() + Send + 'static) -> bool {
        let running = self.running.get_mut();
        if running.as_ref().is_some_and(|run| run.try_recv() == Err(TryRecvError::Empty)) {
            return false;
        }
        let (sender, receiver) = channel();
        *running = Some(receiver);
        spawn_blocking(move || {
            aside(true, work);
            drop(sender);
        });
        true
    }

    /// Blocks until the run in progress has ended.
    pub fn wait(&mut self) {
        if let Some(run) = self.running.get_mut().take() {
            let _ = aside(true, || run.recv());
        }
    }
}
