//! The values of a condition's `type` field.

use crate::Row;

condition_types! {
    READY = "Ready" => "Whether the resource is available.",
    ACCEPTED = "Accepted" => "That an earlier spec of a KafkaCluster or KafkaConnect [stays in effect](../guides/refused-changes.md).",
    RECORDED = "Recorded" => "Which [record of the accepted spec](../guides/refused-changes.md#the-record-of-the-accepted-spec) the operator wrote.",
    SPEC_APPLIED = "SpecApplied" => "Parts of the spec that are not applied.",
    PAUSED = "Paused" => "That the annotation `milena.dev/paused` is set.",
    HIBERNATED = "Hibernated" => "Whether all brokers have stopped for [hibernation](../guides/hibernation.md). Absent once the cluster is awake.",
    AWAITED_TOPIC_ID = "AwaitedTopicId" => "That a KafkaTopic takes over a topic if the KafkaTopic that has it is deleted. The message is the topic ID.",
    LISTENERS = "Listeners" => "Problems with listeners and certificates.",
    LOG_DIRECTORIES = "LogDirectories", VOLUMES_RESIZED = "VolumesResized" => "Failed disks and volume expansion.",
    DISKS_HEALTHY = "DisksHealthy" => "That a broker steps aside because its volume hangs or is slow. Also in `milena health`.",
    RECORDS_INTACT = "RecordsIntact" => "Damaged records.",
    BROKERS_EMPTY = "BrokersEmpty", BROKERS_REPLACED = "BrokersReplaced" => "Draining and volume replacement.",
    UPGRADED = "Upgraded" => "The rollout of a new image.",
    BALANCED = "Balanced" => "Load balancing.",
    REBALANCED = "Rebalanced" => "The preview or progress of a requested rebalance, or the pins that keep a new broker below its share.",
    OBJECT_STORAGE = "ObjectStorage" => "The state of the bucket.",
    RESTORED = "Restored", RESTORE_ACCEPTED = "RestoreAccepted" => "Progress and acceptance of a restore of the resources.",
    TOPICS_RECOVERED = "TopicsRecovered", PARTITIONS_RECOVERED = "PartitionsRecovered" => "Records that restored resources do not refer to.",
    BROKERS_APART = "BrokersApart" => "Whether each broker has its own node.",
    MEMBERS = "Members" => "Whether brokers authenticate each other.",
    CAUGHT_UP = "CaughtUp" => "Whether the lag is low enough for a cutover or failback.",
    REQUESTS = "Requests" => "Annotations that were ignored.",
    CONTROL_PLANE = "ControlPlane", CONNECTION = "Connection" => "In `milena health`: a broker cannot use the API server, or does not respond.",
    WRITES = "Writes", TRANSACTIONS = "Transactions" => "In `milena health`: blocked writes, and transactions that do not end.",
    MEMORY = "Memory", LOAD = "Load" => "In `milena health`: a broker's memory budgets or its disk are overloaded.",
    REPLICAS = "Replicas" => "In `milena health`: topics that wait for more replicas.",
    ELECTION = "Election" => "In `milena health`: what an unclean election would keep, or has lost.",
    HOLD = "Hold" => "In `milena health`: records that are kept although their topic's config would delete them.",
}
