//! Sends Kafka protocol requests to other brokers.

use std::{collections::HashMap, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::{
    messages::ResponseHeader,
    protocol::{Decodable as _, HeaderVersion, Request, StrBytes},
};
use milena_net::Connection;
use milena_protocol::client::request_frame;
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::timeout};

use super::{Peers, frame, frame::Frames, identity::encrypts, probe::reach};

/// Maximum number of idle connections to one broker.
const MAX_IDLE_CONNECTIONS: usize = 64;
/// Maximum number of concurrent requests to one broker on behalf of clients. Each needs a connection.
const MAX_PROXIED_REQUESTS: usize = 16;

/// Connections to other brokers, by broker ID.
#[derive(Default)]
pub(crate) struct ConnectionPool {
    idle: Mutex<HashMap<i32, Vec<PeerClient>>>,
    proxy_slots: Mutex<HashMap<i32, Arc<Semaphore>>>,
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum PeerRequestError {
    /// The request was not sent, so it had no effect.
    #[error("the broker cannot be reached: {0}")]
    NotSent(io::Error),
    /// The request was sent. The other broker may have handled it, or may still handle it.
    #[error("the broker did not respond: {0}")]
    Lost(io::Error),
}

impl Peers {
    /// Sends a request to broker `other` and waits up to `patience` for the response.
    ///
    /// # Errors
    /// The broker is unreachable or did not respond.
    pub async fn ask<R: Request>(
        &self,
        other: i32,
        version: i16,
        request: &R,
        patience: Duration,
    ) -> Result<R::Response, PeerRequestError> {
        let mut caller = self.caller(other).await?;
        let response = caller.ask(version, request, patience).await.map_err(PeerRequestError::Lost)?;
        self.callers.release(other, caller);
        Ok(response)
    }

    /// Like [`Peers::ask`], for a client's request. Such requests take turns on a few connections. Returns `None`
    /// if there is no response within `limit`, which includes the wait for a connection.
    pub async fn proxy<R: Request>(
        &self,
        other: i32,
        version: i16,
        request: &R,
        limit: Duration,
    ) -> Option<R::Response> {
        let new_slots = || Arc::new(Semaphore::new(MAX_PROXIED_REQUESTS));
        let slots = self.callers.proxy_slots.lock().entry(other).or_insert_with(new_slots).clone();
        let exchange = async {
            let _slot = slots.acquire().await.ok()?;
            self.ask(other, version, request, limit).await.ok()
        };
        tokio::select! {
            response = exchange => response,
            _ = self.node.wait_for(limit, |view| view.image.live_broker(other).is_none().then_some(())) => None,
        }
    }

    /// Sends a non-Kafka frame to broker `other`. Neither frame includes its length prefix.
    ///
    /// # Errors
    /// The broker is unreachable or did not respond.
    pub async fn ask_frame(
        &self,
        other: i32,
        frame: Bytes,
        patience: Duration,
    ) -> Result<Bytes, PeerRequestError> {
        let mut caller = self.caller(other).await?;
        let response = caller.exchange(frame, patience).await.map_err(PeerRequestError::Lost)?;
        self.callers.release(other, caller);
        Ok(response)
    }

    async fn caller(&self, other: i32) -> Result<PeerClient, PeerRequestError> {
        match self.callers.idle(self, other) {
            Some(caller) => Ok(caller),
            None => PeerClient::reach(self, other).await.map_err(PeerRequestError::NotSent),
        }
    }
}

impl ConnectionPool {
    fn release(&self, other: i32, client: PeerClient) {
        let mut all = self.idle.lock();
        let idle = all.entry(other).or_default();
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(client);
        }
    }

    fn idle(&self, peers: &Peers, other: i32) -> Option<PeerClient> {
        let encrypts = encrypts(peers);
        let mut callers = self.idle.lock();
        let idle = callers.get_mut(&other)?;
        idle.retain(|PeerClient { connection, .. }| {
            !connection.is_closed() && (connection.is_encrypted() || !encrypts)
        });
        idle.pop()
    }
}

/// A connection that carries one request at a time.
struct PeerClient {
    connection: Connection,
    frames: Frames,
    name: StrBytes,
    correlation_id: i32,
}

impl PeerClient {
    /// Connects to a broker.
    ///
    /// # Errors
    /// The other broker cannot be reached: nothing was sent.
    fn reach(peers: &Peers, other: i32) -> BoxFuture<'_, io::Result<PeerClient>> {
        // Boxed, so that the TLS handshake is not compiled into every caller.
        Box::pin(async move {
            Ok(PeerClient {
                connection: reach(peers, other).await?,
                frames: Frames::new(peers.node.config().max_frame_bytes),
                name: StrBytes::from_string(format!("broker-{}", peers.node.id)),
                correlation_id: 0,
            })
        })
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// No response arrived. The request may have taken effect, and the connection is unusable.
    async fn ask<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        patience: Duration,
    ) -> io::Result<R::Response> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = request_frame(request, version, self.correlation_id, &self.name)?;
        // `exchange` writes its own length prefix.
        let mut response = self.exchange(frame.slice(4..), patience).await?;
        let header = ResponseHeader::decode(&mut response, R::Response::header_version(version));
        if header.map_err(io::Error::other)?.correlation_id != self.correlation_id {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "response has an unexpected correlation id",
            ));
        }
        R::Response::decode(&mut response, version).map_err(io::Error::other)
    }

    async fn exchange(&mut self, frame: Bytes, patience: Duration) -> io::Result<Bytes> {
        let exchange = async {
            frame::write(&self.connection, &[frame]).await?;
            self.frames.next(&self.connection).await
        };
        let response = timeout(patience, exchange).await?;
        // A pooled connection must not keep the memory of a large response.
        self.frames.release_buffer();
        response
    }
}
