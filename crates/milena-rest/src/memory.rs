//! Memory budgets for requests that grow as their bytes arrive.
//!
//! Requests that each hold a part of a budget and wait for more would deadlock. A few requests at a time may
//! therefore overdraw the budget. They never wait again, and the size limit of a request bounds their memory.

use std::{sync::Arc, time::Duration};

use hyper::StatusCode;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::RestError;

/// Memory that one permit stands for, in bytes.
const PERMIT_BYTES: usize = 1024;
/// Time limit for getting memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);

/// Permits of a user's semaphore and of the broker's.
pub(crate) type Permits = [OwnedSemaphorePermit; 2];

/// The budget of one user, or of all users together.
#[derive(Clone)]
pub(crate) struct Budget {
    memory: Arc<Semaphore>,
    overdrafts: Arc<Semaphore>,
}

impl Budget {
    pub(crate) fn new(bytes: usize, overdrafts: usize) -> Budget {
        let [memory, overdrafts] =
            [bytes / PERMIT_BYTES, overdrafts].map(|permits| Arc::new(Semaphore::new(permits)));
        Budget { memory, overdrafts }
    }
}

/// Memory that counts against a user's budget and the broker's until it is dropped.
pub(crate) struct Reservation {
    user: Budget,
    broker: Budget,
    bytes: usize,
    permits: Vec<Permits>,
    overdraft: Option<Permits>,
}

impl Reservation {
    pub(crate) fn new(user: &Budget, broker: &Budget) -> Reservation {
        Reservation {
            user: user.clone(),
            broker: broker.clone(),
            bytes: 0,
            permits: Vec::new(),
            overdraft: None,
        }
    }

    /// Waits until `bytes` more are reserved.
    pub(crate) async fn grow(&mut self, bytes: usize) -> Result<(), RestError> {
        let needed = (self.bytes + bytes).div_ceil(PERMIT_BYTES) - self.bytes.div_ceil(PERMIT_BYTES);
        if needed > 0 && self.overdraft.is_none() {
            tokio::select! {
                biased;
                permits = acquire(&self.user.memory, &self.broker.memory, needed) => self.permits.push(permits?),
                permits = acquire(&self.user.overdrafts, &self.broker.overdrafts, 1) => self.overdraft = Some(permits?),
            }
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Releases the request's memory, and reserves `bytes` for its response. A response gets no overdraft,
    /// because the client decides how long it stays in memory.
    pub(crate) async fn into_response(mut self, bytes: usize) -> Result<Permits, RestError> {
        (self.permits, self.overdraft) = (Vec::new(), None);
        acquire(&self.user.memory, &self.broker.memory, bytes.div_ceil(PERMIT_BYTES)).await
    }
}

async fn acquire(
    user: &Arc<Semaphore>,
    broker: &Arc<Semaphore>,
    permits: usize,
) -> Result<Permits, RestError> {
    let permits = u32::try_from(permits).unwrap_or(u32::MAX);
    let both = async {
        let first = user.clone().acquire_many_owned(permits).await.ok()?;
        Some([first, broker.clone().acquire_many_owned(permits).await.ok()?])
    };
    let acquired = timeout(MEMORY_TIMEOUT, both).await.ok().flatten();
    acquired.ok_or_else(|| RestError::new(StatusCode::TOO_MANY_REQUESTS, "too many requests are in progress"))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn full_budget_lets_one_request_per_user_finish() {
        let (alice, bob, broker) = (Budget::new(2048, 1), Budget::new(2048, 1), Budget::new(4096, 2));
        let [mut first, mut second, mut other] =
            [&alice, &alice, &bob].map(|user| Reservation::new(user, &broker));
        let grows = |reservation: &mut Reservation, bytes| reservation.grow(bytes).now_or_never().is_some();
        assert!(grows(&mut first, 1024) && grows(&mut second, 1024));
        assert!(grows(&mut first, 5000));
        assert!(!grows(&mut second, 1));
        assert!(grows(&mut other, 5000));
        drop(first);
        assert!(grows(&mut second, 5000));
    }
}
