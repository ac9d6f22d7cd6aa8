//! What a broker counts, in the Prometheus text format.

mod accounts;
mod memory;
mod mirrors;
mod requests;

use std::{
    fmt,
    sync::{Arc, atomic::AtomicU64},
};

use milena_replicas::Hosted;
use milena_replication::{Change, Outcome};
use milena_storage::CleanStats;
use milena_telemetry::TimeHistogram;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use tracing::info;

use crate::trail::Trail;

pub use accounts::{Accounts, Crossing, Direction, OTHERS};
pub use memory::MemoryMetrics;
pub use mirrors::MirrorMetrics;
pub use requests::{RequestMetrics, RequestStage, RequestTimer};

/// Counters and gauges of one broker. Each is an atomic: counting costs a record's path nanoseconds.
pub struct Metrics {
    registry: Registry,
    /// Requests by API.
    pub requests: RequestMetrics,
    /// How long syncs of logs take.
    pub flush_time: TimeHistogram,
    /// Bytes of record batches taken from producers.
    pub bytes_in: Counter,
    /// Bytes of record batches given to consumers.
    pub bytes_out: Counter,
    /// The same two by application, topic and zone.
    pub accounts: Arc<Accounts>,
    /// Record batches taken from producers.
    pub batches_in: Counter,
    /// Partitions that this broker leads.
    pub leaders: Gauge,
    /// Replicas that this broker hosts.
    pub replicas: Gauge,
    /// Replicas here that cannot be served: their log failed to open or to write.
    pub failed_replicas: Gauge,
    /// Replicas here with records that were found to be unreadable since the start.
    pub damaged_replicas: Gauge,
    /// Bytes that starts have cut from the ends of logs, and that are kept beside them.
    pub set_aside_bytes: Gauge,
    /// Log directories that are out of service.
    pub offline_log_directories: Gauge,
    /// Log directories in which nothing but the reserve is left.
    pub full_log_directories: Gauge,
    /// 1 where this start found that its data comes from a snapshot, or may.
    pub restored_from_snapshot: Gauge,
    /// Seconds of the clock that do not count for retention yet.
    pub clock_doubted: Gauge,
    /// Seconds by which the clock is ahead of the API server's.
    pub clock_ahead: Gauge,
    /// Logs on disk that no object knows: kept, not served.
    pub unknown_logs: Gauge,
    /// Partitions of which a newer state is remembered than is shown.
    pub older_states: Gauge,
    /// The compaction of logs.
    pub cleaner: Arc<CleanerMetrics>,
    /// Partitions led here of which some replica is not in sync.
    pub under_replicated: Gauge,
    /// Partitions led here with fewer in-sync replicas than `min.insync.replicas`.
    pub under_min_isr: Gauge,
    /// Partitions led here with as many as that and not with all: the next loss stops acks=all.
    pub at_min_isr: Gauge,
    /// Records that the slowest replica of any partition led here lacks at least.
    pub replication_lag: Gauge,
    /// Changes after which fewer replicas were in sync.
    pub isr_shrinks: Counter,
    /// Changes after which more replicas were in sync, or one with another generation of its log.
    pub isr_expands: Counter,
    /// Fetch sessions that are kept.
    pub fetch_sessions: Gauge,
    /// Partitions of all of them.
    pub fetch_session_partitions: Gauge,
    /// Fetch sessions that had to make room for others.
    pub fetch_session_evictions: Counter,
    /// Open connections.
    pub connections: Gauge,
    /// Memory of answers that wait for their clients.
    pub queued_response_bytes: Gauge,
    /// Usage of the memory budgets.
    pub memory: MemoryMetrics,
    /// Connections that had no place.
    pub refused_connections: Counter,
    /// Connections that ended before they were encrypted.
    pub failed_handshakes: Counter,
    /// Seconds that clients had to wait because of their quotas.
    pub throttled_seconds: Counter<f64, AtomicU64>,
    /// Listeners that are not served as they are wanted.
    pub refused_listeners: Gauge,
    /// Clients that have logged in, each time.
    pub successful_logins: Counter,
    /// Logins that were refused.
    pub failed_logins: Counter,
    /// Connections that were used after their login had ended.
    pub expired_connections: Counter,
    /// What clients were refused, and what they changed.
    pub trail: Arc<Trail>,
    /// 1 while the control plane can be reached.
    pub coordination_reachable: Gauge,
    /// KafkaMirrors.
    pub mirrors: MirrorMetrics,
    coordinators: Family<CoordinatorLabels, Gauge>,
}

/// Which coordinators are counted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CoordinatorLabels {
    keeps: &'static str,
    state: &'static str,
}

/// What the cleaner counts.
#[derive(Default)]
pub struct CleanerMetrics {
    /// Cleanings that were finished.
    pub runs: Counter,
    /// Bytes that they read.
    pub bytes_read: Counter,
    /// Bytes that they wrote.
    pub bytes_written: Counter,
    /// How full the last one's memory for keys was, percent.
    pub map_percent: Gauge,
    /// The part of the dirtiest log that is not compacted yet, percent.
    pub max_dirty_percent: Gauge,
    /// Logs that are not compacted any more because they are corrupt.
    pub uncleanable_partitions: Gauge,
}

