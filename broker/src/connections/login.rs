//! What a connection may send before its client has logged in: few bytes, for a short time, and nothing else.

use std::{io, sync::Arc, time::Duration};

use milena_auth::Denied;
use milena_net::{Connection, FairShare, Frame, FrameLimits, FrameReader, Limits};
use milena_node::{auth::Requester, write::write_frame};
use milena_protocol::FrameError;
use tokio::{
    io::{AsyncReadExt as _, join, split},
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    api,
    broker::Broker,
    login::{Login, silent, token_endpoint},
};

/// Lets the client of a new connection log in, where its listener wants that. Gives none back where it has got what it wanted
/// already, or has left.
///
/// # Errors
/// Its login has failed, or has come to no end.
pub async fn enter(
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
    let place = broker.logins.pending.enter(config.max_pending_logins, connection.peer().remote.ip());
    let entered = async {
        match exchange(&mut connection, reader, broker, &mut login, None).await {
            Ok(true) => Ok(Some((connection, login))),
            Ok(false) => Ok(None),
            Err(error) if is_http(&error) && login.takes_tokens() => {
                give_token(connection, reader, broker).await.map(|()| None)
            }
            Err(error) => Err(error),
        }
    };
    tokio::select! {
        entered = timeout(config.login_time, entered) => entered.unwrap_or_else(|_| Err(late(&config.login_time))),
        () = place.lost() => {
            let message = "too many others want to log in, too (milena.login.max.connections)";
            Err(io::Error::new(io::ErrorKind::ConnectionAborted, message))
        }
    }
}

/// Lets a client log in again that has begun so with that message. False where it has left.
///
/// # Errors
/// Its login has failed, or has come to no end.
pub async fn enter_again(
    connection: &mut Connection,
    reader: &mut FrameReader,
    broker: &Arc<Broker>,
    login: &mut Login,
    first: Frame,
) -> io::Result<bool> {
    let time = broker.node.config().login_time;
    let exchanged = timeout(time, exchange(connection, reader, broker, login, Some(first))).await;
    exchanged.unwrap_or_else(|_| Err(late(&time)))
}

/// Answers messages until the client has logged in; false where it has left.
async fn exchange(
    connection: &mut Connection,
    reader: &mut FrameReader,
    broker: &Arc<Broker>,
    login: &mut Login,
    mut first: Option<Frame>,
) -> io::Result<bool> {
    let config = broker.node.config();
    let may = FrameLimits { bytes: config.max_login_bytes, progress: config.request_progress };
    // Messages before a login take no memory from clients that have logged in.
    let memory: &Limits = broker.logins.memory();
    let (peer, mut share) = (connection.peer().clone(), FairShare::default());
    loop {
        let frame = match first.take() {
            Some(first) => first,
            None => match reader.next(connection, memory, may).await? {
                Some(frame) => frame,
                None => return Ok(false),
            },
        };
        let asked = Instant::now();
        let answered = match login.lets_through(&frame.bytes) {
            true => api::answer(broker, &Requester::new(peer.clone()), frame.bytes).await.map_err(silent),
            false => login.answer(&broker.logins, &peer, frame.bytes).await,
        };
        match answered {
            Ok(answer) => write_frame(connection, answer, &broker.node, &mut share).await?,
            Err(failure) => {
                broker.logins.refuse(&peer, login.mechanism(), &failure.reason);
                // At a time that says nothing of how long the check has taken.
                sleep_until(asked + config.failed_login_delay).await;
                if let Some(answer) = failure.answer {
                    write_frame(connection, answer, &broker.node, &mut share).await?;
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

/// Serves a client that speaks HTTP: librdkafka wants to have its token from here.
async fn give_token(
    connection: Connection,
    reader: &mut FrameReader,
    broker: &Arc<Broker>,
) -> io::Result<()> {
    let peer = connection.peer().clone();
    let (read, write) = split(connection);
    // What was read already comes first.
    let read = io::Cursor::new(reader.take_unread()).chain(read);
    token_endpoint::serve(join(read, write), broker.logins.clone(), peer).await.map_err(io::Error::other)
}

fn refused(reason: Denied) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

fn late(time: &Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no login within {time:?} (milena.login.timeout.ms)"))
}

/// Whether the client speaks HTTP.
fn is_http(error: &io::Error) -> bool {
    let frame = error.get_ref().and_then(|error| error.downcast_ref::<FrameError>());
    matches!(frame, Some(FrameError::Http { .. }))
}

#[cfg(test)]
mod tests;
