//! How fast topics grow.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use milena_admin::{Cluster, Place, Result, Topic};
use tokio::sync::Mutex;

/// A topic's rate is taken over no less than that, or a single record would look like many.
const MIN_SAMPLE_AGE: Duration = Duration::from_secs(2);
/// And over no more: what is older tells nothing of now.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(30);
/// All topics at once are looked at so much more seldom than it takes.
const SAMPLING_REST_FACTOR: u32 = 20;

/// How fast topics grow, by where they ended before.
#[derive(Default)]
pub struct Rates(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    topics: HashMap<String, Sample>,
    /// When all may be looked at again.
    all: Option<Instant>,
}

struct Sample {
    at: Instant,
    /// All its partitions' ends together.
    end: i64,
    rate: Option<f64>,
}

impl Rates {
    /// Records a second of each topic that was looked at twice.
    pub async fn known(&self) -> HashMap<String, f64> {
        let samples = self.0.lock().await;
        let known = |(topic, sample): (&String, &Sample)| Some((topic.clone(), sample.rate?));
        samples.topics.iter().filter_map(known).collect()
    }

    /// Looks where these topics end now.
    pub async fn measure(&self, cluster: &Cluster, topics: &[&Topic], all: bool) -> Result<()> {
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
        for ((topic, _), end) in cluster.offsets(&due, Place::Latest, false).await? {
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
            samples.all =
                Some(at + (begun.elapsed() * SAMPLING_REST_FACTOR).clamp(MIN_SAMPLE_AGE, MAX_SAMPLE_AGE / 2));
        }
        Ok(())
    }
}
