//! One end of an encrypted connection.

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

use crate::Buffer;

/// Bytes before the content of a record: its type, a version and its length.
pub const HEADER: usize = 5;
/// Most bytes of clear text that a record holds.
pub const RECORD: usize = 16 * 1024;
/// A record is at most so much longer than what it holds.
pub const OVERHEAD: usize = 64;

/// One end of an encrypted connection: it takes what has arrived, and hands out what is to be sent.
pub struct Session {
    end: End,
    peer_closed: bool,
    /// Something was wrong with what had arrived.
    is_broken: bool,
}

enum End {
    Server(Box<UnbufferedServerConnection>),
    Client(Box<UnbufferedClientConnection>),
}

/// How far a session is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The other side has to say more before anything can be encrypted.
    Handshake,
    /// Both sides may send.
    Open,
    /// The other side has said that it sends nothing more.
    Closed,
}

/// What became of bytes that had arrived.
#[derive(Debug)]
pub struct Received {
    /// So many of them are done with; the others have to be shown again, with those that arrive after them.
    pub used: usize,
    /// How far the session is, or what is wrong with them: then the session is at its end.
    pub state: Result<State, Error>,
}

/// What an open session is to encrypt.
#[derive(Clone, Copy)]
enum Say<'a> {
    Data(&'a [u8]),
    /// Nothing more follows.
    Goodbye,
}

/// What is next.
enum Next {
    /// There is more to do with the same bytes.
    Again,
    /// The other side has said that it sends nothing more.
    PeerClosed,
    /// What was to be said is encrypted.
    Said,
    Waits(State),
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
    /// The end that was connected to.
    ///
    /// # Errors
    /// The configuration does not hold together.
    pub fn server(config: Arc<ServerConfig>) -> Result<Session, Error> {
        let end = End::Server(Box::new(UnbufferedServerConnection::new(config)?));
        Ok(Session { end, peer_closed: false, is_broken: false })
    }

    /// The end that connects, to a server that has to prove that it is called so. It speaks first: an empty
    /// [`Session::receive`] says what.
    ///
    /// # Errors
    /// The configuration does not hold together.
    pub fn client(config: Arc<ClientConfig>, server: ServerName<'static>) -> Result<Session, Error> {
        let end = End::Client(Box::new(UnbufferedClientConnection::new(config, server)?));
        Ok(Session { end, peer_closed: false, is_broken: false })
    }

    /// The certificates that the other side has shown, its own first; none before the handshake has ended, or where it
    /// was not asked for any.
    pub fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        let certificates = match &self.end {
            End::Server(end) => end.peer_certificates(),
            End::Client(end) => end.peer_certificates(),
        };
        certificates.unwrap_or_default()
    }

    /// Works through what has arrived, in place. What it says in clear text goes to `plain`, what is to be answered to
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
                Ok(Next::Again | Next::Said) => {}
                Ok(Next::PeerClosed) => self.peer_closed = true,
                Ok(Next::Waits(state)) => {
                    let state = if self.peer_closed { State::Closed } else { state };
                    return Received { used, state: Ok(state) };
                }
                Err(error) => {
                    // An alert, if there is one, is next and tells the other side. The same bytes are shown again: rustls has noted
                    // where in them its messages lie.
                    let left = incoming.get_mut(used..).unwrap_or_default();
                    let _ = self.step(left, &mut |_| {}, outgoing, None);
                    self.is_broken = true;
                    return Received { used, state: Err(error) };
                }
            }
        }
    }

    /// Encrypts these bytes into `outgoing`. `held`: what the last [`Session::receive`] was not done with.
    ///
    /// # Errors
    /// The handshake has not ended, or the session has.
    pub fn send(&mut self, held: &mut [u8], plain: &[u8], outgoing: &mut Buffer) -> Result<(), Error> {
        self.say(held, Say::Data(plain), outgoing)
    }

    /// Tells the other side that nothing more is sent. `held`: as for [`Session::send`].
    ///
    /// # Errors
    /// The handshake has not ended, or the session has.
    pub fn close(&mut self, held: &mut [u8], outgoing: &mut Buffer) -> Result<(), Error> {
        self.say(held, Say::Goodbye, outgoing)
    }

    /// Nothing new is read in `held`, but rustls has to find a message there of which only a part has arrived.
    fn say(&mut self, held: &mut [u8], what: Say<'_>, outgoing: &mut Buffer) -> Result<(), Error> {
        if self.is_broken {
            return Err(Error::General("the session has ended".to_owned()));
        }
        loop {
            match self.step(held, &mut |_| {}, outgoing, Some(what)).1? {
                Next::Again => {}
                Next::PeerClosed => self.peer_closed = true,
                Next::Said => return Ok(()),
                Next::Waits(_) => return Err(Error::HandshakeNotComplete),
            }
        }
    }

    /// Does one thing: with the bytes that have arrived, or with what is to be said. How many bytes are done with, and what
    /// is next.
    fn step(
        &mut self,
        incoming: &mut [u8],
        plain: &mut dyn FnMut(&[u8]),
        outgoing: &mut Buffer,
        say: Option<Say<'_>>,
    ) -> (usize, Result<Next, Error>) {
        match &mut self.end {
            End::Server(end) => handle(end.process_tls_records(incoming), plain, outgoing, say),
            End::Client(end) => handle(end.process_tls_records(incoming), plain, outgoing, say),
        }
    }
}

