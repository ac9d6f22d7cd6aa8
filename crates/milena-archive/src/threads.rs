//! A dedicated runtime for bucket transfers. Client connections then never wait while megabytes are
//! checksummed or encrypted, and the CPU cost of the bucket is visible by thread name.

use std::sync::OnceLock;

use tokio::{
    runtime::{Builder, Runtime},
    task::JoinHandle,
};
use tracing::warn;

/// Maximum number of worker threads, enough to saturate a network of several GB/s.
const MAX_WORKERS: usize = 4;

static RUNTIME: OnceLock<Option<Runtime>> = OnceLock::new();

/// Starts the runtime for the rest of the process, with up to `waiting` blocking threads for disk I/O. Later
/// calls do nothing.
pub fn start(waiting: usize) {
    RUNTIME.get_or_init(|| {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Builder::new_multi_thread()
            .worker_threads(processors.min(MAX_WORKERS))
            .max_blocking_threads(waiting.max(1))
            .thread_name("milena-bucket")
            .enable_all()
            .build()
            .inspect_err(|error| warn!(%error, "failed to start the bucket threads; using the main runtime"))
            .ok()
    });
}

/// Spawns a task on this runtime, or on the caller's if it was not started.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let own = RUNTIME.get().and_then(Option::as_ref);
    own.map_or_else(tokio::runtime::Handle::current, |own| own.handle().clone()).spawn(task)
}
