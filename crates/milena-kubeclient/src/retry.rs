//! Repeats the requests that an overloaded or unready API server rejects.
//!
//! This is the only layer that backs off from such a server, because callers cannot see `Retry-After`. Its
//! waits stay short however long an outage lasts, so that failover resumes when the server does. Those of
//! kube's `RetryPolicy::server_retry` grow to minutes.

#[cfg(test)]
mod tests;

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use hyper::{Method, Request, Response, StatusCode, header::RETRY_AFTER};
use kube::client::Body;
use tokio::time::{Instant, sleep};
use tower::BoxError;

/// Waits after responses without `Retry-After`. Jitter adds up to 100%.
const RETRY_WAITS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(10))
    .with_max_delay(Duration::from_secs(1))
    .with_jitter()
    .without_max_times();
/// Limit for `Retry-After`. After a minute without etcd, the API server tells watches to wait for 30 seconds,
/// and a dead broker's partitions stay offline until the watches resume.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(10);
/// Time after which a caller without a timeout gets the rejection. It is long enough for
/// [`WatchBackoff`](crate::WatchBackoff) to reset, so the two backoffs do not add up.
const RETRY_PERIOD: Duration = Duration::from_secs(40);

/// Sends a request until the server accepts it, or until [`RETRY_PERIOD`] has passed.
pub(crate) async fn send_with_retries<B, F>(
    request: Request<Body>,
    send: impl Fn(Request<Body>) -> F,
) -> Result<Response<B>, BoxError>
where
    F: Future<Output = Result<Response<B>, BoxError>>,
{
    let (head, body) = request.into_parts();
    let (began, mut waits) = (Instant::now(), RETRY_WAITS.build());
    loop {
        let Some(copy) = body.try_clone() else { return send(Request::from_parts(head, body)).await };
        let response = send(Request::from_parts(head.clone(), copy)).await?;
        if !is_retriable(&head.method, response.status()) {
            return Ok(response);
        }
        let wait = retry_after(&response).or_else(|| waits.next()).unwrap_or_default();
        // Dropping a response frees its connection during the wait.
        let last = (began.elapsed() + wait >= RETRY_PERIOD).then_some(response);
        // Wait after the last attempt too, because the caller may repeat the request at once.
        sleep(wait).await;
        if let Some(response) = last {
            return Ok(response);
        }
    }
}

fn is_retriable(method: &Method, status: StatusCode) -> bool {
    match status {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => true,
        // A write may have taken effect. If its repetition were rejected, the caller would assume otherwise.
        StatusCode::GATEWAY_TIMEOUT => method.is_safe(),
        _ => false,
    }
}

/// Returns the wait that the server asks for. Kubernetes sends seconds, never a date.
fn retry_after<B>(response: &Response<B>) -> Option<Duration> {
    let seconds: u64 = response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    (seconds > 0).then(|| Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}
