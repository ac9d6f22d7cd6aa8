//! One end of a TLS session.

use std::{fmt, sync::Arc};

use rustls::{
    ClientConfig, Error, ServerConfig,
    client::UnbufferedClientConnection,
    pki_types::{CertificateDer, ServerName},
    server::UnbufferedServerConnection,
    unbuffered::{
        ConnectionState, EncodeError, EncryptError, InsufficientSizeError, UnbufferedStatus, WriteTraffic,
    },
};

use crate::tls::Buffer;

/// Size of a TLS record header in bytes: content type, version and length.
pub const HEADER: usize = 5;
/// Maximum plaintext size of a TLS record, in bytes.
pub const RECORD: usize = 16 * 1024;
/// Upper bound on the number of bytes that a TLS record adds to its plaintext.
pub const OVERHEAD: usize = 64;

/// One end of a TLS session. It consumes received bytes and produces the bytes to send.
pub struct Session {
    end: End,
    peer_closed: bool,
    /// Whether the received data caused a fatal error.
    is_broken: bool,
}

enum End {
    Server(Box<UnbufferedServerConnection>),
    Client(Box<UnbufferedClientConnection>),
}

/// The state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The handshake is in progress, so no application data can be sent yet.
    Handshake,
    /// Both sides may send application data.
    Open,
    /// The peer has sent `close_notify`.
    Closed,
}

/// The result of [`Session::receive`].
#[derive(Debug)]
pub struct Received {
    /// Number of input bytes consumed. The rest must be passed again, followed by any new bytes.
    pub used: usize,
    /// The new state, or the error that ended the session.
    pub state: Result<State, Error>,
}

/// Something to encrypt in an open session.
#[derive(Clone, Copy)]
enum Outgoing<'a> {
    Data(&'a [u8]),
    /// A `close_notify` alert.
    CloseNotify,
}

/// The outcome of one step of the state machine.
enum Next {
    /// The state machine must take another step with the same input.
    Again,
    /// The peer has sent `close_notify`.
    PeerClosed,
    /// The outgoing message has been encrypted.
    Encrypted,
    Waiting(State),
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.end {
            End::Server(_) => "Session(server)",
            End::Client(_) => "Session(client)",
        })
    }
}

impl Session {
    /// Creates the server side of a session.
    ///
    /// # Errors
    /// Fails if the config is inconsistent.
    pub fn server(config: Arc<ServerConfig>) -> Result<Session, Error> {
        let end = End::Server(Box::new(UnbufferedServerConnection::new(config)?));
        Ok(Session { end, peer_closed: false, is_broken: false })
    }

    /// Creates the client side of a session, which verifies the name `server`. Call [`Session::receive`] with
    /// empty input to get the ClientHello.
    ///
    /// # Errors
    /// Fails if the config is inconsistent.
    pub fn client(config: Arc<ClientConfig>, server: ServerName<'static>) -> Result<Session, Error> {
        let end = End::Client(Box::new(UnbufferedClientConnection::new(config, server)?));
        Ok(Session { end, peer_closed: false, is_broken: false })
    }

    /// Returns the peer's certificate chain, leaf first. It is empty before the handshake completes, or if no
    /// certificate was requested.
    pub fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        let certificates = match &self.end {
            End::Server(end) => end.peer_certificates(),
            End::Client(end) => end.peer_certificates(),
        };
        certificates.unwrap_or_default()
    }

    /// Decrypts `incoming` in place. Passes plaintext to `plain`, and appends any TLS messages to send to
    /// `outgoing`.
    pub fn receive(
        &mut self,
        incoming: &mut [u8],
        mut plain: impl FnMut(&[u8]),
        outgoing: &mut Buffer,
    ) -> Received {
        let mut used = 0;
        loop {
            let left = incoming.get_mut(used..).unwrap_or_default();
            let (discard, next) = self.step(left, &mut plain, outgoing, None);
            used = used.saturating_add(discard);
            match next {
                Ok(Next::Again | Next::Encrypted) => {}
                Ok(Next::PeerClosed) => self.peer_closed = true,
                Ok(Next::Waiting(state)) => {
                    let state = if self.peer_closed { State::Closed } else { state };
                    return Received { used, state: Ok(state) };
                }
                Err(error) => {
                    // Step rustls once more, so that it emits its TLS alert for the peer, if it has one. Pass
                    // the same unconsumed input, because rustls remembers the positions of messages in it.
                    let left = incoming.get_mut(used..).unwrap_or_default();
                    let _ = self.step(left, &mut |_| {}, outgoing, None);
                    self.is_broken = true;
                    return Received { used, state: Err(error) };
                }
            }
        }
    }

    /// Encrypts `plain` into `outgoing`. `held` is the input that the last [`Session::receive`] did not
    /// consume.
    ///
    /// # Errors
    /// Fails if the handshake is incomplete or the session has ended.
    pub fn send(&mut self, held: &mut [u8], plain: &[u8], outgoing: &mut Buffer) -> Result<(), Error> {
        self.send_message(held, Outgoing::Data(plain), outgoing)
    }

    /// Appends a `close_notify` alert to `outgoing`. `held` is the same as for [`Session::send`].
    ///
    /// # Errors
    /// Fails if the handshake is incomplete or the session has ended.
    pub fn close(&mut self, held: &mut [u8], outgoing: &mut Buffer) -> Result<(), Error> {
        self.send_message(held, Outgoing::CloseNotify, outgoing)
    }

    /// Encrypts `what` into `outgoing`. `held` is the received input that [`Session::receive`] has not
    /// consumed yet. rustls needs it even for sending, because it expects to find any partially received
    /// message there. This call consumes none of it.
    fn send_message(
        &mut self,
        held: &mut [u8],
        what: Outgoing<'_>,
        outgoing: &mut Buffer,
    ) -> Result<(), Error> {
        if self.is_broken {
            return Err(Error::General("the TLS session has already failed".to_owned()));
        }
        loop {
            match self.step(held, &mut |_| {}, outgoing, Some(what)).1? {
                Next::Again => {}
                Next::PeerClosed => self.peer_closed = true,
                Next::Encrypted => return Ok(()),
                Next::Waiting(_) => return Err(Error::HandshakeNotComplete),
            }
        }
    }

    /// Advances the state machine by one step, either processing input or encrypting `message`. Returns the
    /// number of input bytes consumed and the outcome.
    fn step(
        &mut self,
        incoming: &mut [u8],
        plain: &mut dyn FnMut(&[u8]),
        outgoing: &mut Buffer,
        message: Option<Outgoing<'_>>,
    ) -> (usize, Result<Next, Error>) {
        match &mut self.end {
            End::Server(end) => handle(end.process_tls_records(incoming), plain, outgoing, message),
            End::Client(end) => handle(end.process_tls_records(incoming), plain, outgoing, message),
        }
    }
}

