//! The port for brokers and the operator. Followers begin their exchanges there, brokers ask each other what Kafka's do, and the
//! operator has its questions answered. A process that cannot prove to be one of them gets nothing.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use milena_archive_io::answer_restore_point;
use milena_internal::{Member, Request, lag, restore_points, schemas};
use milena_net::{Connection, ConnectionLimits, Connections, FairShare, Listener, Slot};
use milena_node::{
    auth::Requester,
    coordinators::answer_on_lag,
    peers::{
        frame::Frames,
        identity::{Proven, receive, until_replaced},
        session, wire,
    },
    write::{write_bytes, write_frame},
};
use tokio::{sync::watch, task::JoinSet, time::sleep};
use tracing::{Instrument as _, debug, info_span, warn};

use super::{invalid, stopped};
use crate::{api, broker::Broker, reports};

/// Connections that have not proven anything yet: in all, and from one address. Those from addresses of other brokers do not
/// count.
const UNPROVEN_CONNECTION_LIMITS: ConnectionLimits = ConnectionLimits { all: 256, per_ip: 64 };
/// Out of file descriptors, most likely: then it is tried again after so long.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves other brokers and the operator until `stop` turns true; returns once every connection has ended.
pub async fn serve_internal_port(listener: Listener, broker: Arc<Broker>, stop: watch::Receiver<bool>) {
    let unproven = Arc::new(Connections::new(usize::MAX));
    let mut connections = JoinSet::new();
    let mut asked = stop.clone();
    loop {
        tokio::select! {
            () = stopped(&mut asked) => break,
            accepted = listener.accept() => match accepted {
                Ok(connection) => {
                    let Some(slot) = admit(&unproven, &connection, &broker) else { continue };
                    let span = info_span!("internal_connection", peer = %connection.peer().remote);
                    let serve = serve(connection, slot, unproven.clone(), broker.clone(), stop.clone());
                    connections.spawn(serve.instrument(span));
                }
                Err(error) => {
                    warn!(%error, "cannot accept a connection of a broker; trying again in {ACCEPT_RETRY_DELAY:?}");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// The place of a connection among those that have proven nothing; `None`: there is no place for it.
fn admit(unproven: &Arc<Connections>, connection: &Connection, broker: &Broker) -> Option<Option<Slot>> {
    let from = connection.peer().remote.ip();
    let is_brokers = |address: &Arc<str>| address.parse() == Ok(from);
    let image = broker.node.control.image().borrow().clone();
    // A sidecar may bring anybody from this pod's own address.
    let mut others = image.brokers.iter().filter(|(id, _)| **id != broker.node.id);
    if others.any(|(_, other)| other.pod_ip.as_ref().is_some_and(is_brokers)) {
        return Some(None);
    }
    let mut limits = UNPROVEN_CONNECTION_LIMITS;
    if broker.node.advertised.is_sidecar(connection.peer()) {
        limits.per_ip = limits.all;
    }
    match unproven.admit(from, limits) {
        Ok(slot) => Some(Some(slot)),
        Err(_) => {
            if unproven.news.is_due() {
                warn!(%from, "refused at the port for brokers: too many connections there have not proven who they are");
            }
            None
        }
    }
}

async fn serve(
    connection: Connection,
    slot: Option<Slot>,
    unproven: Arc<Connections>,
    broker: Arc<Broker>,
    stop: watch::Receiver<bool>,
) {
    let from = connection.peer().remote;
    // Brokers are few, however many clients there are.
    let proven = match connection.prepare(&broker.node.config(), 1) {
        Ok(()) => receive(connection, &broker.peers).await,
        Err(error) => Err(error),
    };
    drop(slot);
    let Proven { connection, member, key } = match proven {
        Ok(proven) => proven,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && unproven.news.is_due() => {
            return warn!(me = broker.node.id, %from, %error, "refused at the port for brokers");
        }
        Err(error) => {
            return debug!(me = broker.node.id, %from, %error, "a connection to the port for brokers ended");
        }
    };
    let ended = tokio::select! {
        ended = serve_member(connection, member, broker.clone(), stop) => ended,
        () = until_replaced(&broker.peers, member, key) => Err(io::Error::other("another process has taken its place")),
    };
    if let Err(error) = ended {
        debug!(me = broker.node.id, %member, %error, "a connection of the cluster ended");
    }
}

async fn serve_member(
    connection: Connection,
    member: Member,
    broker: Arc<Broker>,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut frames = Frames::new(broker.node.config().max_frame_bytes);
    loop {
        let frame = tokio::select! {
            biased;
            () = stopped(&mut stop) => return Ok(()),
            frame = frames.next(&connection) => match frame {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                frame => frame?,
            },
        };
        match member {
            Member::Broker(follower) if wire::is_exchange(&frame) => {
                return session::serve(connection, frame, follower, broker.peers.clone(), stop).await;
            }
            _ if schemas::is_request(&frame) => {
                answer_for_registry(&connection, &frame, member, &broker).await?
            }
            Member::Broker(_) if restore_points::is_request(&frame) => {
                let question = restore_points::Request::decode(&frame).map_err(invalid)?;
                let answer = Box::pin(answer_restore_point(&broker.archive_services(), &question)).await;
                connection.write_all(&mut [io::IoSlice::new(&answer.encode())]).await?;
            }
            Member::Broker(_) => answer_broker(&connection, frame, &broker).await?,
            Member::Operator if lag::is_request(&frame) => {
                let question = lag::Request::decode(&frame).map_err(invalid)?;
                let answer = Box::pin(answer_on_lag(&broker.coordinators, question)).await;
                connection.write_all(&mut [io::IoSlice::new(&answer.encode())]).await?;
            }
            Member::Operator => answer_operator(&connection, &frame, &broker).await?,
        }
    }
}

async fn answer_broker(connection: &Connection, frame: Bytes, broker: &Arc<Broker>) -> io::Result<()> {
    let requester = Requester::new(connection.peer().clone());
    // Dead letters of share groups.
    if api::is_produce(&frame) {
        let appended = api::begin_produce(&broker.node, &requester, frame, api::Outcomes::default());
        let (mut appended, mut answer) = (appended.map_err(invalid)?, Vec::new());
        appended.acknowledged(&Arc::default()).await;
        appended.answer(&mut answer).map_err(invalid)?;
        return write_bytes(connection, &broker.node, &answer).await;
    }
    let answer = api::answer(broker, &requester, frame).await.map_err(invalid)?;
    write_frame(connection, answer, &broker.node, &mut FairShare::default()).await
}

async fn answer_for_registry(
    connection: &Connection,
    frame: &[u8],
    member: Member,
    broker: &Broker,
) -> io::Result<()> {
    let question = schemas::Request::decode(frame).map_err(invalid)?;
    let answer = match member {
        Member::Broker(_) => Box::pin(broker.schemas.answer_broker(question)).await,
        Member::Operator => Box::pin(broker.schemas.answer(question)).await,
    };
    connection.write_all(&mut [io::IoSlice::new(&answer.encode())]).await
}

async fn answer_operator(connection: &Connection, frame: &[u8], broker: &Broker) -> io::Result<()> {
    let question = Request::decode(frame).ok_or_else(|| invalid("the operator asks what is no question"))?;
    let answer = reports::answer(broker, &question.map_err(invalid)?);
    connection.write_all(&mut [io::IoSlice::new(&answer)]).await
}

#[cfg(test)]
mod tests;
