//! Decides whether stored data may be destroyed (safety rule 25).
//!
//! Each function takes the evidence that one kind of deletion needs. Times are in milliseconds since the Unix
//! epoch, and a negative limit means no limit.

/// Returns the time from which a segment ages. Restored records age from their restore, so that a restore
/// point that is older than the retention period can still be read.
pub fn retention_start_ms(newest_record_ms: i64, restored_ms: Option<i64>) -> i64 {
    restored_ms.map_or(newest_record_ms, |restored_ms| restored_ms.max(newest_record_ms))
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

/// Returns whether an object that no manifest lists any longer may be deleted (rules 19 and 23).
pub fn may_delete_object(delete_at_ms: i64, in_restore_point: bool, now_ms: i64) -> bool {
    delete_at_ms <= now_ms && !in_restore_point
}
