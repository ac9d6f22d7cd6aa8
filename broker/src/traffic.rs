//! What this process took and gave in the last minutes, for the page to draw. One sample of two counters every few seconds costs
//! nothing that shows, so the picture is there when somebody opens the page.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    time::Duration,
};

use milena_page::Traffic;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::process::BrokerProcess;

/// Between two samples.
const STEP: Duration = Duration::from_secs(5);
/// Ten minutes.
const SAMPLES: usize = 120;
/// An application's account that has had no bytes for so long may make room for another.
const ACCOUNT_IDLE_TIME: Duration = Duration::from_secs(300);

/// Bytes taken and given in each step, the newest last.
#[derive(Default)]
pub struct Recorder(Mutex<VecDeque<(u64, u64)>>);

impl Recorder {
    /// Begins to count what the brokers of this process do, for as long as somebody holds the recorder.
    pub fn start(process: Arc<dyn BrokerProcess>) -> Arc<Recorder> {
        let recorder = Arc::new(Recorder::default());
        tokio::spawn(close_idle_accounts(Arc::downgrade(&recorder), process.clone()));
        tokio::spawn(record(Arc::downgrade(&recorder), process));
        recorder
    }

    /// What was counted, by second.
    pub fn traffic(&self) -> Traffic {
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
        process.brokers().iter().for_each(|broker| broker.metrics.accounts.close_idle());
    }
}

async fn record(recorder: Weak<Recorder>, process: Arc<dyn BrokerProcess>) {
    let mut ticks = interval(STEP);
    // A process that was paused has no samples of the time between.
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
        // A broker that was stopped takes its counters along.
        recorder.note((now.0.saturating_sub(before.0), now.1.saturating_sub(before.1)));
        before = now;
    }
}
