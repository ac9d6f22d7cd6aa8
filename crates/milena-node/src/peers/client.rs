//! Sends Kafka protocol requests to other brokers.

use std::{collections::HashMap, io, time::Duration};

use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    messages::{RequestHeader, ResponseHeader},
    protocol::{Decodable as _, Encodable as _, HeaderVersion, Request, StrBytes},
};
use milena_net::Connection;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{Peers, frame, frame::Frames, identity::encrypts, probe::reach};

/// Idle connections to other brokers.
#[derive(Default)]
pub struct ConnectionPool(Mutex<HashMap<i32, Vec<PeerClient>>>);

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
        let answer = caller.ask(version, request, patience).await.map_err(PeerRequestError::Lost)?;
        self.callers.0.lock().entry(other).or_default().push(caller);
        Ok(answer)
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
        let answer = caller.exchange(frame, patience).await.map_err(PeerRequestError::Lost)?;
        self.callers.0.lock().entry(other).or_default().push(caller);
        Ok(answer)
    }

    async fn caller(&self, other: i32) -> Result<PeerClient, PeerRequestError> {
        match self.callers.idle(self, other) {
            Some(caller) => Ok(caller),
            None => PeerClient::reach(self, other).await.map_err(PeerRequestError::NotSent),
        }
    }
}

impl ConnectionPool {
    fn idle(&self, peers: &Peers, other: i32) -> Option<PeerClient> {
        let encrypts = encrypts(peers);
        let mut callers = self.0.lock();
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
    async fn reach(peers: &Peers, other: i32) -> io::Result<PeerClient> {
        Ok(PeerClient {
            connection: reach(peers, other).await?,
            frames: Frames::new(peers.node.config().max_frame_bytes),
            name: StrBytes::from_string(format!("broker-{}", peers.node.id)),
            correlation_id: 0,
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
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(self.name.clone()));
        let mut bytes = BytesMut::new();
        header.encode(&mut bytes, R::header_version(version)).map_err(io::Error::other)?;
        request.encode(&mut bytes, version).map_err(io::Error::other)?;
        let mut answer = self.exchange(bytes.freeze(), patience).await?;
        let header = ResponseHeader::decode(&mut answer, R::Response::header_version(version));
        if header.map_err(io::Error::other)?.correlation_id != self.correlation_id {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "response has an unexpected correlation id",
            ));
        }
        R::Response::decode(&mut answer, version).map_err(io::Error::other)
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
