//! Lets a keeper queue for a semaphore while it continues with its other work.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use tokio::{
    sync::{AcquireError, OwnedSemaphorePermit, Semaphore},
    task::unconstrained,
};

use super::ArchivedLog;

/// A position in a semaphore's queue. The partition's keeper is woken when the permit is granted.
pub(super) struct PermitRequest {
    acquire: Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync>>,
    waker: Waker,
}

impl PermitRequest {
    pub(super) fn new(semaphore: Arc<Semaphore>, log: Arc<ArchivedLog>) -> PermitRequest {
        // Tokio's task budget could otherwise withhold a free permit.
        let acquire = Box::pin(unconstrained(semaphore.acquire_owned()));
        PermitRequest { acquire, waker: Arc::new(KeeperWaker(log)).into() }
    }

    /// Returns the permit if it has been granted. The request must then be dropped.
    pub(super) fn try_take(&mut self) -> Option<OwnedSemaphorePermit> {
        match self.acquire.as_mut().poll(&mut Context::from_waker(&self.waker)) {
            Poll::Ready(permit) => permit.ok(),
            Poll::Pending => None,
        }
    }
}

struct KeeperWaker(Arc<ArchivedLog>);

impl Wake for KeeperWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_keeper();
    }
}
