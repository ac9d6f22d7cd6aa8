//! Validates combinations of a topic's tiered storage configs, as Kafka does.

use milena_crds::configs::Config;

use crate::{BrokerConfig, TopicConfig};

/// Validates the new topic config `wanted`. `before` is the current config, or `None` for a new topic.
///
/// # Errors
/// Returns a message that explains the problem and how to fix it.
pub fn check_tier_settings(
    broker: &BrokerConfig,
    before: Option<&Config>,
    wanted: &Config,
    has_bucket: bool,
) -> Result<(), String> {
    let TopicConfig { tier, log, .. } = TopicConfig::resolve(broker, wanted);
    let was_enabled = before.is_some_and(|before| TopicConfig::resolve(broker, before).tier.enabled);
    if !has_bucket {
        if tier.enabled && !was_enabled && wanted.contains_key("remote.storage.enable") {
            return Err(
                "Tiered Storage functionality is disabled in the broker: remote.storage.enable=true needs a \
                        bucket. Set spec.objectStorage of the KafkaCluster, or start with --object-storage."
                    .to_owned(),
            );
        }
        return Ok(());
    }
    if !tier.enabled {
        if was_enabled && !tier.delete_on_disable {
            return Err("It is invalid to disable remote storage without deleting remote data. To keep it and make it \
                        read only, set remote.storage.enable=true,remote.log.copy.disable=true. To delete it, set \
                        remote.storage.enable=false,remote.log.delete.on.disable=true."
                .to_owned());
        }
        return Ok(());
    }
    for (unit, whole, local, lag) in [
        ("ms", log.retention_ms, tier.local_retention_ms, tier.copy_lag_ms),
        ("bytes", log.retention_bytes, tier.local_retention_bytes, tier.copy_lag_bytes),
    ] {
        if whole >= 0 && !(0..=whole).contains(&local) {
            return Err(format!(
                "Invalid value {local} for configuration local.retention.{unit}: it must not be unlimited (-1) or more \
                 than retention.{unit}, which is {whole}. Lower it too, or set it to -2 to use the same value."
            ));
        }
        if tier.copy_disabled && local.max(-1) != whole.max(-1) {
            return Err(format!(
                "When remote.log.copy.disable is true, local.retention.{unit} ({local}) and retention.{unit} ({whole}) \
                 must be identical because no more segments are uploaded. Set local.retention.{unit} to -2."
            ));
        }
        if local >= 0 && lag > local {
            return Err(format!(
                "Invalid value {lag} for configuration remote.copy.lag.{unit}: it must not be more than \
                 local.retention.{unit}, which is {local}."
            ));
        }
    }
    Ok(())
}

/// Rejects a config change that would delete a compacted topic's records from the bucket. `has_remote_data`
/// is true if the metadata says that any of the topic's partitions has records in the bucket.
///
/// # Errors
/// Returns the message from [`compacted_deletion_refusal`].
pub fn check_remote_deletion(
    broker: &BrokerConfig,
    topic: &str,
    (before, wanted): (&Config, &Config),
    has_remote_data: bool,
) -> Result<(), String> {
    let deletes_objects = |config: &Config| {
        let TopicConfig { tier, log, .. } = TopicConfig::resolve(broker, config);
        !tier.enabled && tier.delete_on_disable && log.cleanup_compact
    };
    if has_remote_data && deletes_objects(wanted) && !deletes_objects(before) {
        return Err(compacted_deletion_refusal(topic));
    }
    Ok(())
}

/// Returns the error message for setting `remote.log.delete.on.disable` on a compacted topic that has records
/// in the bucket.
pub fn compacted_deletion_refusal(topic: &str) -> String {
    format!(
        "remote.log.delete.on.disable does not apply to the compacted topic {topic}, because the bucket may hold the only copy \
         of its keys. To stop uploads and keep the keys, set remote.storage.enable=true,remote.log.copy.disable=true,\
         local.retention.ms=-2,local.retention.bytes=-2. To delete the keys instead, add \
         cleanup.policy=delete,retention.ms=-1 to the refused configs, and restore both afterward"
    )
}
