//! Runs kube's client and watcher on a paused clock, against a server that rejects every request.

use std::sync::{Arc, Mutex};

use futures::{StreamExt as _, future::ready};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api, Client,
    runtime::{WatchStreamExt as _, watcher},
};
use tower::service_fn;

use super::*;
use crate::WatchBackoff;

/// Returns a client, and the times at which its requests reach the server.
fn rejected_client(status: u16, retry_after: Option<&'static str>) -> (Client, Arc<Mutex<Vec<Instant>>>) {
    let times = Arc::new(Mutex::new(Vec::new()));
    let recorded = times.clone();
    let reject = move |_| {
        recorded.lock().unwrap().push(Instant::now());
        let mut response = Response::builder().status(status).body(Body::empty()).unwrap();
        response.headers_mut().extend(retry_after.map(|value| (RETRY_AFTER, value.parse().unwrap())));
        ready(Ok(response))
    };
    (Client::new(service_fn(move |request| send_with_retries(request, reject.clone())), "default"), times)
}

#[tokio::test(start_paused = true)]
async fn watch_keeps_its_pace_throughout_a_long_outage() {
    for (status, retry_after, gaps_ms) in [
        (429, Some("1"), 1000..1200),
        (503, Some("7"), 7000..7200),
        (429, Some("30"), 10_000..10_200),
        (429, Some("18446744073709551615"), 10_000..10_200),
        (429, Some("0"), 10..2200),
        (429, Some("soon"), 10..2200),
        (503, None, 10..2200),
        (504, None, 10..2200),
    ] {
        let (client, times) = rejected_client(status, retry_after);
        let watch = watcher(Api::<Lease>::all(client), watcher::Config::default());
        let errors = watch.backoff(WatchBackoff::default()).filter(|event| ready(event.is_err()));
        assert_eq!(errors.take(10).count().await, 10);
        for pair in times.lock().unwrap().windows(2) {
            let gap = pair[1] - pair[0];
            assert!(gaps_ms.contains(&gap.as_millis()), "{status} with {retry_after:?}: {gap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn write_is_repeated_only_if_it_had_no_effect() {
    for (status, attempts) in [(429, 40), (503, 40), (504, 1), (500, 1), (409, 1)] {
        let (client, times) = rejected_client(status, Some("1"));
        let result = client.request_text(Request::post("/").body(b"{}".to_vec()).unwrap()).await;
        assert!(matches!(result, Err(kube::Error::Api(error)) if error.code == status));
        assert_eq!(times.lock().unwrap().len(), attempts, "{status}");
    }
}
