//! Retention of local segments, and removal of the files that logs no longer need.

use std::{sync::Arc, time::Duration};

use milena_config::BrokerConfig;
use milena_replicas::{Partition, clock};
use milena_storage::{CleanerLimits, Garbage};
use tokio::{sync::Mutex, task::spawn_blocking};
use tracing::{debug, info, warn};

/// Held while files are removed: several at once would keep the disk from appends.
static TURN: Mutex<()> = Mutex::const_new(());

/// Whether files are being removed: there will be more room.
pub fn is_being_removed() -> bool {
    TURN.try_lock().is_err()
}

/// Removes files after a while (`file.delete.delay.ms`): readers may still be in them.
pub fn remove_after(garbage: Garbage, delay: Duration) {
    tokio::spawn(async move {
        tokio::time::sleep(delay).await;
        let _turn = TURN.lock().await;
        let removed = spawn_blocking(move || garbage.remove()).await;
        if let Ok(Err(error)) = removed {
            warn!(%error, "deleted files stay until the next start");
        }
    });
}

/// Removes what is left of a partition. Large files take their time, and nothing waits for it.
pub fn remove_later(garbage: Garbage) {
    remove_after(garbage, Duration::ZERO);
}

/// Lets old segments go.
pub fn retain(replica: &Arc<Partition>) {
    // What the bucket may lack stays, however old: only what lies below the log's start goes (rule 18).
    let by_retention = !replica.copies_to_bucket() && !replica.remote().is_present();
    let (now_ms, high_watermark) = (clock::now_ms(), if by_retention { replica.high_watermark() } else { 0 });
    let config = replica.config();
    if by_retention
        && config.log.cleanup_delete
        && let Err(error) = replica.reader().prepare_retention(now_ms, config.log.retention_ms)
    {
        debug!(partition = %replica.name(), %error, "not all times are known");
    }
    let done = replica.with_log(|log| {
        log.close_idle_files();
        log.retention(now_ms, high_watermark)
    });
    match done {
        Some(Ok(garbage)) if garbage.segments() > 0 => {
            info!(partition = %replica.name(), segments = garbage.segments(), "segments beyond retention go");
            remove_after(garbage, replica.config().log.file_delete_delay);
        }
        Some(Err(error)) => warn!(partition = %replica.name(), %error, "retention failed"),
        Some(Ok(_)) | None => {}
    }
}

/// A thread's share of the pool's memory.
pub fn cleaner_limits(config: &BrokerConfig) -> CleanerLimits {
    let threads = config.cleaner_threads.max(1);
    let percent = usize::try_from(config.cleaner_load_factor.0 / 10_000).unwrap_or(100).min(100);
    CleanerLimits {
        map_bytes: config.cleaner_dedupe_bytes / threads,
        map_load_percent: percent,
        // Half for reading, half for writing.
        io_bytes: config.cleaner_io_bytes / threads / 2,
    }
}
