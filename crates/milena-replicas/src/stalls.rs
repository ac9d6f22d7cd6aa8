//! The functions of [`milena_isolation`] that code needs to use a log from a request thread.

use std::io;

use tokio::runtime::Handle;

/// Calls [`milena_isolation::watched`].
pub fn watched<T>(work: impl FnOnce() -> T) -> T {
    milena_isolation::watched(work)
}

/// Calls [`milena_isolation::aside`].
pub fn aside<T>(waits: bool, work: impl FnOnce() -> T) -> T {
    milena_isolation::aside(waits, work)
}

/// Calls [`milena_isolation::watch_threads`].
///
/// # Errors
/// Fails if the thread cannot be spawned.
pub fn watch_threads(runtime: Handle) -> io::Result<()> {
    milena_isolation::watch_threads(runtime)
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::runtime::{Builder, Runtime};

    /// Returns a runtime with two worker threads and the watchdog.
    pub fn two_threads() -> Runtime {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        super::watch_threads(runtime.handle().clone()).unwrap();
        runtime
    }

    /// Waits until the watchdog notices a blocked thread.
    pub fn until_noticed() {
        crate::testing::until("a thread waits", milena_isolation::is_disk_slow);
    }
}
