//! Tells leaders that the reconciler is waiting for a slow request, because their own writes would only add load.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

/// Interval between reports. A leader writes its ISR changes itself after 2 s without a report.
const INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of reports without a successful request. Leaders thus give up on a request after 6.5 s.
const MAX_REPORTS: u32 = 9;

/// Runs `work`, which signals `progress` after each successful request, and adds signals while it waits. The retry of
/// failed work gets none until a request succeeds, or requests that fail slowly would keep leaders waiting forever.
pub async fn report_during<T>(
    progress: &watch::Sender<()>,
    is_retry: bool,
    work: impl Future<Output = T>,
) -> T {
    let (mut work, mut successes) = (pin!(work), progress.subscribe());
    let mut reports_left = if is_retry { 0 } else { MAX_REPORTS };
    loop {
        tokio::select! {
            biased;
            result = &mut work => return result,
            _ = successes.changed() => reports_left = MAX_REPORTS,
            () = sleep(INTERVAL), if reports_left > 0 => {
                reports_left -= 1;
                progress.send_replace(());
                successes.mark_unchanged();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    /// Returns the milliseconds until a leader gives up, if requests succeed after these seconds and the next hangs.
    async fn time_to_fallback(is_retry: bool, requests: &[u64]) -> u128 {
        let ((progress, mut reports), begun) = (watch::channel(()), Instant::now());
        let work = async {
            for seconds in requests {
                sleep(Duration::from_secs(*seconds)).await;
                progress.send_replace(());
            }
            sleep(Duration::from_secs(600)).await;
        };
        tokio::select! {
            () = report_during(&progress, is_retry, work) => {}
            () = async { while timeout(Duration::from_secs(2), reports.changed()).await.is_ok() {} } => {}
        }
        begun.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn leaders_wait_for_slow_requests_but_not_for_a_hanging_one() {
        assert_eq!(time_to_fallback(false, &[]).await, 6500);
        assert_eq!(time_to_fallback(false, &[5, 5, 5]).await, 15_000 + 6500);
    }

    #[tokio::test(start_paused = true)]
    async fn retry_is_no_progress_until_a_request_succeeds() {
        assert_eq!(time_to_fallback(true, &[]).await, 2000);
        assert_eq!(time_to_fallback(true, &[1, 5]).await, 6000 + 6500);
    }
}
