//! Rate limits for uploads to and reads from the bucket (KIP-956).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Maximum sleep, which bounds the time until a changed rate takes effect.
const MAX_SLEEP: Duration = Duration::from_millis(500);

/// A rate limit shared by all partitions of a broker.
#[derive(Debug)]
pub(super) struct Quota {
    /// The rate in bytes per second, and the time at which the next transfer may start.
    state: Mutex<(u64, Instant)>,
    /// Serves waiters in FIFO order.
    turn: tokio::sync::Mutex<()>,
}

impl Quota {
    pub(super) fn unlimited() -> Quota {
        Quota { state: Mutex::new((u64::MAX, Instant::now())), turn: tokio::sync::Mutex::new(()) }
    }

    pub(super) fn set_rate(&self, rate: u64) {
        let mut state = self.state.lock();
        if state.0 != rate {
            *state = (rate, Instant::now());
        }
    }

    /// Waits until the rate allows another transfer, and charges `bytes`. Returns the time waited.
    pub(super) async fn take(&self, bytes: u64) -> Duration {
        let began = Instant::now();
        let _turn = self.turn.lock().await;
        while let Some(pause) = self.try_take(bytes) {
            sleep(pause.min(MAX_SLEEP)).await;
        }
        began.elapsed()
    }

    /// Charges `bytes`, or returns how long to wait.
    fn try_take(&self, bytes: u64) -> Option<Duration> {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let (rate, paid_at) = *state;
        if paid_at > now {
            return Some(paid_at - now);
        }
        let cost = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate.max(1));
        state.1 = now.checked_add(cost).unwrap_or(now);
        None
    }
}
