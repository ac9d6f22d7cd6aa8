//! The broker's Prometheus metrics.

mod accounts;
mod memory;
mod mirrors;
mod replication;
mod requests;
mod throttled_clients;

use std::{
    fmt,
    sync::{Arc, atomic::AtomicU64},
    time::Instant,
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

use crate::audit::AuditLog;

pub use accounts::{Accounts, Crossing, Direction, OTHERS};
pub use memory::MemoryMetrics;
pub use mirrors::MirrorMetrics;
pub use replication::PathCounters;
pub use replication::{ReplicationMetrics, ReplicationPath};
pub use requests::{RequestMetrics, RequestStage, RequestTimer};
pub(crate) use throttled_clients::ThrottledClients;

/// Counters and gauges of one broker. They are atomics, so an update on the record path costs nanoseconds.
pub struct Metrics {
    registry: Registry,
    /// Requests by API.
    pub requests: RequestMetrics,
    /// Duration of log flushes.
    pub flush_time: TimeHistogram,
    /// Bytes of record batches received from producers.
    pub bytes_in: Counter,
    /// Bytes of record batches sent to consumers.
    pub bytes_out: Counter,
    /// Bytes in and out by application, topic and zone.
    pub accounts: Arc<Accounts>,
    /// Record batches received from producers.
    pub batches_in: Counter,
    /// Partitions that this broker leads.
    pub leaders: Gauge,
    /// Replicas that this broker hosts.
    pub replicas: Gauge,
    /// Local replicas that are offline because their log failed to open or write.
    pub failed_replicas: Gauge,
    /// Local replicas in which unreadable records were found since startup.
    pub damaged_replicas: Gauge,
    /// Bytes that recovery truncated from logs and kept in `.cut` files.
    pub set_aside_bytes: Gauge,
    /// Log directories that are out of service.
    pub offline_log_directories: Gauge,
    /// Log directories that reject writes, because at most `log.dir.reserved.bytes` are free.
    pub full_log_directories: Gauge,
    /// 1 if the broker's log directories were, or may have been, restored from a snapshot before this start.
    pub restored_from_snapshot: Gauge,
    /// Size in seconds of a suspected forward jump of the wall clock. Retention ignores that much time for
    /// now, so that the jump does not delete records early.
    pub clock_doubted: Gauge,
    /// Seconds by which the clock is ahead of the API server's.
    pub clock_ahead: Gauge,
    /// Logs on disk that belong to no known topic. They are kept but not served.
    pub unknown_logs: Gauge,
    /// Topics with local replicas that lost their KafkaTopic without being deleted.
    pub missing_topics: Gauge,
    /// 1 while restored resources await an administrator's acceptance.
    pub unaccepted_restore: Gauge,
    /// Partitions for which this broker has cached a newer leader and ISR than the API server has, as after
    /// an etcd restore.
    pub older_states: Gauge,
    /// Log compaction metrics.
    pub cleaner: Arc<CleanerMetrics>,
    /// Partitions that this broker leads and that have an out-of-sync replica.
    pub under_replicated: Gauge,
    /// Partitions led here with fewer in-sync replicas than `min.insync.replicas`.
    pub under_min_isr: Gauge,
    /// Under-replicated partitions that this broker leads with exactly `min.insync.replicas` in sync. One
    /// more failure blocks `acks=all` writes.
    pub at_min_isr: Gauge,
    /// Largest follower lag, in records, among the partitions that this broker leads. The true lag can be
    /// higher if a follower has not fetched from this leader yet.
    pub replication_lag: Gauge,
    /// ISR shrinks.
    pub isr_shrinks: Counter,
    /// ISR shrinks that removed a follower that was still connected.
    pub isr_lag_shrinks: Counter,
    /// ISR expansions. Also counts when an existing member's ISR entry is renewed after that broker may have
    /// lost records.
    pub isr_expands: Counter,
    /// Cached fetch sessions.
    pub fetch_sessions: Gauge,
    /// Partitions in all fetch sessions.
    pub fetch_session_partitions: Gauge,
    /// Evicted fetch sessions.
    pub fetch_session_evictions: Counter,
    /// Open connections.
    pub connections: Gauge,
    /// Bytes of responses that clients have not read yet.
    pub queued_response_bytes: Gauge,
    /// Usage of the memory budgets.
    pub memory: MemoryMetrics,
    /// Connections rejected by a connection limit.
    pub refused_connections: Counter,
    /// Connections that closed before the TLS handshake completed.
    pub failed_handshakes: Counter,
    /// Seconds that clients had to wait because of their quotas.
    pub throttled_seconds: Counter<f64, AtomicU64>,
    /// The same time by user and client ID.
    pub(crate) throttled_clients: Arc<ThrottledClients>,
    /// Listeners whose new config in the KafkaCluster was rejected, so that the previous config stays in use.
    pub refused_listeners: Gauge,
    /// Successful authentications.
    pub successful_logins: Counter,
    /// Failed authentications.
    pub failed_logins: Counter,
    /// Connections closed because the client sent a request after its SASL session had expired.
    pub expired_connections: Counter,
    /// The audit log, with its counters of denials and changes.
    pub trail: Arc<AuditLog>,
    /// 1 while the control plane can be reached.
    pub coordination_reachable: Gauge,
    /// Metrics of KafkaMirrors.
    pub mirrors: MirrorMetrics,
    /// Traffic to other brokers.
    pub replication: ReplicationMetrics,
    /// The time at which the counters started.
    pub started_at: Instant,
    coordinators: Family<CoordinatorLabels, Gauge>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CoordinatorLabels {
    keeps: &'static str,
    state: &'static str,
}

/// Log cleaner metrics.
#[derive(Default)]
pub struct CleanerMetrics {
    /// Completed compaction runs.
    pub runs: Counter,
    /// Bytes that compaction runs have read.
    pub bytes_read: Counter,
    /// Bytes that compaction runs have written.
    pub bytes_written: Counter,
    /// How full the log cleaner's dedupe buffer was in the last compaction run, in percent.
    pub map_percent: Gauge,
    /// The highest dirty ratio (the share of a log that is not compacted yet) of any log, in percent.
    pub max_dirty_percent: Gauge,
    /// Logs that are not compacted any more because they are corrupt.
    pub uncleanable_partitions: Gauge,
}

impl CleanerMetrics {
    /// Records a completed compaction run.
    pub fn count(&self, stats: &CleanStats) {
        self.runs.inc();
        self.bytes_read.inc_by(stats.bytes_read);
        self.bytes_written.inc_by(stats.bytes_written);
        self.map_percent.set(i64::try_from(stats.map_percent).unwrap_or(100));
    }

    fn register(&self, registry: &mut Registry) {
        let counters = [
            ("cleaner_runs", "Completed log compaction runs", &self.runs),
            ("cleaner_read_bytes", "Bytes read by log compaction", &self.bytes_read),
            ("cleaner_written_bytes", "Bytes written by log compaction", &self.bytes_written),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let gauges = [
            (
                "cleaner_buffer_percent",
                "Percentage of the log cleaner's dedupe buffer used in the last compaction run",
                &self.map_percent,
            ),
            (
                "cleaner_max_dirty_percent",
                "Highest uncompacted share of any compacted log",
                &self.max_dirty_percent,
            ),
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
    /// Creates and registers all metrics. `apis` yields the key and name of each API.
    pub fn new(apis: impl Iterator<Item = (i16, &'static str)>) -> Metrics {
        let mut registry = Registry::with_prefix("milena");
        let requests = RequestMetrics::register(apis, &mut registry);
        let flush_time = TimeHistogram::default();
        registry.register(
            "flush_duration_seconds",
            "Duration of one pass that flushes logs to disk",
            flush_time.clone(),
        );
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        let bytes_in = counter("produced_bytes", "Bytes of record batches received from producers");
        let bytes_out = counter("fetched_bytes", "Bytes of record batches sent to consumers");
        let batches_in = counter("produced_batches", "Record batches received from producers");
        let isr_shrinks = counter("isr_shrinks", "ISR shrinks of partitions that this broker leads");
        let isr_lag_shrinks = counter("isr_lag_shrinks", "ISR shrinks that removed a connected follower");
        let isr_expands = counter("isr_expands", "ISR expansions of partitions that this broker leads");
        let refused_connections = counter(
            "refused_connections",
            "Connections rejected for exceeding max.connections, max.connections.per.ip, an IP quota or half the open file limit",
        );
        let failed_handshakes =
            counter("failed_tls_handshakes", "Connections that closed before the TLS handshake completed");
        // Named as in Kafka's `kafka.server:type=socket-server-metrics`.
        let successful_logins = counter("successful_authentication", "Successful client authentications");
        let failed_logins = counter("failed_authentication", "Failed client authentications");
        let expired_connections = counter(
            "expired_connections_killed",
            "Connections closed because they were used after their session expired (connections.max.reauth.ms)",
        );
        // The fetch session metrics are named as in Kafka's `kafka.server:type=FetchSessionCache`.
        let fetch_session_evictions =
            counter("incremental_fetch_session_evictions", "Fetch sessions evicted from the cache");
        let mut gauge = |name: &str, help: &str| {
            let gauge = Gauge::default();
            registry.register(name, help, gauge.clone());
            gauge
        };
        let refused_listeners = gauge(
            "refused_listeners",
            "Listeners whose KafkaCluster config was rejected; the previous config stays in use and the log has the reason",
        );
        let leaders = gauge("leader_partitions", "Partitions that this broker leads");
        let replicas = gauge("replicas", "Replicas that this broker hosts");
        let damaged_replicas =
            gauge("damaged_replicas", "Replicas with unreadable records, which are not served");
        let set_aside_bytes =
            gauge("set_aside_bytes", "Bytes that were truncated from logs and saved in .cut files");
        let failed_replicas = gauge("failed_replicas", "Replicas whose log failed to open or to write");
        let offline_log_directories =
            gauge("offline_log_directories", "Log directories out of service: a write or a sync failed");
        let full_log_directories = gauge(
            "full_log_directories",
            "Log directories with at most log.dir.reserved.bytes free, which reject writes",
        );
        let restored_from_snapshot = gauge(
            "restored_from_snapshot",
            "1 if the data was, or may have been, restored from a snapshot or copy before this start",
        );
        let clock_doubted = gauge(
            "clock_doubted_seconds",
            "Seconds that do not count toward retention yet, after a forward clock jump or broker downtime",
        );
        let clock_ahead = gauge(
            "clock_ahead_seconds",
            "Seconds by which this broker's clock is ahead of the API server's; 0 if under 15 minutes",
        );
        let missing_topics = gauge("missing_topics", "Topics that lost their KafkaTopic without a deletion");
        let unaccepted_restore = gauge("unaccepted_restore", "1 while restored resources await acceptance");
        let unknown_logs = gauge("unknown_logs", "Logs on disk that belong to no known topic");
        let help = "Partitions for which this broker has a newer leader and ISR state than the API server, \
                    as after an etcd restore";
        let older_states = gauge("older_states", help);
        let under_replicated = gauge(
            "under_replicated_partitions",
            "Partitions led here with an out-of-sync replica, not counting replicas that are being added",
        );
        let under_min_isr = gauge(
            "under_min_isr_partitions",
            "Partitions led here with fewer in-sync replicas than min.insync.replicas",
        );
        let at_min_isr = gauge(
            "at_min_isr_partitions",
            "Under-replicated partitions led here with exactly min.insync.replicas in-sync replicas",
        );
        let replication_lag = gauge(
            "replication_lag_records",
            "Lower bound of the largest follower lag among partitions led here, in records",
        );
        let fetch_sessions = gauge("num_incremental_fetch_sessions", "Cached fetch sessions");
        let fetch_session_partitions =
            gauge("num_incremental_fetch_partitions_cached", "Partitions of all fetch sessions");
        gauge(
            "fetch_tail_bytes",
            "Always 0, because consumers at the end of a log read from the OS page cache",
        );
        let connections = gauge("connections", "Open connections");
        let help = "Bytes of responses that clients have not read yet (milena.queued.max.response.bytes)";
        let queued_response_bytes = gauge("queued_response_bytes", help);
        let coordination_reachable =
            gauge("coordination_reachable", "1 while the control plane can be reached");
        // In standalone mode, the control plane is in this process.
        coordination_reachable.set(1);
        let cleaner = Arc::<CleanerMetrics>::default();
        cleaner.register(&mut registry);
        let audit_log = Arc::<AuditLog>::default();
        audit_log.register(&mut registry);
        let throttled_seconds = Counter::default();
        let help = "Seconds that clients had to wait because of their quotas";
        registry.register("throttled_seconds", help, throttled_seconds.clone());
        let throttled_clients = Arc::<ThrottledClients>::default();
        registry.register_collector(Box::new(throttled_clients.clone()));
        let coordinators = Family::default();
        let help = "Coordinator partitions that this broker leads, by kind of coordinator and load state";
        registry.register("coordinators", help, coordinators.clone());
        let accounts = Arc::<Accounts>::default();
        registry.register_collector(Box::new(accounts.clone()));
        Metrics {
            mirrors: MirrorMetrics::register(&mut registry),
            replication: ReplicationMetrics::register(&mut registry),
            started_at: Instant::now(),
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
            missing_topics,
            unaccepted_restore,
            older_states,
            under_replicated,
            under_min_isr,
            at_min_isr,
            replication_lag,
            isr_shrinks,
            isr_lag_shrinks,
            isr_expands,
            fetch_sessions,
            fetch_session_partitions,
            fetch_session_evictions,
            connections,
            queued_response_bytes,
            refused_connections,
            failed_handshakes,
            throttled_seconds,
            throttled_clients,
            refused_listeners,
            successful_logins,
            failed_logins,
            expired_connections,
            trail: audit_log,
            coordination_reachable,
            coordinators,
        }
    }

    /// Returns the registry, so that other modules can register their own metrics.
    pub fn registry(&mut self) -> &mut Registry {
        &mut self.registry
    }

    /// Updates the gauges of hosted, leading and failed replicas, and logs the three counts if any of them
    /// changed.
    pub fn show_replicas(&self, broker: i32, hosted: &Hosted) {
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        let (replicas, leaders, failed) = hosted.counts();
        let (replicas, leaders, failed) = (count(replicas), count(leaders), count(failed));
        let before =
            (self.replicas.set(replicas), self.leaders.set(leaders), self.failed_replicas.set(failed));
        if before != (replicas, leaders, failed) {
            info!(broker, replicas, leads = leaders, failed, "hosted partitions changed");
        }
    }

    /// Updates the gauges of damaged replicas and of the bytes that log recovery set aside.
    pub fn update_damage(&self, hosted: &Hosted) {
        let (mut damaged, mut cut_bytes) = (0, 0u64);
        for replica in hosted.replicas() {
            damaged += i64::from(replica.is_damaged());
            cut_bytes = cut_bytes.saturating_add(replica.reader().set_aside_bytes());
        }
        self.damaged_replicas.set(damaged);
        self.set_aside_bytes.set(i64::try_from(cut_bytes).unwrap_or(i64::MAX));
    }

    /// Updates the replication gauges of the partitions that this broker leads.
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

    /// Updates the gauge of coordinator partitions in each load state. `keeps` is the label value for the
    /// kind of coordinator, such as `groups`.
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

    /// Encodes all metrics in the Prometheus text format.
    ///
    /// # Errors
    /// None in practice, because the text is written to memory.
    pub fn text(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

/// Escapes a label value, which `prometheus-client` does not do.
pub fn escape_label(text: &str) -> String {
    // Escape a literal `\x` too. Otherwise a name with a control character and a name that spells out its
    // escape sequence would share a series.
    let text = text.replace("\\x", "\\x5cx").replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    // The Prometheus text format has no escape for other control characters, and some parsers treat them as
    // line ends. Write them as `\xNN`.
    let plain =
        |one: char| if one.is_control() { format!("\\\\x{:02x}", u32::from(one)) } else { one.into() };
    text.chars().map(plain).collect()
}
