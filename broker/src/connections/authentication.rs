//! Runs the authentication phase of a connection, with limits on its size, duration and request types.

use std::{io, sync::Arc, time::Duration};

use milena_auth::Denied;
use milena_net::{Connection, FairShare, Frame, FrameLimits, FrameReader, Limits, Peer};
use milena_node::{auth::Requester, write::write_frame};
use milena_protocol::FrameError;
use milena_reasons::Reason;
use tokio::{
    io::{AsyncReadExt as _, join, split},
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    api,
    authentication::{Login, silent, token_endpoint},
    broker::Broker,
};

/// Time for which a client may be silent while more than `milena.login.max.connections` are authenticating.
const MAX_SILENCE: Duration = Duration::from_secs(5);
/// Interval between checks on a silent client. It replaces [`MAX_SILENCE`] if connections are about to run out.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Authenticates a new connection if its listener requires that. Returns `None` if the client disconnected or
/// only requested an OAuth token over HTTP, which the broker serves on the same port.
///
/// # Errors
/// Authentication failed or timed out.
pub(crate) async fn authenticate(
    mut connection: Connection,
    reader: &mut FrameReader,
    broker: &Arc<Broker>,
) -> io::Result<Option<(Connection, Login)>> {
    let config = broker.node.config();
    let mut login = match Login::begin(&broker.logins, connection.peer()) {
        Ok(login) if !login.is_pending() => {
            if connection.peer().listener.authentication.is_some() {
                broker.logins.admit(connection.peer(), login.mechanism());
            }
            return Ok(Some((connection, login)));
        }
        Ok(login) => login,
        Err(reason) => {
            broker.logins.refuse(connection.peer(), "TLS", &reason);
            sleep(config.failed_login_delay).await;
            return Err(refused(reason));
        }
    };
    // A new login evicts no other, because in a storm none would finish. `until_evicted` applies the limit.
    let _pending = broker.logins.pending.enter(usize::MAX, connection.peer().remote.ip());
    let entered = async {
        match exchange(&mut connection, reader, broker, &mut login, None).await {
            Ok(true) => Ok(Some((connection, login))),
            Ok(false) => Ok(None),
            Err(error) if is_http(&error) && login.takes_tokens() => {
                let peer = connection.peer().clone();
                tokio::select! {
                    served = serve_token_endpoint(connection, reader, broker) => served.map(|()| None),
                    error = until_evicted(broker, &peer) => Err(error),
                }
            }
            Err(error) => Err(error),
        }
    };
    timeout(config.login_time, entered).await.unwrap_or_else(|_| Err(timed_out(&config.login_time)))
}

/// Completes when a client that stays silent from now on must make room for other logins.
async fn until_evicted(broker: &Broker, peer: &Peer) -> io::Error {
    const MESSAGE: &str = "too many connections are waiting to authenticate (milena.login.max.connections)";
    let (limits, since) = (&broker.node.limits, Instant::now());
    loop {
        sleep(SILENCE_CHECK_INTERVAL).await;
        let config = broker.node.config();
        if broker.logins.pending.count() > config.max_pending_logins
            && (since.elapsed() >= MAX_SILENCE || limits.connections.is_nearly_full(config.max_connections))
        {
            limits.overloads.report(Reason::StalledLogins.as_str(), Instant::now().into_std(), || {
                format!("{MESSAGE}, so silent ones are closed; check the clients at {}", peer.remote.ip())
            });
            return io::Error::new(io::ErrorKind::ConnectionAborted, MESSAGE);
        }
    }
}

/// Re-authenticates a client on an open connection. `first` is the first request of the SASL exchange, which
/// the caller has already read. Returns false if the client disconnected or its password was revoked.
///
/// # Errors
/// Authentication failed or timed out.
pub(crate) async fn reauthenticate(
    connection: &mut Connection,
    reader: &mut FrameReader,
    broker: &Arc<Broker>,
    login: &mut Login,
    first: Frame,
) -> io::Result<bool> {
    // Java clients never retry a failed authentication, so wait if the password may still return.
    if let Some(password) = login.password_session()
        && !password.wait_until_valid().await
    {
        return Ok(false);
    }
    let time = broker.node.config().login_time;
    let exchanged = timeout(time, exchange(connection, reader, broker, login, Some(first))).await;
    exchanged.unwrap_or_else(|_| Err(timed_out(&time)))
}

/// Answers SASL messages until the client is authenticated. Returns false if it disconnected.
async fn exchange(
    connection: &mut Connection,
    reader: &mut FrameReader,
    broker: &Arc<Broker>,
    login: &mut Login,
    mut first: Option<Frame>,
) -> io::Result<bool> {
    let config = broker.node.config();
    let may = FrameLimits { bytes: config.max_login_bytes, progress: config.request_progress };
    // Use a separate memory budget, so that unauthenticated clients cannot starve authenticated clients.
    let memory: &Limits = broker.logins.memory();
    let (peer, mut share) = (connection.peer().clone(), FairShare::default());
    let is_new = first.is_none();
    loop {
        let frame = match first.take() {
            None => tokio::select! {
                biased;
                frame = reader.next(connection, memory, may) => frame?,
                error = until_evicted(broker, &peer), if is_new => return Err(error),
            },
            first => first,
        };
        let Some(frame) = frame else { return Ok(false) };
        let started = Instant::now();
        let receiver = match login.lets_through(&frame.bytes) {
            true => api::answer(broker, &Requester::new(peer.clone()), frame.bytes).await.map_err(silent),
            false => login.answer(&broker.logins, &peer, frame.bytes).await,
        };
        match receiver {
            Ok(response) => write_frame(connection, response, &broker.node, &mut share).await?,
            Err(failure) => {
                broker.logins.refuse(&peer, login.mechanism(), &failure.reason);
                // Respond at a fixed time, so that the delay does not reveal how long the check took.
                sleep_until(started + config.failed_login_delay).await;
                if let Some(response) = failure.answer {
                    write_frame(connection, response, &broker.node, &mut share).await?;
                }
                return Err(refused(failure.reason));
            }
        }
        if !login.is_pending() {
            broker.logins.admit(&peer, login.mechanism());
            return Ok(true);
        }
    }
}

/// Serves this connection as HTTP, for a librdkafka client that requests an OAuth token from the broker.
async fn serve_token_endpoint(
    connection: Connection,
    reader: &mut FrameReader,
    broker: &Arc<Broker>,
) -> io::Result<()> {
    let peer = connection.peer().clone();
    let (read, write) = split(connection);
    // The HTTP server must also see the start of the request, which was already read as a Kafka frame.
    let read = io::Cursor::new(reader.take_unread()).chain(read);
    token_endpoint::serve(join(read, write), broker.logins.clone(), peer).await.map_err(io::Error::other)
}

fn refused(reason: Denied) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

fn timed_out(time: &Duration) -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        format!("authentication did not complete within {time:?} (milena.login.timeout.ms)"),
    )
}

/// Returns whether the error means that the client sent an HTTP request.
fn is_http(error: &io::Error) -> bool {
    let frame = error.get_ref().and_then(|error| error.downcast_ref::<FrameError>());
    matches!(frame, Some(FrameError::Http { .. }))
}

#[cfg(test)]
mod tests;
