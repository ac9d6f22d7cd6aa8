//! Collects the failures of independent steps, so that one condition can name them all.

use milena_reasons::Reason;

use super::validate::Invalid;
use crate::error::Error;

/// Maximum length of one failure's message, and number of failures in a condition. The API server limits a
/// condition's message to 32 KiB.
const MAX_MESSAGE_CHARS: usize = 1500;
const MAX_LISTED: usize = 16;

/// Why a step failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// A problem that only the user can fix.
    Spec(Invalid),
    /// A failed request.
    Error(Error),
}

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Error(error.into())
    }
}

impl From<Invalid> for Failure {
    fn from(problem: Invalid) -> Self {
        Self::Spec(problem)
    }
}

impl Failure {
    /// Returns whether the API server or a webhook is down, so that similar requests would wait in vain.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Self::Error(Error::Timeout | Error::Api(_)))
    }
}

/// The failures of one reconcile.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// The failures to report.
    pub problems: Vec<Invalid>,
    /// The error that requires a retry.
    pub error: Option<Error>,
}

impl Failures {
    /// Returns the result of the step that handles `subject`, or records its failure. Conflicts and timeouts
    /// are retried, but not reported.
    pub(crate) fn check<T>(&mut self, subject: &str, result: Result<T, impl Into<Failure>>) -> Option<T> {
        match result.map_err(Into::into) {
            Ok(value) => return Some(value),
            Err(Failure::Spec(problem)) => self.problems.push(problem),
            Err(Failure::Error(error)) => {
                if !error.is_benign() && !matches!(error, Error::Timeout) {
                    self.problems.push(describe(subject, &error));
                }
                self.error = self.error.take().filter(|first| !first.is_benign()).or(Some(error));
            }
        }
        None
    }

    /// Returns the first failure's reason, with the messages of all failures.
    pub(crate) fn summary(&self) -> Option<Invalid> {
        let reason = self.problems.first()?.reason;
        let mut messages: Vec<String> = Vec::new();
        for problem in &self.problems {
            let message = problem.message.chars().take(MAX_MESSAGE_CHARS).collect();
            if !messages.contains(&message) {
                messages.push(message);
            }
        }
        let omitted = messages.len().saturating_sub(MAX_LISTED);
        messages.truncate(MAX_LISTED);
        messages.extend((omitted > 0).then(|| format!("and {omitted} more")));
        Some(Invalid { reason, message: messages.join("; ") })
    }
}

/// Converts a failed request about `subject` into a condition's reason and message.
pub(crate) fn describe(subject: &str, error: &Error) -> Invalid {
    let (reason, advice) = match error {
        Error::Refused(_) => (Reason::Refused, ""),
        _ => {
            (Reason::ApiServerTrouble, ". The operator retries; check the API server and admission webhooks")
        }
    };
    Invalid { reason, message: format!("{subject}: {error}{advice}") }
}
