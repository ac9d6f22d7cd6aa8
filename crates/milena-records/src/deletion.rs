//! Decides whether stored data may be destroyed (safety rule 25).
//!
//! Each function takes the evidence that one kind of deletion needs. Times are in milliseconds since the Unix
//! epoch, and a negative limit means no limit.

/// Time by which a segment's records must have outlived their retention when they are written, to count as a
/// backfill, in milliseconds. A new replica also copies records that have just expired, and must not keep those.
pub const BACKFILL_MARGIN_MS: i64 = 3_600_000;

/// Returns whether a segment's newest record had long expired when it was written, as with replayed events or
/// timestamps in seconds.
pub fn is_backfill(newest_record_ms: i64, written_ms: i64, retention_ms: i64) -> bool {
    may_expire(newest_record_ms, retention_ms, written_ms.saturating_sub(BACKFILL_MARGIN_MS))
}

/// Returns the retention that decides whether a segment is a backfill. If the retention was lowered, that is
/// `earlier_ms`, under which the segment was stored. Kafka's rule has no backfills, like an unlimited retention.
pub fn backfill_retention_ms(retention_ms: i64, earlier_ms: Option<i64>, keeps_backfills: bool) -> i64 {
    if keeps_backfills && retention_ms >= 0 { retention_ms.max(earlier_ms.unwrap_or(0)) } else { -1 }
}

/// Returns the time from which a segment ages. A backfill ages from its write, so that consumers can read it.
pub fn retention_start_ms(newest_record_ms: i64, written_ms: i64, retention_ms: i64) -> i64 {
    if is_backfill(newest_record_ms, written_ms, retention_ms) { written_ms } else { newest_record_ms }
}

/// Returns whether a segment or restore point that has aged since `start_ms` has outlived its retention.
pub fn may_expire(start_ms: i64, retention_ms: i64, now_ms: i64) -> bool {
    retention_ms >= 0 && now_ms.saturating_sub(start_ms) > retention_ms
}

/// Returns whether a log may lose its oldest segment, if that leaves `remaining_bytes`.
pub fn may_trim(remaining_bytes: u64, retention_bytes: i64) -> bool {
    u64::try_from(retention_bytes).is_ok_and(|limit| remaining_bytes >= limit)
}

/// Returns whether the local copy of an uploaded segment may be deleted. `found_bytes` is the size that the
/// bucket has just reported for its object, if any. A manifest proves only that the object once existed.
pub fn may_drop_uploaded(uploaded_bytes: u64, found_bytes: Option<u64>) -> bool {
    found_bytes.is_some_and(|found| found >= uploaded_bytes)
}

/// Age up to which records stay on disk when a log is shortened for a new replica, in milliseconds.
pub const SHORTENED_LOG_KEEPS_MS: i64 = 120_000;

/// Returns whether a local retention limit is below the total limit. The topic's owner has then accepted that older
/// records are only in the bucket, so its logs may be shortened for a new replica.
pub fn may_shorten_log(local_limit: i64, total_limit: i64) -> bool {
    local_limit >= 0 && (total_limit < 0 || local_limit < total_limit)
}

/// Returns the start offset of a log that is shortened for a new replica. It keeps the records from `recent_from` on,
/// and those that are not uploaded (rule 18).
pub fn shortened_log_start(recent_from: i64, uploaded_to: i64) -> i64 {
    recent_from.min(uploaded_to)
}

/// Returns whether an object that no manifest lists any longer may be deleted (rules 19 and 23).
pub fn may_delete_object(delete_at_ms: i64, in_restore_point: bool, now_ms: i64) -> bool {
    delete_at_ms <= now_ms && !in_restore_point
}

/// Returns whether an object that was uploaded only for a restore point may be deleted. A leader of a later
/// epoch may be about to add its own object to a restore point (rule 23).
pub fn may_delete_tail(object_epoch: i32, leader_epoch: i32, in_restore_point: bool) -> bool {
    object_epoch <= leader_epoch && !in_restore_point
}

/// Returns whether a pack may be deleted. A restore point in progress may extend a chain of packs that the
/// newest restore point names, or that began after it (rule 23).
pub fn may_delete_pack(chain_may_grow: bool, in_restore_point: bool) -> bool {
    !chain_may_grow && !in_restore_point
}

/// Returns whether a topic's objects may be deleted, once the bucket records its deletion and no restore point
/// includes it. Restored resources may have brought the topic back.
pub fn may_delete_topic_objects(deletion_is_recorded: bool, exists: bool) -> bool {
    deletion_is_recorded || !exists
}

/// Returns whether everything below a bucket prefix may be deleted.
pub fn may_delete_prefix(is_disposable_copy: bool, has_other_owner: bool) -> bool {
    is_disposable_copy && !has_other_owner
}

/// Returns whether compaction may remove the record at `offset`, given the newest offset of its key.
#[inline]
pub fn may_compact(offset: i64, newest_offset: Option<i64>) -> bool {
    newest_offset.is_some_and(|newest| newest > offset)
}

/// Returns whether compaction may remove a tombstone or transaction marker. It `is_needed` while the bucket
/// (rule 18) or a replica that is out of sync may have records that it applies to.
pub fn may_remove_tombstone(horizon_ms: Option<i64>, is_needed: bool, now_ms: i64) -> bool {
    !is_needed && horizon_ms.is_some_and(|horizon_ms| horizon_ms <= now_ms)
}

/// Returns whether a group's committed offset may be removed.
pub fn may_expire_offset(expires_ms: i64, is_subscribed: impl FnOnce() -> bool, now_ms: i64) -> bool {
    expires_ms <= now_ms && !is_subscribed()
}

/// Returns whether a topic without a KafkaTopic may be deleted permanently. `is_due` means that its time is up
/// or that a disk needs the space. `is_disputed` means that the resources may come from a backup, after which
/// the topic was in use.
pub fn may_purge_topic(is_due: bool, is_disputed: bool) -> bool {
    is_due && !is_disputed
}

/// Returns whether a broker may remove a topic's logs. A missing resource is never enough (rule 12).
pub fn may_remove_topic_logs(deletion_is_recorded: bool, has_partition_state: bool) -> bool {
    deletion_is_recorded && !has_partition_state
}

/// Returns whether a follower may remove its records from `offset` on because its leader lacks them. Only an
/// election that may have lost records gives up those below `high_watermark` (rule 6).
pub fn may_truncate(offset: i64, high_watermark: i64, may_follow_lossy_election: bool) -> bool {
    offset >= high_watermark || may_follow_lossy_election
}

/// Returns the log start offset that a leader forwards to its followers. An offset that it merely found at
/// startup, without a checksummed record of the deletion, may result from damage (rule 6).
pub fn replicated_log_start(log_start: i64, is_confirmed: bool) -> i64 {
    if is_confirmed { log_start } else { 0 }
}

/// Returns the offset to which a follower may raise its log start. Its leader must have accepted the follower's
/// log in this epoch, and the records must be committed (rule 6).
pub fn follower_log_start(leader_log_start: i64, leader_high_watermark: i64, log_end: i64) -> i64 {
    leader_log_start.min(leader_high_watermark).min(log_end)
}

/// Returns whether a broker may remove its log of a partition whose newest state lists `replicas` (rule 14).
pub fn may_remove_replica(broker: i32, replicas: &[i32]) -> bool {
    !replicas.contains(&broker)
}
