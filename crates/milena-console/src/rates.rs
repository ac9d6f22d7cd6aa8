//! Measures records per second by sampling end offsets.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use milena_admin::{Cluster, OffsetSpec, Result, Topic};
use tokio::sync::Mutex;

/// Shortest window over which a produce rate is measured. In a shorter window, a single record would look
/// like a high rate.
const MIN_SAMPLE_AGE: Duration = Duration::from_secs(2);
/// Age at which a sample of a topic's end offsets is discarded as stale.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(30);
/// Pause between samples of all topics, as a multiple of the time that sampling took.
const SAMPLING_PAUSE_FACTOR: u32 = 20;

/// Produce rates by topic.
#[derive(Default)]
pub(crate) struct Rates(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    topics: HashMap<String, Sample>,
    /// Earliest time to sample all topics again.
    all: Option<Instant>,
}

struct Sample {
    at: Instant,
    /// Sum of the end offsets of the topic's partitions.
    end: i64,
    rate: Option<f64>,
}

impl Rates {
    /// Returns records per second for each topic that was sampled at least twice.
    pub(crate) async fn known(&self) -> HashMap<String, f64> {
        let samples = self.0.lock().await;
        let known = |(topic, sample): (&String, &Sample)| Some((topic.clone(), sample.rate?));
        samples.topics.iter().filter_map(known).collect()
    }

    /// Samples the end offsets of `topics` and updates their produce rates. Pass `all` as true if `topics`
    /// lists every topic of the cluster. Sampling every topic is expensive, so it is skipped if it was last
    /// done too recently.
    pub(crate) async fn measure(&self, cluster: &Cluster, topics: &[&Topic], all: bool) -> Result<()> {
        let mut samples = self.0.lock().await;
        let begun = Instant::now();
        if all && samples.all.is_some_and(|next| begun < next) {
            return Ok(());
        }
        samples.topics.retain(|_, sample| sample.at.elapsed() < MAX_SAMPLE_AGE);
        let is_due = |topic: &&&Topic| {
            samples.topics.get(&topic.name).is_none_or(|sample| sample.at.elapsed() >= MIN_SAMPLE_AGE)
        };
        let due: Vec<Topic> = topics.iter().filter(is_due).map(|topic| (*topic).clone()).collect();
        if due.is_empty() {
            return Ok(());
        }
        let mut ends: HashMap<String, i64> = HashMap::new();
        for ((topic, _), end) in cluster.offsets(&due, OffsetSpec::Latest, false).await? {
            *ends.entry(topic).or_default() += end;
        }
        let at = Instant::now();
        for (topic, end) in ends {
            let before = samples.topics.get(&topic);
            let rate = before.map(|before| {
                let more = u32::try_from(end.saturating_sub(before.end).max(0)).unwrap_or(u32::MAX);
                f64::from(more) / at.duration_since(before.at).as_secs_f64()
            });
            samples.topics.insert(topic, Sample { at, end, rate });
        }
        if all {
            samples.all = Some(
                at + (begun.elapsed() * SAMPLING_PAUSE_FACTOR).clamp(MIN_SAMPLE_AGE, MAX_SAMPLE_AGE / 2),
            );
        }
        Ok(())
    }
}
