//! Client sessions and their expiration.

use std::{collections::HashMap, time::Duration};

use crate::watches::ConnectionId;

/// Minimum and maximum session timeout, which are ZooKeeper's defaults.
const TIMEOUTS: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(40));

/// A client's session.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    /// The password required to resume the session.
    pub password: [u8; 16],
    /// Inactivity period after which the session expires.
    pub timeout: Duration,
    /// Time of the last request.
    heard: Duration,
    /// The current connection, if any.
    pub connection: Option<ConnectionId>,
}

/// All live sessions.
#[derive(Debug)]
pub(crate) struct Sessions {
    all: HashMap<i64, Session>,
    next: i64,
    most: usize,
}

impl Sessions {
    /// Creates a table for at most `most` sessions. IDs are derived from the start time so that they are not
    /// reused after a restart.
    pub(crate) fn new(unix_ms: i64, most: usize) -> Sessions {
        Sessions { all: HashMap::new(), next: (unix_ms & 0xff_ffff_ffff) << 16, most }
    }

    /// Creates a session and returns its ID, or `None` if the limit is reached.
    pub(crate) fn begin(&mut self, timeout_ms: i32, password: [u8; 16], now: Duration) -> Option<i64> {
        if self.all.len() >= self.most {
            return None;
        }
        self.next = self.next.wrapping_add(1);
        let (timeout, heard) = (timeout(timeout_ms), now);
        self.all.insert(self.next, Session { password, timeout, heard, connection: None });
        Some(self.next)
    }

    /// Resumes a session if it still exists and the password matches.
    pub(crate) fn resume(
        &mut self,
        id: i64,
        password: &[u8],
        timeout_ms: i32,
        now: Duration,
    ) -> Option<&mut Session> {
        let session = self.all.get_mut(&id).filter(|session| session.password == password)?;
        session.timeout = timeout(timeout_ms);
        session.heard = now;
        Some(session)
    }

    /// Returns the session with this ID.
    pub(crate) fn get_mut(&mut self, id: i64) -> Option<&mut Session> {
        self.all.get_mut(&id)
    }

    /// Records activity on a session.
    pub(crate) fn touch(&mut self, id: i64, now: Duration) {
        if let Some(session) = self.all.get_mut(&id) {
            session.heard = now;
        }
    }

    /// Removes a session.
    pub(crate) fn end(&mut self, id: i64) -> Option<Session> {
        self.all.remove(&id)
    }

    /// Returns the IDs of the sessions that have timed out.
    pub(crate) fn expired(&self, now: Duration) -> Vec<i64> {
        let is_over = |session: &Session| session.ends() <= now;
        self.all.iter().filter(|(_, session)| is_over(session)).map(|(id, _)| *id).collect()
    }

    /// Returns the earliest session deadline.
    pub(crate) fn next_end(&self) -> Option<Duration> {
        self.all.values().map(Session::ends).min()
    }
}

impl Session {
    fn ends(&self) -> Duration {
        self.heard.saturating_add(self.timeout)
    }
}

fn timeout(requested_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(requested_ms).unwrap_or_default()).clamp(TIMEOUTS.0, TIMEOUTS.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_session_expires() {
        let at = Duration::from_secs;
        let mut sessions = Sessions::new(1_800_000_000_000, 2);
        let first = sessions.begin(10_000, [1; 16], at(0)).unwrap();
        let second = sessions.begin(1, [2; 16], at(1)).unwrap();
        assert!(0 < first && first < second && sessions.begin(1, [3; 16], at(1)).is_none());
        assert_eq!((sessions.next_end(), sessions.expired(at(4))), (Some(at(5)), vec![]));
        assert_eq!(sessions.expired(at(5)), [second]);
        sessions.touch(first, at(9));
        assert!(sessions.resume(second, &[1; 16], 1, at(4)).is_none());
        assert!(
            sessions.resume(second, &[2; 16], 90_000, at(5)).is_some_and(|session| session.timeout == at(40))
        );
        assert_eq!(sessions.expired(at(19)), [first]);
    }
}