fn handle<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    plain: &mut dyn FnMut(&[u8]),
    outgoing: &mut Buffer,
    say: Option<Say<'_>>,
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
            let encoded = into_room(outgoing, 0, |room| match data.encode(room) {
                Ok(written) => Ok(written),
                Err(EncodeError::InsufficientSize(size)) => Err(Some(size)),
                Err(EncodeError::AlreadyEncoded) => Err(None),
            });
            encoded.map(|()| Next::Again)
        }
        ConnectionState::TransmitTlsData(data) => {
            // It lies in `outgoing`, in its order.
            data.done();
            Ok(Next::Again)
        }
        ConnectionState::WriteTraffic(traffic) => match say {
            Some(say) => encrypt(traffic, say, outgoing).map(|()| Next::Said),
            None => Ok(Next::Waits(State::Open)),
        },
        ConnectionState::BlockedHandshake => Ok(Next::Waits(State::Handshake)),
        ConnectionState::PeerClosed => Ok(Next::PeerClosed),
        ConnectionState::Closed => Ok(Next::Waits(State::Closed)),
        // Early data is never asked for.
        _ => Err(Error::General("an unexpected state of TLS".to_owned())),
    });
    (discard, next)
}

fn encrypt<Data>(
    mut traffic: WriteTraffic<'_, Data>,
    say: Say<'_>,
    outgoing: &mut Buffer,
) -> Result<(), Error> {
    let room = match say {
        Say::Data(plain) => plain.len().saturating_add((plain.len() / RECORD + 1).saturating_mul(OVERHEAD)),
        Say::Goodbye => OVERHEAD,
    };
    into_room(outgoing, room, |room| {
        let written = match say {
            Say::Data(plain) => traffic.encrypt(plain, room),
            Say::Goodbye => traffic.queue_close_notify(room),
        };
        written.map_err(|error| match error {
            EncryptError::InsufficientSize(size) => Some(size),
            EncryptError::EncryptExhausted => None,
        })
    })
}

/// Has `write` fill the room behind what `outgoing` holds: once more where it says that it needs more.
fn into_room(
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

/// Length of the record that begins with these bytes, its header included; none where they do not tell yet.
pub fn record_length(bytes: &[u8]) -> Option<usize> {
    let length = bytes.first_chunk::<HEADER>()?;
    Some(HEADER + usize::from(u16::from_be_bytes([length[3], length[4]])))
}
