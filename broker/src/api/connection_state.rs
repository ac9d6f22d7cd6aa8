//! The state that handlers keep for as long as a connection is open.

use milena_coordinators_io::share::ConnectionSessions;

use super::Call;
use crate::fetch::PreviousFetch;

/// A connection's fetch state. It is created on first use.
#[derive(Default)]
pub(super) struct ConnectionState {
    pub(super) share_sessions: ConnectionSessions,
    pub(super) previous_fetch: PreviousFetch,
}

impl Call {
    /// Returns the state of the request's connection, or `None` if other code has attached its own.
    pub(super) fn connection_state(&self) -> Option<&ConnectionState> {
        self.requester.held.get_or_init(|| Box::new(ConnectionState::default())).downcast_ref()
    }
}
