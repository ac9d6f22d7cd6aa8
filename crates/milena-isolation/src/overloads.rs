//! Reports overloads in the log and to `milena health`.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tracing::warn;

/// Minimum interval between two log messages with the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which an overload is listed after it was logged.
const LISTED_TIME: Duration = Duration::from_secs(15);

/// The recent overloads of a broker, by reason.
#[derive(Debug, Default)]
pub struct Overloads(Mutex<BTreeMap<&'static str, (Instant, String)>>);

impl Overloads {
    /// Records an overload. `reason` is one CamelCase word, and `message` names the cause and the remedy.
    pub fn report(&self, reason: &'static str, now: Instant, message: impl FnOnce() -> String) {
        let mut overloads = self.0.lock();
        if overloads.get(reason).is_none_or(|(logged, _)| now >= *logged + LOG_INTERVAL) {
            let message = message();
            overloads.insert(reason, (now, message.clone()));
            drop(overloads);
            warn!(reason, "{message}");
        }
    }

    /// Returns the reason and message of each current overload.
    pub fn list(&self, now: Instant) -> Vec<(&'static str, String)> {
        let mut overloads = self.0.lock();
        overloads.retain(|_, (logged, _)| now < *logged + LISTED_TIME);
        overloads.iter().map(|(reason, (_, message))| (*reason, message.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overload_is_listed_until_its_reports_stop() {
        let (overloads, start) = (Overloads::default(), Instant::now());
        overloads.report("Busy", start, || "first".to_owned());
        overloads.report("Busy", start + LOG_INTERVAL, || "second".to_owned());
        assert_eq!(overloads.list(start + LISTED_TIME), [("Busy", "second".to_owned())]);
        assert_eq!(overloads.list(start + LOG_INTERVAL + LISTED_TIME), []);
    }
}
