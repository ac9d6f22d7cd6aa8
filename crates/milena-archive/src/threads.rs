//! Threads of their own for what goes to and comes from the bucket. A connection of a client then never waits behind megabytes
//! that are verified or encrypted, and the system tells what the bucket costs.

use std::sync::OnceLock;

use tokio::{
    runtime::{Builder, Runtime},
    task::JoinHandle,
};
use tracing::warn;

/// So many keep a network of several GB/s busy.
const MOST_WORKERS: usize = 4;

static OWN: OnceLock<Option<Runtime>> = OnceLock::new();

/// Starts them for as long as the process lives, with room for so many more that wait for a disk. The first call counts.
pub fn start(waiting: usize) {
    OWN.get_or_init(|| {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Builder::new_multi_thread()
            .worker_threads(processors.min(MOST_WORKERS))
            .max_blocking_threads(waiting.max(1))
            .thread_name("milena-bucket")
            .enable_all()
            .build()
            .inspect_err(|error| warn!(%error, "the bucket gets no threads of its own"))
            .ok()
    });
}

/// Runs a task on these threads; where they were not started, on those of the caller.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let own = OWN.get().and_then(Option::as_ref);
    own.map_or_else(tokio::runtime::Handle::current, |own| own.handle().clone()).spawn(task)
}