fn handle<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    plain: &mut dyn FnMut(&[u8]),
    outgoing: &mut Buffer,
    message: Option<Outgoing<'_>>,
) -> (usize, Result<Next, Error>) {
    let mut discard = status.discard;
    let next = status.state.and_then(|state| match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                let record = record?;
                discard = discard.saturating_add(record.discard);
                plain(record.payload);
            }
            Ok(Next::Again)
        }
        ConnectionState::EncodeTlsData(mut data) => {
            let encoded = write_with_retry(outgoing, 0, |room| match data.encode(room) {
                Ok(written) => Ok(written),
                Err(EncodeError::InsufficientSize(size)) => Err(Some(size)),
                Err(EncodeError::AlreadyEncoded) => Err(None),
            });
            encoded.map(|()| Next::Again)
        }
        ConnectionState::TransmitTlsData(data) => {
            // The TLS records that rustls wants to transmit are already in `outgoing`, in order.
            data.done();
            Ok(Next::Again)
        }
        ConnectionState::WriteTraffic(traffic) => match message {
            Some(message) => encrypt(traffic, message, outgoing).map(|()| Next::Encrypted),
            None => Ok(Next::Waiting(State::Open)),
        },
        ConnectionState::BlockedHandshake => Ok(Next::Waiting(State::Handshake)),
        ConnectionState::PeerClosed => Ok(Next::PeerClosed),
        ConnectionState::Closed => Ok(Next::Waiting(State::Closed)),
        // The only other state delivers TLS 1.3 early data (0-RTT), which is never enabled.
        _ => Err(Error::General("unexpected TLS connection state".to_owned())),
    });
    (discard, next)
}

fn encrypt<Data>(
    mut traffic: WriteTraffic<'_, Data>,
    message: Outgoing<'_>,
    outgoing: &mut Buffer,
) -> Result<(), Error> {
    let room = match message {
        Outgoing::Data(plain) => {
            plain.len().saturating_add((plain.len() / RECORD + 1).saturating_mul(OVERHEAD))
        }
        Outgoing::CloseNotify => OVERHEAD,
    };
    write_with_retry(outgoing, room, |room| {
        let written = match message {
            Outgoing::Data(plain) => traffic.encrypt(plain, room),
            Outgoing::CloseNotify => traffic.queue_close_notify(room),
        };
        written.map_err(|error| match error {
            EncryptError::InsufficientSize(size) => Some(size),
            EncryptError::EncryptExhausted => None,
        })
    })
}

/// Lets `write` append TLS data to `outgoing`, by passing it at least `room` bytes of free space. If `write`
/// reports that it needs more space, calls it once more with that much.
fn write_with_retry(
    outgoing: &mut Buffer,
    room: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, Option<InsufficientSizeError>>,
) -> Result<(), Error> {
    let written = match write(outgoing.room(room)) {
        Err(Some(size)) => write(outgoing.room(size.required_size)),
        written => written,
    };
    outgoing.advance(written.map_err(|_| Error::EncryptError)?);
    Ok(())
}

/// Returns the length, including the header, of the record that starts with `bytes`. Returns `None` if the
/// header is incomplete.
pub fn record_length(bytes: &[u8]) -> Option<usize> {
    let length = bytes.first_chunk::<HEADER>()?;
    Some(HEADER + usize::from(u16::from_be_bytes([length[3], length[4]])))
}
