//! Request counts and latencies by API and stage.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

use milena_telemetry::TimeHistogram;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

/// A stage of request handling.
#[derive(Clone, Copy, Debug)]
pub enum RequestStage {
    /// The request has been read, and waits for memory or for earlier requests of its connection.
    Queue,
    /// The request's handler is running: it appends to logs, reads from them or looks up data.
    Log,
    /// A produce request waits for the in-sync replicas or the disk.
    Replication,
    /// A request other than Produce is waiting: for new records to fetch, for other group members, or for a
    /// coordinator's write to replicate.
    Wait,
    /// The response is being written to the socket.
    Answer,
}

const STAGE_NAMES: [&str; 5] = ["queue", "log", "replication", "wait", "answer"];

type Labels<const N: usize> = [(&'static str, &'static str); N];

/// Metrics of all APIs. Histograms are created on first use, because most APIs are never called.
pub struct RequestMetrics {
    apis: Vec<ApiMetrics>,
    times: Family<Labels<1>, TimeHistogram>,
    stage_times: Family<Labels<2>, TimeHistogram>,
}

struct ApiMetrics {
    key: i16,
    name: &'static str,
    requests: Counter,
    time: OnceLock<TimeHistogram>,
    stage_times: [OnceLock<TimeHistogram>; STAGE_NAMES.len()],
}

/// Times the stages of one request, starting when its frame was read.
pub struct RequestTimer {
    api_key: Option<i16>,
    read_at: Instant,
    stage_began: Instant,
}

impl RequestTimer {
    /// Starts timing a frame that has just been read.
    pub fn start(frame: &[u8]) -> RequestTimer {
        let now = Instant::now();
        RequestTimer {
            api_key: frame.first_chunk().copied().map(i16::from_be_bytes),
            read_at: now,
            stage_began: now,
        }
    }
}

impl RequestMetrics {
    pub(super) fn register(
        apis: impl Iterator<Item = (i16, &'static str)>,
        registry: &mut Registry,
    ) -> RequestMetrics {
        let (counters, times, stage_times) =
            (Family::<Labels<1>, Counter>::default(), Family::default(), Family::default());
        registry.register("requests", "Requests, by API", counters.clone());
        registry.register(
            "request_duration_seconds",
            "Time from a request to its response, by API",
            times.clone(),
        );
        registry.register(
            "request_stage_duration_seconds",
            "Time that requests spend in each stage of handling, by API and stage",
            stage_times.clone(),
        );
        let apis = apis.map(|(key, name)| ApiMetrics {
            key,
            name,
            requests: counters.get_or_create_owned(&[("api", name)]),
            time: OnceLock::new(),
            stage_times: Default::default(),
        });
        RequestMetrics { apis: apis.collect(), times, stage_times }
    }

    fn of_api(&self, key: Option<i16>) -> Option<&ApiMetrics> {
        self.apis.iter().find(|api| Some(api.key) == key)
    }

    /// Counts a request of the API `key`.
    pub fn count(&self, key: i16) {
        if let Some(api) = self.of_api(Some(key)) {
            api.requests.inc();
        }
    }

    /// Ends `stage` now and starts the next stage.
    pub fn end_stage(&self, timer: &mut RequestTimer, stage: RequestStage) {
        let took = timer.stage_began.elapsed();
        self.add_stage(timer, stage, took);
    }

    /// Records that the request spent the time `took` in `stage`. That time is then not counted toward the
    /// stage that `timer` is currently measuring.
    pub fn add_stage(&self, timer: &mut RequestTimer, stage: RequestStage, took: Duration) {
        timer.stage_began += took;
        let Some(api) = self.of_api(timer.api_key) else { return };
        let Some((time, name)) = api.stage_times.iter().zip(STAGE_NAMES).nth(stage as usize) else { return };
        time.get_or_init(|| self.stage_times.get_or_create_owned(&[("api", api.name), ("stage", name)]))
            .observe(took);
    }

    /// Records the total time once the response is written.
    pub fn end_request(&self, mut timer: RequestTimer) {
        self.end_stage(&mut timer, RequestStage::Answer);
        if let Some(api) = self.of_api(timer.api_key) {
            let time = api.time.get_or_init(|| self.times.get_or_create_owned(&[("api", api.name)]));
            time.observe(timer.stage_began.saturating_duration_since(timer.read_at));
        }
    }
}
