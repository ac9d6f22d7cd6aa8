//! Runs API requests beside the partition reconciler, so that no election waits for them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::state::Handle;

/// Delay after a run that has left work undone.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// One kind of background work, with at most one run at a time.
#[derive(Default)]
pub(crate) struct SideTask(Arc<Mutex<()>>);

impl SideTask {
    /// Starts `work` unless a run is in progress. `work` returns whether it is complete. The end of a run wakes the
    /// partition reconciler, which finds any remaining work.
    pub(crate) fn start(&self, handle: &Arc<Handle>, work: impl Future<Output = bool> + Send + 'static) {
        let Ok(running) = Arc::clone(&self.0).try_lock_owned() else { return };
        let handle = Arc::clone(handle);
        tokio::spawn(async move {
            if !work.await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            drop(running);
            handle.wake_partitions.notify_one();
        });
    }
}
