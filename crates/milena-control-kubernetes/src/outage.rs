//! Tracks outages, so that a failure and its recovery are each logged once however many retries lie in
//! between.

use std::{error::Error, fmt::Write as _, time::Instant};

/// Whether an operation is currently failing, and since when.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    since: Option<Instant>,
}

impl Outage {
    /// Records a failure. Returns true if it starts an outage.
    pub(crate) fn begins(&mut self) -> bool {
        let first = self.since.is_none();
        self.since.get_or_insert_with(Instant::now);
        first
    }

    /// Records a success. Returns the duration of the outage that it ends, if any.
    pub(crate) fn ends(&mut self) -> Option<std::time::Duration> {
        self.since.take().map(|since| since.elapsed())
    }
}

/// Formats an error with its chain of sources, because an HTTP client's top-level message says little.
pub(crate) fn causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let message = error.to_string();
        if !text.contains(&message) {
            // Writing to a `String` cannot fail.
            let _ = write!(text, ": {message}");
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn each_cause_appears_once() {
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let error = kube::Error::Service(Box::new(refused));
        assert_eq!(causes(&error), "ServiceError: connection refused");
        let outer = io::Error::other(kube::Error::ReadEvents(io::Error::other("cut")));
        assert_eq!(causes(&outer), "Error reading events stream: cut");
    }

    #[test]
    fn an_outage_is_reported_once() {
        let mut outage = Outage::default();
        assert!(outage.ends().is_none());
        assert!(outage.begins());
        assert!(!outage.begins());
        assert!(outage.ends().is_some());
        assert!(outage.ends().is_none());
    }
}
