//! Runs admin calls whose futures the compiler cannot prove to be `Send`.

use futures::FutureExt as _;
use hyper::StatusCode;
use tokio::{
    runtime::Handle,
    task::{JoinError, spawn_blocking},
};

use crate::response::ApiError;

/// Runs a future on a blocking thread. It runs to completion even if the browser disconnects.
pub(crate) async fn run_blocking<T, F>(act: impl FnOnce() -> F + Send + 'static) -> Result<T, ApiError>
where
    T: Send + 'static,
    F: Future<Output = milena_admin::Result<T>>,
{
    let runtime = Handle::current();
    let done = spawn_blocking(move || runtime.block_on(act().boxed_local())).await;
    let ended = |error: JoinError| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    Ok(done.map_err(ended)??)
}