impl CleanerMetrics {
    /// One more cleaning.
    pub fn count(&self, stats: &CleanStats) {
        self.runs.inc();
        self.bytes_read.inc_by(stats.bytes_read);
        self.bytes_written.inc_by(stats.bytes_written);
        self.map_percent.set(i64::try_from(stats.map_percent).unwrap_or(100));
    }

    fn register(&self, registry: &mut Registry) {
        let counters = [
            ("cleaner_runs", "Cleanings of compacted logs", &self.runs),
            ("cleaner_read_bytes", "Bytes that cleanings read", &self.bytes_read),
            ("cleaner_written_bytes", "Bytes that cleanings wrote", &self.bytes_written),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let gauges = [
            ("cleaner_buffer_percent", "How full the last cleaning's memory for keys was", &self.map_percent),
            ("cleaner_max_dirty_percent", "Uncompacted part of the dirtiest log", &self.max_dirty_percent),
            (
                "uncleanable_partitions",
                "Logs that are not compacted any more because they are corrupt",
                &self.uncleanable_partitions,
            ),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
    }
}

impl Metrics {
    /// All at zero, for the APIs of these keys and names.
    pub fn new(apis: impl Iterator<Item = (i16, &'static str)>) -> Metrics {
        let mut registry = Registry::with_prefix("milena");
        let requests = RequestMetrics::register(apis, &mut registry);
        let flush_time = TimeHistogram::default();
        registry.register("flush_duration_seconds", "Time of one round of syncs of logs", flush_time.clone());
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        let bytes_in = counter("produced_bytes", "Bytes of record batches taken from producers");
        let bytes_out = counter("fetched_bytes", "Bytes of record batches given to consumers");
        let batches_in = counter("produced_batches", "Record batches taken from producers");
        let isr_shrinks = counter("isr_shrinks", "Changes after which fewer replicas were in sync");
        let isr_expands = counter("isr_expands", "Changes after which more replicas were in sync");
        // Kafka's names, of `kafka.server:type=FetchSessionCache`.
        let refused_connections = counter(
            "refused_connections",
            "Connections beyond max.connections, max.connections.per.ip or half of the open files",
        );
        let failed_handshakes =
            counter("failed_tls_handshakes", "Connections that ended before they were encrypted");
        // Kafka's names, of `kafka.server:type=socket-server-metrics`.
        let successful_logins =
            counter("successful_authentication", "Clients that have logged in, each time that they did");
        let failed_logins = counter("failed_authentication", "Logins that were refused");
        let expired_connections = counter(
            "expired_connections_killed",
            "Connections that were used after their login had ended (connections.max.reauth.ms)",
        );
        let fetch_session_evictions =
            counter("incremental_fetch_session_evictions", "Fetch sessions that had to make room for others");
        let mut gauge = |name: &str, help: &str| {
            let gauge = Gauge::default();
            registry.register(name, help, gauge.clone());
            gauge
        };
        let refused_listeners = gauge(
            "refused_listeners",
            "Listeners that are not served as the KafkaCluster asks: the log says why, and those before stay",
        );
        let leaders = gauge("leader_partitions", "Partitions that this broker leads");
        let replicas = gauge("replicas", "Replicas that this broker hosts");
        let damaged_replicas =
            gauge("damaged_replicas", "Replicas with unreadable records, which are not served");
        let set_aside_bytes =
            gauge("set_aside_bytes", "Bytes that starts have cut from logs, kept beside them as .cut files");
        let failed_replicas = gauge("failed_replicas", "Replicas whose log failed to open or to write");
        let offline_log_directories =
            gauge("offline_log_directories", "Log directories out of service: a write or a sync failed");
        let full_log_directories = gauge(
            "full_log_directories",
            "Log directories with no more free than log.dir.reserved.bytes: records are refused",
        );
        let restored_from_snapshot = gauge(
            "restored_from_snapshot",
            "1 where this start found that its data was put back from a snapshot or copy, or may have been",
        );
        let clock_doubted = gauge(
            "clock_doubted_seconds",
            "Time that does not count for retention yet: the clock has jumped ahead, or the broker was off",
        );
        let clock_ahead = gauge(
            "clock_ahead_seconds",
            "By how much the clock is ahead of the API server's, from 15 minutes on",
        );
        let unknown_logs = gauge("unknown_logs", "Logs on disk of topics that no object knows");
        let help = "Partitions of which this broker remembers a newer state than the API server shows";
        let older_states = gauge("older_states", help);
        let under_replicated = gauge(
            "under_replicated_partitions",
            "Partitions led here of which some replica is not in sync; one that is being added does not count",
        );
        let under_min_isr = gauge(
            "under_min_isr_partitions",
            "Partitions led here with fewer in-sync replicas than min.insync.replicas",
        );
        let at_min_isr = gauge(
            "at_min_isr_partitions",
            "Partitions led here with just min.insync.replicas in-sync replicas, and not with all",
        );
        let replication_lag = gauge(
            "replication_lag_records",
            "Records that the slowest replica of any partition led here lacks at least",
        );
        let fetch_sessions = gauge("num_incremental_fetch_sessions", "Fetch sessions that are kept");
        let fetch_session_partitions =
            gauge("num_incremental_fetch_partitions_cached", "Partitions of all fetch sessions");
        gauge("fetch_tail_bytes", "Always 0: readers at the ends of logs read the page cache");
        let connections = gauge("connections", "Open connections");
        let help = "Memory of answers that wait for their clients (milena.queued.max.response.bytes)";
        let queued_response_bytes = gauge("queued_response_bytes", help);
        let coordination_reachable =
            gauge("coordination_reachable", "1 while the control plane can be reached");
        let cleaner = Arc::<CleanerMetrics>::default();
        cleaner.register(&mut registry);
        let trail = Arc::<Trail>::default();
        trail.register(&mut registry);
        let throttled_seconds = Counter::default();
        let help = "Seconds that clients had to wait because of their quotas";
        registry.register("throttled_seconds", help, throttled_seconds.clone());
        let coordinators = Family::default();
        let help =
            "Coordinators, one for each partition led here of a topic that keeps groups or transactions";
        registry.register("coordinators", help, coordinators.clone());
        let accounts = Arc::<Accounts>::default();
        registry.register_collector(Box::new(accounts.clone()));
        Metrics {
            mirrors: MirrorMetrics::register(&mut registry),
            memory: MemoryMetrics::register(&mut registry),
            registry,
            cleaner,
            requests,
            flush_time,
            bytes_in,
            bytes_out,
            accounts,
            batches_in,
            leaders,
            replicas,
            failed_replicas,
            damaged_replicas,
            set_aside_bytes,
            offline_log_directories,
            full_log_directories,
            restored_from_snapshot,
            clock_doubted,
            clock_ahead,
            unknown_logs,
            older_states,
            under_replicated,
            under_min_isr,
            at_min_isr,
            replication_lag,
            isr_shrinks,
            isr_expands,
            fetch_sessions,
            fetch_session_partitions,
            fetch_session_evictions,
            connections,
            queued_response_bytes,
            refused_connections,
            failed_handshakes,
            throttled_seconds,
            refused_listeners,
            successful_logins,
            failed_logins,
            expired_connections,
            trail,
            coordination_reachable,
            coordinators,
        }
    }

    /// Where rooms register figures that they keep themselves.
    pub fn registry(&mut self) -> &mut Registry {
        &mut self.registry
    }

    /// Shows how many replicas there are, and says so where that has changed.
    pub fn show_replicas(&self, broker: i32, hosted: &Hosted) {
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        let (replicas, leaders, failed) = hosted.counts();
        let (replicas, leaders, failed) = (count(replicas), count(leaders), count(failed));
        let before =
            (self.replicas.set(replicas), self.leaders.set(leaders), self.failed_replicas.set(failed));
        if before != (replicas, leaders, failed) {
            info!(broker, replicas, leads = leaders, failed, "partitions here");
        }
    }

    /// Shows how the partitions that are led here stand.
    pub fn show_replication(&self, hosted: &Hosted) {
        let (mut under_replicated, mut under_min_isr, mut at_min_isr, mut lag) = (0, 0, 0, 0);
        for replica in hosted.replicas().filter(|replica| replica.is_leader()) {
            lag = lag.max(replica.replication_lag());
            if replica.state().is_under_replicated() {
                under_replicated += 1;
                match replica.spare_in_sync() {
                    Some(..0) => under_min_isr += 1,
                    Some(0) => at_min_isr += 1,
                    _ => {}
                }
            }
        }
        self.under_replicated.set(under_replicated);
        self.under_min_isr.set(under_min_isr);
        self.at_min_isr.set(at_min_isr);
        self.replication_lag.set(lag);
    }

    /// Shows how many coordinators there are that keep such things, by state.
    pub fn show_coordinators(&self, keeps: &'static str, by_state: [(&'static str, usize); 3]) {
        for (state, count) in by_state {
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            self.coordinators.get_or_create(&CoordinatorLabels { keeps, state }).set(count);
        }
    }

    /// Counts a change of the ISR that has succeeded.
    pub fn count_isr_change(&self, change: &Change, outcome: Outcome) {
        if outcome == Outcome::Succeeded {
            let shrinks = change.new.isr.len() < change.old.isr.len();
            if shrinks { &self.isr_shrinks } else { &self.isr_expands }.inc();
        }
    }

    /// Everything, as Prometheus reads it.
    ///
    /// # Errors
    /// None that happen: the text is written to memory.
    pub fn text(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

/// A text as the value of a label: `prometheus-client` writes what it is given.
pub fn escape_label(text: &str) -> String {
    // So that a control character and its escape, typed out, stay two series.
    let text = text.replace("\\x", "\\x5cx").replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    // The format has no way to write the others, and readers end a line at some.
    let plain =
        |one: char| if one.is_control() { format!("\\\\x{:02x}", u32::from(one)) } else { one.into() };
    text.chars().map(plain).collect()
}
