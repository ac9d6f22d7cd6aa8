//! Removal of the files that logs no longer need.

use std::{sync::Arc, time::Duration};

use milena_storage::Garbage;
use tokio::{sync::Mutex, task::spawn_blocking};
use tracing::warn;

/// Removes a broker's files in the background, one set at a time, because concurrent removals would starve appends
/// of disk time.
#[derive(Clone, Default)]
pub struct FileRemover(Arc<Mutex<()>>);

impl FileRemover {
    /// Returns whether files are being removed, which will free disk space.
    pub fn is_busy(&self) -> bool {
        self.0.try_lock().is_err()
    }

    /// Removes files after `delay` (`file.delete.delay.ms`), because readers may still use them.
    pub fn remove_after(&self, garbage: Garbage, delay: Duration) {
        let lock = self.0.clone();
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let _turn = lock.lock().await;
            let removed = spawn_blocking(move || garbage.remove()).await;
            if let Ok(Err(error)) = removed {
                warn!(%error, "cannot remove deleted log files; they use disk space until the broker restarts");
            }
        });
    }

    /// Removes a partition's remaining files without a delay.
    pub fn remove_later(&self, garbage: Garbage) {
        self.remove_after(garbage, Duration::ZERO);
    }
}
