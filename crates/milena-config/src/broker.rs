//! The broker's own settings.

use std::{sync::Arc, time::Duration};

use super::{
    Layers,
    values::{Millionths, Rate, ReplicaSelector, SecurityProtocol, Typed, Values},
};

macro_rules! broker_config {
    ($($(#[$doc:meta])* $field:ident: $type:ty = $name:literal;)*) => {
        /// Settings that the broker acts on; topic defaults are read from `values` when a topic needs them.
        #[derive(Clone, Debug)]
        pub struct BrokerConfig {
            /// All that were set, by name.
            pub values: Arc<Values>,
            /// The same by where they were set.
            pub layers: Arc<Layers>,
            $($(#[$doc])* pub $field: $type,)*
        }

        impl BrokerConfig {
            /// Reads every setting of a broker that was started with these.
            pub fn new(values: Values) -> BrokerConfig {
                BrokerConfig::layered(Layers { start: values, ..Layers::default() })
            }

            /// Reads every setting.
            pub fn layered(layers: Layers) -> BrokerConfig {
                let values = layers.in_force();
                BrokerConfig {
                    $($field: <$type as Typed>::read(values.text($name)),)*
                    values: Arc::new(values),
                    layers: Arc::new(layers),
                }
            }

            /// The names that are read.
            #[cfg(test)]
            const NAMES: &[&str] = &[$($name),*];
        }
    };
}

broker_config! {
    /// Whether everybody may do everything with a resource that no ACL is about.
    allow_everyone: bool = "allow.everyone.if.no.acl.found";
    /// Longest request in bytes.
    max_frame_bytes: usize = "socket.request.max.bytes";
    /// Connections at a time.
    max_connections: usize = "max.connections";
    /// Connections from one address at a time.
    max_connections_per_ip: usize = "max.connections.per.ip";
    /// Bytes of a connection that the system holds for a client to take; -1: as it likes.
    send_buffer: i32 = "socket.send.buffer.bytes";
    /// Bytes of a connection that the system holds until they are read; -1: as it likes.
    receive_buffer: i32 = "socket.receive.buffer.bytes";
    /// Bytes of a connection that are taken from an answer before they can be sent.
    unsent_bytes: u32 = "milena.socket.unsent.bytes";
    /// The same of all connections together.
    queued_unsent_bytes: usize = "milena.queued.max.unsent.bytes";
    /// Bytes of all requests that are read or answered at a time.
    queued_request_bytes: usize = "queued.max.request.bytes";
    /// Bytes of all answers that wait in memory for their clients.
    queued_response_bytes: usize = "milena.queued.max.response.bytes";
    /// How long a connection may be silent.
    max_idle: Duration = "connections.max.idle.ms";
    /// After which time clients have to log in again; 0: never.
    max_reauth: Duration = "connections.max.reauth.ms";
    /// How long a login may take.
    login_time: Duration = "milena.login.timeout.ms";
    /// Between two moments that are written to the bucket.
    backup_interval: Duration = "milena.backup.interval.ms";
    /// How long moments are kept there.
    backup_retention_ms: i64 = "milena.backup.retention.ms";
    /// Connections at a time whose clients have not logged in yet.
    max_pending_logins: usize = "milena.login.max.connections";
    /// Longest message of a login in bytes.
    max_login_bytes: usize = "sasl.server.max.receive.size";
    /// After which time a login is refused.
    failed_login_delay: Duration = "connection.failed.authentication.delay.ms";
    /// How long a part of a request may be on its way.
    request_progress: Duration = "milena.request.progress.ms";
    /// Most bytes that one fetch is answered with.
    fetch_max_bytes: usize = "fetch.max.bytes";
    /// What brokers speak with each other; none: encrypted where clients come encrypted.
    between_brokers: Option<SecurityProtocol> = "security.inter.broker.protocol";
    /// Whether consumers are sent to an in-sync replica in their own rack (KIP-392).
    replica_selector: ReplicaSelector = "replica.selector.class";
    /// Most fetch sessions.
    fetch_session_slots: usize = "max.incremental.fetch.session.cache.slots";
    /// Most partitions of all fetch sessions.
    fetch_session_partitions: usize = "milena.fetch.session.cache.partitions";
    /// Bytes of appended batches that are kept in memory for readers at the ends of logs.
    /// Partitions of a topic that does not say.
    num_partitions: i32 = "num.partitions";
    /// Replicas of a topic that does not say.
    default_replication_factor: i16 = "default.replication.factor";
    /// Whether asking for a topic makes it.
    auto_create_topics: bool = "auto.create.topics.enable";
    /// Whether clients may delete topics.
    delete_topics: bool = "delete.topic.enable";
    /// How often retention is looked after.
    retention_check: Duration = "log.retention.check.interval.ms";
    /// Bytes that are kept free in a log directory; -1: by its size.
    log_dir_reserved: i64 = "log.dir.reserved.bytes";
    /// Bytes of logs on their way to each disk at a time, ahead of any sync; 0: as the kernel likes.
    write_back_in_flight: i64 = "milena.log.writeback.inflight.bytes";
    /// Bytes a second to followers that are not in sync, of replicas that topics name.
    leader_rate: i64 = "leader.replication.throttled.rate";
    /// Bytes a second that are taken as such a follower.
    follower_rate: i64 = "follower.replication.throttled.rate";
    /// Bytes a second from one log directory to another.
    directories_rate: i64 = "replica.alter.log.dirs.io.max.bytes.per.second";
    /// Bytes a second to replicas that are added.
    reassignment_rate: i64 = "milena.reassignment.max.bytes.per.second";
    /// Bytes a second to the bucket.
    remote_copy_rate: i64 = "remote.log.manager.copy.max.bytes.per.second";
    /// Bytes a second from the bucket, for consumers.
    remote_fetch_rate: i64 = "remote.log.manager.fetch.max.bytes.per.second";
    /// How often retention is looked after in the bucket.
    remote_task_interval: Duration = "remote.log.manager.task.interval.ms";
    /// Segments that are copied to the bucket at a time.
    remote_copiers: usize = "remote.log.manager.copier.thread.pool.size";
    /// Ranges that are read from the bucket at a time.
    remote_readers: usize = "remote.log.reader.threads";
    /// How long a fetch that has nothing else waits for the bucket at least.
    remote_fetch_wait: Duration = "remote.fetch.max.wait.ms";
    /// How long a search by time waits for the bucket.
    remote_search_timeout: Duration = "remote.list.offsets.request.timeout.ms";
    /// Bytes of the cache on disk for what was read from the bucket.
    remote_cache_bytes: i64 = "remote.log.index.file.cache.total.size.bytes";
    /// After how many milliseconds a tiered segment with records is sealed.
    remote_segment_ms: i64 = "milena.remote.segment.ms";
    /// For how many milliseconds an object stays that no manifest names any more.
    remote_delete_delay_ms: i64 = "milena.remote.delete.delay.ms";
    /// Whether compacted topics are compacted.
    cleaner_enabled: bool = "log.cleaner.enable";
    /// How often logs to compact are looked for.
    cleaner_backoff: Duration = "log.cleaner.backoff.ms";
    /// Logs that are compacted at a time.
    cleaner_threads: usize = "log.cleaner.threads";
    /// Memory of all cleaner threads for keys, in bytes.
    cleaner_dedupe_bytes: usize = "log.cleaner.dedupe.buffer.size";
    /// How much of that is used.
    cleaner_load_factor: Millionths = "log.cleaner.io.buffer.load.factor";
    /// Memory of all cleaner threads for reading and writing, in bytes.
    cleaner_io_bytes: usize = "log.cleaner.io.buffer.size";
    /// Most bytes a second that all cleaner threads read and write.
    cleaner_rate: Rate = "log.cleaner.io.max.bytes.per.second";
    /// How often recovery points are written.
    recovery_checkpoint: Duration = "log.flush.offset.checkpoint.interval.ms";
    /// How often idle producers are looked for.
    producer_id_expiration_check: Duration = "producer.id.expiration.check.interval.ms";
    /// How long an idle producer's sequences are remembered, in milliseconds.
    producer_id_expiration_ms: i64 = "producer.id.expiration.ms";
    /// How long a follower may be behind and stay in sync, in milliseconds.
    replica_lag_ms: i64 = "replica.lag.time.max.ms";
    /// How long nothing may be heard of a follower that is behind.
    replica_silence: Duration = "milena.replica.silence.max.ms";
    /// Most bytes of one partition that a follower is sent at a time.
    replica_fetch_bytes: usize = "replica.fetch.max.bytes";
    /// Most bytes that a follower is sent at a time.
    replica_response_bytes: usize = "replica.fetch.response.max.bytes";
    /// The highest level of `share.version` that clients may use.
    max_share_version: i16 = "milena.max.share.version";
    /// The same of `streams.version`.
    max_streams_version: i16 = "milena.max.streams.version";
    /// Whether people may change something on the page.
    page_changes: bool = "milena.page.changes";
    /// Names under which they reach it.
    page_hosts: String = "milena.page.hosts";
    /// Partitions of `__consumer_offsets`.
    offsets_topic_partitions: i32 = "offsets.topic.num.partitions";
    /// Replicas of `__consumer_offsets`.
    offsets_topic_replicas: i16 = "offsets.topic.replication.factor";
    /// Segment size of `__consumer_offsets` in bytes.
    offsets_topic_segment_bytes: i64 = "offsets.topic.segment.bytes";
    /// Partitions of `__transaction_state`.
    transactions_topic_partitions: i32 = "transaction.state.log.num.partitions";
    /// Replicas of `__transaction_state`.
    transactions_topic_replicas: i16 = "transaction.state.log.replication.factor";
    /// `min.insync.replicas` of `__transaction_state`.
    transactions_topic_min_isr: i32 = "transaction.state.log.min.isr";
    /// Segment size of `__transaction_state` in bytes.
    transactions_topic_segment_bytes: i64 = "transaction.state.log.segment.bytes";
    /// Longest time that a transaction may ask for, in milliseconds.
    transaction_max_timeout_ms: i32 = "transaction.max.timeout.ms";
    /// How long a transactional id without a transaction is kept, in milliseconds.
    transactional_id_expiration_ms: i64 = "transactional.id.expiration.ms";
    /// Whether a partition asks, when a transaction first writes to it, whether it is part of that.
    transaction_verification: bool = "transaction.partition.verification.enable";
    /// Whether transactions may wait without limit for a coordinator outside (KIP-939).
    two_phase_commit: bool = "transaction.two.phase.commit.enable";
    /// Whether versions of APIs are offered that Kafka may still change.
    unstable_api_versions: bool = "unstable.api.versions.enable";
    /// How long a commit waits until its record is replicated.
    offsets_commit_timeout: Duration = "offsets.commit.timeout.ms";
    /// Longest metadata text of a committed offset, in bytes.
    offset_metadata_max_bytes: usize = "offset.metadata.max.bytes";
    /// How long the offsets of an empty group are kept, in minutes.
    offsets_retention_minutes: i64 = "offsets.retention.minutes";
    /// How often expired offsets are looked for.
    offsets_retention_check: Duration = "offsets.retention.check.interval.ms";
    /// Shortest session timeout that a group member may ask for, in milliseconds.
    group_min_session_timeout_ms: i64 = "group.min.session.timeout.ms";
    /// Longest session timeout that a group member may ask for, in milliseconds.
    group_max_session_timeout_ms: i64 = "group.max.session.timeout.ms";
    /// How long a new group waits for more members, in milliseconds.
    group_initial_rebalance_delay_ms: i64 = "group.initial.rebalance.delay.ms";
    /// Most members of a group.
    group_max_size: usize = "group.max.size";
    /// Least time between two assignments of a group of the consumer protocol, in milliseconds.
    group_consumer_assignment_interval_ms: i64 = "group.consumer.assignment.interval.ms";
    /// Assignors of the consumer protocol, the default first.
    group_consumer_assignors: String = "group.consumer.assignors";
    /// How often members of the consumer protocol are heard of, in milliseconds.
    group_consumer_heartbeat_interval_ms: i64 = "group.consumer.heartbeat.interval.ms";
    /// Most members of a group of the consumer protocol.
    group_consumer_max_size: usize = "group.consumer.max.size";
    /// Which groups go over to another protocol.
    group_consumer_migration: String = "group.consumer.migration.policy";
    /// How often regular expressions are looked up again, in milliseconds.
    group_consumer_regex_refresh_ms: i64 = "group.consumer.regex.refresh.interval.ms";
    /// Session of members of the consumer protocol, in milliseconds.
    group_consumer_session_timeout_ms: i64 = "group.consumer.session.timeout.ms";
    /// Most members of a share group.
    group_share_max_size: usize = "group.share.max.size";
    /// Most share sessions.
    group_share_max_sessions: usize = "group.share.max.share.sessions";
    /// After how many milliseconds a share partition's state is asked for again.
    group_share_initialize_retry_ms: i64 = "group.share.initialize.retry.interval.ms";
    /// Most members of a Streams group.
    group_streams_max_size: usize = "group.streams.max.size";
    /// What keeps the descriptions of Streams topologies; empty: nothing does.
    streams_description_plugin: String = "group.streams.topology.description.plugin.class";
    /// Whether a dead-letter topic is made where it is not there.
    dead_letter_auto_create_topics: bool = "errors.deadletterqueue.auto.create.topics.enable";
    /// What the names of dead-letter topics begin with.
    dead_letter_topic_prefix: String = "errors.deadletterqueue.topic.name.prefix";
    /// Partitions of `__share_group_state`.
    share_state_topic_partitions: i32 = "share.coordinator.state.topic.num.partitions";
    /// Replicas of `__share_group_state`.
    share_state_topic_replicas: i16 = "share.coordinator.state.topic.replication.factor";
    /// `min.insync.replicas` of `__share_group_state`.
    share_state_topic_min_isr: i32 = "share.coordinator.state.topic.min.isr";
    /// Segment size of `__share_group_state` in bytes.
    share_state_topic_segment_bytes: i64 = "share.coordinator.state.topic.segment.bytes";
    /// Changes of a share partition's state between two snapshots of it.
    share_state_updates_per_snapshot: u32 = "share.coordinator.snapshot.update.records.per.snapshot";
    /// How long a change of share state waits until it is replicated.
    share_state_write_timeout: Duration = "share.coordinator.write.timeout.ms";
    /// How often `__share_group_state` is pruned, in milliseconds.
    share_state_prune_interval_ms: i64 = "share.coordinator.state.topic.prune.interval.ms";
    /// How often idle share partitions get a snapshot, in milliseconds.
    share_state_cold_snapshot_interval_ms: i64 = "share.coordinator.cold.partition.snapshot.interval.ms";
}

impl BrokerConfig {
    /// `replica.selector.class` where somebody has set it. Else the zones of the cluster decide.
    pub fn chosen_replica_selector(&self) -> Option<ReplicaSelector> {
        self.values.all().contains_key("replica.selector.class").then_some(self.replica_selector)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_in_the_table_with_a_default_that_reads() {
        for name in BrokerConfig::NAMES {
            let setting = milena_crds::settings::broker_setting(name);
            // Where that one is left out, the listeners decide.
            let has_default = *name != "security.inter.broker.protocol";
            assert_eq!(setting.map(|setting| setting.default.is_some()), Some(has_default), "{name}");
        }
        let config = BrokerConfig::new(Values::default());
        assert_eq!(config.num_partitions, 1);
        assert!(config.auto_create_topics);
        assert_eq!(config.max_idle, Duration::from_secs(600));
    }

    #[test]
    fn what_is_set_counts() {
        let one = |name: &str, value: &str| Values::new([(name.to_owned(), value.into())].into());
        assert_eq!(BrokerConfig::new(one("num.partitions", "7").unwrap()).num_partitions, 7);
        assert!(one("num.partitions", "many").is_err());
        assert!(one("num.partition", "7").is_err());
    }
}
