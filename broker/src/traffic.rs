//! Records recent throughput for the web console's chart. Sampling two counters every few seconds is cheap,
//! so it runs even while the console is closed.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    time::Duration,
};

use milena_console::Traffic;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::process::BrokerProcess;

/// Sampling interval.
const STEP: Duration = Duration::from_secs(5);
/// Number of throughput samples to keep, which cover the last 10 minutes.
const SAMPLES: usize = 120;
/// Time without traffic after which the byte counters of a client application may be removed.
const ACCOUNT_IDLE_TIME: Duration = Duration::from_secs(300);

/// Bytes received and sent per interval, newest last.
#[derive(Default)]
pub(crate) struct Recorder(Mutex<VecDeque<(u64, u64)>>);

impl Recorder {
    /// Starts sampling the brokers of this process, until the recorder is dropped.
    pub(crate) fn start(process: Arc<dyn BrokerProcess>) -> Arc<Recorder> {
        let recorder = Arc::new(Recorder::default());
        tokio::spawn(close_idle_accounts(Arc::downgrade(&recorder), process.clone()));
        tokio::spawn(record(Arc::downgrade(&recorder), process));
        recorder
    }

    /// Returns the samples in bytes per second.
    pub(crate) fn traffic(&self) -> Traffic {
        let samples = self.0.lock();
        let seconds = STEP.as_secs();
        let (taken, given) = samples.iter().map(|(taken, given)| (taken / seconds, given / seconds)).unzip();
        Traffic { seconds, taken, given }
    }

    fn note(&self, sample: (u64, u64)) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

async fn close_idle_accounts(recorder: Weak<Recorder>, process: Arc<dyn BrokerProcess>) {
    while recorder.strong_count() > 0 {
        sleep(ACCOUNT_IDLE_TIME).await;
        for broker in process.brokers() {
            broker.metrics.accounts.close_idle();
            broker.metrics.replication.remove_deleted(&broker.view().image);
        }
    }
}

async fn record(recorder: Weak<Recorder>, process: Arc<dyn BrokerProcess>) {
    let mut ticks = interval(STEP);
    // Do not catch up on samples missed while the process was paused.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let count = || {
        let brokers = process.brokers();
        let sum = |count: fn(&milena_node::metrics::Metrics) -> u64| {
            brokers.iter().map(|broker| count(&broker.metrics)).sum()
        };
        let (taken, given): (u64, u64) =
            (sum(|metrics| metrics.bytes_in.get()), sum(|metrics| metrics.bytes_out.get()));
        (taken, given)
    };
    ticks.tick().await;
    let mut before = count();
    loop {
        ticks.tick().await;
        let Some(recorder) = recorder.upgrade() else { return };
        let now = count();
        // Use saturating subtraction, because the byte totals of the process decrease when one of its brokers
        // is stopped.
        recorder.note((now.0.saturating_sub(before.0), now.1.saturating_sub(before.1)));
        before = now;
    }
}
