//! A connection to one broker: its login, the versions that it speaks, and requests in versions that both know.

use std::{
    collections::BTreeMap,
    marker::PhantomData,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI32, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::{
    ResponseError,
    messages::{
        ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
        SaslAuthenticateRequest, SaslHandshakeRequest,
    },
    protocol::{Decodable, Encodable as _, HeaderVersion, Message, Request, StrBytes},
};
use tokio::{sync::oneshot, time::timeout};

use crate::{Config, Endpoint, Error, Kafka, Result, pipe::Pipe, sasl::Proof, tls::Encryption};

/// A connection, for any number of requests at once.
#[derive(Clone)]
pub struct Connection(Arc<Inner>);

struct Inner {
    address: String,
    client_id: StrBytes,
    patience: Duration,
    pipe: Pipe,
    correlation_id: AtomicI32,
    versions: Versions,
    /// From then on the broker may end the login at any request (KIP-368).
    login_ends: OnceLock<Instant>,
}

/// A request that is on its way.
pub struct Pending<R> {
    connection: Connection,
    answered: oneshot::Receiver<Bytes>,
    version: i16,
    request: PhantomData<fn() -> R>,
}

impl<R: Request> Pending<R> {
    /// Waits for its answer.
    ///
    /// # Errors
    /// None comes.
    pub async fn answer(self) -> Result<R::Response> {
        let patience = self.connection.0.patience;
        self.answer_within(patience).await
    }

    async fn answer_within(self, patience: Duration) -> Result<R::Response> {
        let inner = &self.connection.0;
        let header_version = R::Response::header_version(self.version);
        inner.decode(inner.receive(self.answered, header_version, patience).await?, self.version)
    }
}

/// The versions of each API that the broker serves.
type Versions = BTreeMap<i16, (i16, i16)>;

impl Connection {
    /// Connects, agrees on versions and logs in.
    ///
    /// # Errors
    /// The broker cannot be reached, does not speak Kafka, or refuses the client.
    pub async fn open(
        config: &Config,
        encryption: Option<&Encryption>,
        endpoint: &Endpoint,
    ) -> Result<Connection> {
        let unreachable = |reason: String| Error::Unreachable { address: endpoint.to_string(), reason };
        let opened = timeout(config.connect, Connection::establish(config, encryption, endpoint)).await;
        opened.unwrap_or_else(|_| Err(unreachable(format!("nothing answers within {:?}", config.connect))))
    }

    async fn establish(
        config: &Config,
        encryption: Option<&Encryption>,
        endpoint: &Endpoint,
    ) -> Result<Connection> {
        let address = endpoint.to_string();
        let unreachable = |reason: String| Error::Unreachable { address: address.clone(), reason };
        let mut stream = config.dial.dial(endpoint).await.map_err(|error| unreachable(error.to_string()))?;
        if let Some(encryption) = encryption {
            stream = encryption
                .encrypt(stream, endpoint)
                .await
                .map_err(|error| unreachable(format!("TLS: {error}")))?;
        }
        let mut inner = Inner {
            address: address.clone(),
            client_id: StrBytes::from_string(config.client_id.clone()),
            patience: config.answer,
            pipe: Pipe::new(stream),
            correlation_id: AtomicI32::new(0),
            versions: Versions::new(),
            login_ends: OnceLock::new(),
        };
        inner.versions = inner.ask_versions().await.map_err(|error| match error {
            Error::Lost { reason, .. } => unreachable(reason),
            other => other,
        })?;
        if let Some(sasl) = &config.sasl {
            let refused = |reason| Error::Login { address: address.clone(), reason };
            inner.log_in(sasl.mechanism(), Proof::new(sasl).await.map_err(refused)?).await?;
        }
        Ok(Connection(Arc::new(inner)))
    }

    /// Whether nothing more can be asked here.
    pub fn is_closed(&self) -> bool {
        self.0.pipe.is_closed() || self.0.login_ends.get().is_some_and(|end| *end <= Instant::now())
    }

    /// Ends it for all that use it.
    pub(crate) fn close(&self, reason: &str) {
        self.0.pipe.close(reason);
    }

    /// The newest version of an API that both know, up to `newest`.
    ///
    /// # Errors
    /// There is none.
    pub fn version<R: Request>(&self, newest: i16) -> Result<i16> {
        self.0.version::<R>(newest)
    }

    /// Asks in the newest version that both know, up to `newest`.
    ///
    /// # Errors
    /// There is no such version, or no answer.
    pub async fn ask<R: Request>(&self, request: &R, newest: i16) -> Result<R::Response> {
        self.ask_within(request, newest, self.0.patience).await
    }

    /// As [`Connection::ask`], with a time of its own for the answer.
    ///
    /// # Errors
    /// As [`Connection::ask`].
    pub async fn ask_within<R: Request>(
        &self,
        request: &R,
        newest: i16,
        patience: Duration,
    ) -> Result<R::Response> {
        self.send(request, newest).await?.answer_within(patience).await
    }

    /// Queues a request behind those before, and does not wait for its answer.
    ///
    /// # Errors
    /// There is no version that both know, or the connection has ended: nothing was sent.
    pub async fn send<R: Request>(&self, request: &R, newest: i16) -> Result<Pending<R>> {
        let version = self.0.version::<R>(newest)?;
        let answered = self.0.send(request, version).await?;
        Ok(Pending { connection: self.clone(), answered, version, request: PhantomData })
    }

    /// Queues a request to which the broker sends no response: Produce with `acks=0`.
    ///
    /// # Errors
    /// As [`Connection::send`].
    pub async fn send_one_way<R: Request>(&self, request: &R, newest: i16) -> Result<()> {
        let inner = &self.0;
        let (_, frame) = inner.next_frame(request, inner.version::<R>(newest)?)?;
        let queued = timeout(inner.patience, inner.pipe.send_one_way(frame)).await;
        queued.map_err(|_| inner.give_up(inner.patience))?.map_err(|reason| inner.lost(reason))
    }
}

impl Inner {
    fn version<R: Request>(&self, newest: i16) -> Result<i16> {
        let unsupported = || {
            let api = ApiKey::try_from(R::KEY).map_or_else(|()| R::KEY.to_string(), |key| format!("{key:?}"));
            Error::Unsupported { address: self.address.clone(), api }
        };
        let (oldest, latest) = self.versions.get(&R::KEY).copied().ok_or_else(unsupported)?;
        let version = latest.min(R::VERSIONS.max).min(<R::Response as Message>::VERSIONS.max).min(newest);
        (version >= oldest.max(R::VERSIONS.min)).then_some(version).ok_or_else(unsupported)
    }

    async fn ask<R: Request>(&self, request: &R, version: i16) -> Result<R::Response> {
        let body = self.exchange(request, version).await?;
        self.decode(body, version)
    }

    fn decode<D: Decodable>(&self, mut body: Bytes, version: i16) -> Result<D> {
        D::decode(&mut body, version).map_err(|error| Error::Malformed {
            what: format!("the answer of {}", self.address),
            reason: error.to_string(),
        })
    }

    /// Sends a request; the answer is its body.
    async fn exchange<R: Request>(&self, request: &R, version: i16) -> Result<Bytes> {
        let answered = self.send(request, version).await?;
        self.receive(answered, R::Response::header_version(version), self.patience).await
    }

    /// Encodes a request with the next correlation id, and returns both.
    fn next_frame<R: Request>(&self, request: &R, version: i16) -> Result<(i32, Bytes)> {
        let correlation_id = self.correlation_id.fetch_add(1, Ordering::Relaxed);
        let frame = self
            .frame(request, version, correlation_id)
            .map_err(|reason| Error::Malformed { what: "the request".to_owned(), reason })?;
        Ok((correlation_id, frame))
    }

    async fn send<R: Request>(&self, request: &R, version: i16) -> Result<oneshot::Receiver<Bytes>> {
        let (correlation_id, frame) = self.next_frame(request, version)?;
        let queued = timeout(self.patience, self.pipe.send(correlation_id, frame)).await;
        queued.map_err(|_| self.give_up(self.patience))?.map_err(|reason| self.lost(reason))
    }

    fn lost(&self, reason: String) -> Error {
        Error::Lost { address: self.address.clone(), reason }
    }

    /// Answers come in order: behind one that stays away no other would come.
    fn give_up(&self, patience: Duration) -> Error {
        let reason = format!("none within {patience:?}");
        self.pipe.close(&reason);
        self.lost(reason)
    }

    async fn receive(
        &self,
        answered: oneshot::Receiver<Bytes>,
        header_version: i16,
        patience: Duration,
    ) -> Result<Bytes> {
        let answer = timeout(patience, answered).await.map_err(|_| self.give_up(patience))?;
        let mut answer = answer.map_err(|_| self.lost(self.pipe.why()))?;
        ResponseHeader::decode(&mut answer, header_version).map_err(|error| Error::Malformed {
            what: format!("the answer of {}", self.address),
            reason: error.to_string(),
        })?;
        Ok(answer)
    }

    fn frame<R: Request>(
        &self,
        request: &R,
        version: i16,
        correlation_id: i32,
    ) -> std::result::Result<Bytes, String> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        header.encode(&mut frame, R::header_version(version)).map_err(|error| error.to_string())?;
        request.encode(&mut frame, version).map_err(|error| error.to_string())?;
        let length = i32::try_from(frame.len() - 4).map_err(|error| error.to_string())?;
        if let Some(place) = frame.first_chunk_mut() {
            *place = length.to_be_bytes();
        }
        Ok(frame.freeze())
    }

    /// The versions that the broker serves.
    async fn ask_versions(&self) -> Result<Versions> {
        /// What every broker since Kafka 2.4 knows; an older one answers in version 0.
        const API_VERSIONS_VERSION: i16 = 3;
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("milena"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let body = self.exchange(&request, API_VERSIONS_VERSION).await?;
        let unknown = body.starts_with(&ResponseError::UnsupportedVersion.code().to_be_bytes());
        let mut response: ApiVersionsResponse =
            self.decode(body, if unknown { 0 } else { API_VERSIONS_VERSION })?;
        if unknown && response.api_keys.is_empty() {
            response = self.ask(&ApiVersionsRequest::default(), 0).await?;
        } else if !unknown {
            Error::check(response.error_code, None, || self.address.clone())?;
        }
        let rows = response.api_keys.iter();
        Ok(rows.map(|row| (row.api_key, (row.min_version, row.max_version))).collect())
    }

    /// Logs in.
    async fn log_in(&self, mechanism: &'static str, mut proof: Proof) -> Result<()> {
        let refused = |reason| Error::Login { address: self.address.clone(), reason };
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
        let response = self.ask(&request, self.version::<SaslHandshakeRequest>(1)?).await?;
        if let Some(error) = Kafka::new(response.error_code, None) {
            let has: Vec<&str> = response.mechanisms.iter().map(|name| name.as_str()).collect();
            return Err(refused(format!("{error}; it has {}", has.join(", "))));
        }
        let version = self.version::<SaslAuthenticateRequest>(i16::MAX)?;
        let mut answer = Bytes::new();
        while let Some(message) = proof.next(&answer).map_err(refused)? {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message);
            let response = self.ask(&request, version).await?;
            if let Some(error) = Kafka::new(response.error_code, response.error_message.as_deref()) {
                return Err(refused(error.to_string()));
            }
            if let Ok(lifetime_ms @ 1..) = u64::try_from(response.session_lifetime_ms) {
                // With time to spare for requests that are on their way.
                let usable = Duration::from_millis(lifetime_ms - lifetime_ms / 8);
                let _ = Instant::now().checked_add(usable).map(|end| self.login_ends.set(end));
            }
            answer = response.auth_bytes;
        }
        Ok(())
    }
}
