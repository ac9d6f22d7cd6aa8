//! Applies the reports of broker processes that have exited.

use milena_controller::lease::Instant;
use tokio::sync::mpsc;

use crate::failure_detector::ExitedProcess;
use crate::state::Handle;

/// Applies all reported exits, so that one write handles the brokers that fail together, such as a zone.
pub(crate) fn apply_queued(handle: &Handle, exits: &mut mpsc::Receiver<ExitedProcess>, now: Instant) {
    while let Ok(exit) = exits.try_recv() {
        apply(handle, exit, now);
        // The expired Leases may now be the majority. Nobody is then elected until the next pass probes them.
        handle.wake_partitions.notify_one();
    }
}

/// Marks one process as dead.
pub(crate) fn apply(handle: &Handle, (broker, epoch): ExitedProcess, now: Instant) {
    let (namespace, name) = &handle.name;
    tracing::info!(namespace, name, broker, epoch, "connection refused; the broker process has exited");
    handle.state().brokers.apply_exit(broker, epoch, now);
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn queued_exits_are_applied_together_and_cause_one_more_pass() {
        let handle = Handle::new(("kafka".to_owned(), "demo".to_owned()));
        let (report, mut exits) = mpsc::channel(3);
        (0..3).for_each(|broker| report.try_send((broker, 1)).unwrap());
        for wakes in [true, false] {
            apply_queued(&handle, &mut exits, Instant::ZERO);
            assert!(exits.is_empty());
            assert_eq!(handle.wake_partitions.notified().now_or_never().is_some(), wakes);
        }
    }
}
