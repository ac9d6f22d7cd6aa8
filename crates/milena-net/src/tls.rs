//! The TLS layer between a connection and its socket.
//!
//! Incoming data is read in large chunks and decrypted in place. Outgoing data is encrypted into a
//! thread-local buffer. An idle connection holds no buffer.

use std::{cell::RefCell, io, mem::take};

use bytes::{Buf as _, BytesMut};
use milena_certificates::tls::{
    Buffer, HEADER, OVERHEAD, RECORD, Session, State, record_length,
    rustls::{self, AlertDescription, CertificateError, pki_types::CertificateDer},
};
use milena_protocol::ResponseFrame;
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::{handshakes::HandshakeGuard, send};

/// Maximum number of bytes per read system call.
const MAX_READ_BYTES: usize = 256 * 1024;
/// Maximum number of bytes to encrypt per write. This bounds the ciphertext that stays in memory while a slow
/// client does not read.
pub(crate) const MAX_WRITE_BYTES: usize = 4 * RECORD;
/// The same limit for frames sent to another broker. Larger writes need fewer system calls, and brokers are
/// too few for their unsent ciphertext to matter.
pub(crate) const MAX_BROKER_WRITE_BYTES: usize = 16 * RECORD;

thread_local! {
    /// Scratch buffers that all connections on this thread share. Their contents are valid only within one
    /// call.
    static BUFFERS: RefCell<Buffers> = RefCell::default();
}

#[derive(Default)]
struct Buffers {
    arrived: Buffer,
    plain: Buffer,
    encrypted: Buffer,
}

/// The TLS state of one connection.
#[derive(Debug)]
pub(crate) struct Tls(Mutex<Stream>);

#[derive(Debug)]
struct Stream {
    session: Session,
    state: State,
    /// The start of a TLS record that has not arrived completely.
    partial: Vec<u8>,
    /// Decrypted bytes that did not fit into the reader's buffer.
    plain: BytesMut,
    /// Encrypted bytes that the socket has not accepted yet.
    unsent: BytesMut,
    /// Number of plaintext bytes to report as written once `unsent` is empty.
    pending_plaintext: usize,
    /// The reason why nothing more can be read.
    end: Option<End>,
}

#[derive(Clone, Debug)]
enum End {
    Closed,
    Broken(rustls::Error),
    PlainText,
}

impl Tls {
    pub(crate) fn new(session: Session) -> Tls {
        Tls(Mutex::new(Stream {
            session,
            state: State::Handshake,
            partial: Vec::new(),
            plain: BytesMut::new(),
            unsent: BytesMut::new(),
            pending_plaintext: 0,
            end: None,
        }))
    }

    /// Runs the handshake to completion, within the limits of `guard`.
    pub(crate) async fn handshake(
        &self,
        tcp: &TcpStream,
        mut guard: Option<HandshakeGuard<'_>>,
    ) -> io::Result<()> {
        // Generate the ClientHello, if this is the client side.
        self.0.lock().process(&mut Buffer::default(), &mut Buffer::default(), 0, &mut |_| {});
        loop {
            self.flush(tcp).await?;
            if let Some(end) = self.0.lock().end.take() {
                return Err(end.in_handshake());
            }
            if self.0.lock().state == State::Open {
                return Ok(());
            }
            if let Some(guard) = &mut guard {
                guard.next_turn(tcp, self.partial()).await?;
            }
            self.receive(tcp, MAX_READ_BYTES).await?;
        }
    }

    /// Returns the certificates that the peer presented.
    pub(crate) fn peer_certificates(&self) -> Vec<CertificateDer<'static>> {
        self.0.lock().session.peer_certificates().to_vec()
    }

    /// Ends the session so that the connection can continue in plaintext. Both sides send `close_notify`, and
    /// neither reads past the other's.
    pub(crate) async fn leave(&self, tcp: &TcpStream) -> io::Result<()> {
        self.0.lock().send_close_notify()?;
        loop {
            self.flush(tcp).await?;
            let missing = {
                let stream = self.0.lock();
                if !stream.plain.is_empty() {
                    let message = "the peer sent TLS data after agreeing to switch to plaintext";
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }
                match &stream.end {
                    Some(End::Closed) if stream.state == State::Closed => return Ok(()),
                    Some(End::Closed) => return Err(io::ErrorKind::UnexpectedEof.into()),
                    Some(end) => return end.result().map(drop),
                    None => record_length(&stream.partial).unwrap_or(HEADER) - stream.partial.len(),
                }
            };
            self.receive(tcp, missing).await?;
        }
    }

    /// Reads and processes at most `most` bytes.
    async fn receive(&self, tcp: &TcpStream, most: usize) -> io::Result<()> {
        loop {
            tcp.readable().await?;
            let mut stream = self.0.lock();
            // Application data that follows the handshake is buffered for the reader.
            match stream.receive(most, &mut |room| tcp.try_read(room), 0, &mut |_| {}) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                received => return received.map(drop),
            }
        }
    }

    async fn flush(&self, tcp: &TcpStream) -> io::Result<()> {
        loop {
            let flushed = self.0.lock().flush(tcp);
            match flushed {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => tcp.writable().await?,
                flushed => return flushed,
            }
        }
    }

    /// Returns whether a read would complete without the socket, because plaintext is buffered or the stream
    /// has ended.
    pub(crate) fn is_readable(&self) -> bool {
        let stream = self.0.lock();
        !stream.plain.is_empty() || stream.end.is_some()
    }

    /// Returns the number of buffered plaintext bytes.
    pub(crate) fn unread(&self) -> usize {
        self.0.lock().plain.len()
    }

    /// Returns the number of bytes received so far of an incomplete TLS record.
    pub(crate) fn partial(&self) -> usize {
        self.0.lock().partial.len()
    }

    /// Returns the number of encrypted bytes that the socket has not accepted yet.
    pub(crate) fn unsent(&self) -> usize {
        self.0.lock().unsent.len()
    }

    /// Returns whether the incoming stream has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.lock().end.is_some()
    }

    /// Reads ciphertext with `from`, and passes up to `room` bytes of plaintext to `put`. Returns the number
    /// of bytes passed, or 0 if the peer has closed the connection. Call [`Tls::flush_replies`] afterward.
    pub(crate) fn read(
        &self,
        from: &mut dyn FnMut(&mut [u8]) -> io::Result<usize>,
        room: usize,
        put: &mut dyn FnMut(&[u8]),
    ) -> io::Result<usize> {
        let mut stream = self.0.lock();
        if room == 0 {
            return Ok(0);
        }
        loop {
            if !stream.plain.is_empty() {
                let count = room.min(stream.plain.len());
                put(stream.plain.get(..count).unwrap_or_default());
                stream.plain.advance(count);
                if stream.plain.is_empty() {
                    stream.plain = BytesMut::new();
                }
                return Ok(count);
            }
            if let Some(end) = &stream.end {
                return end.result();
            }
            let most = room.saturating_add((room / RECORD + 1).saturating_mul(OVERHEAD));
            let read = stream.receive(most.clamp(RECORD + OVERHEAD, MAX_READ_BYTES), from, room, put)?;
            if read > 0 {
                return Ok(read);
            }
        }
    }

    /// Sends the TLS messages that a read has triggered, such as key updates or alerts. Anything that the
    /// socket does not accept now is sent with the next write.
    pub(crate) fn flush_replies(&self, tcp: &TcpStream) {
        let _ = self.0.lock().flush(tcp);
    }

    /// Encrypts and writes a prefix of `bytes`.
    ///
    /// The bytes count as written only when the socket has accepted all their ciphertext. Until then this
    /// returns `WouldBlock`, and the caller must retry with the same bytes.
    pub(crate) fn write(&self, tcp: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(tcp, |stream, buffers| {
            let bytes = bytes.get(..MAX_WRITE_BYTES).unwrap_or(bytes);
            stream.encrypt(bytes, &mut buffers.encrypted)
        })
    }

    /// Like [`Tls::write`], for several slices.
    pub(crate) fn write_vectored(&self, tcp: &TcpStream, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.0.lock().write(tcp, |stream, buffers| {
            buffers.plain.clear();
            for slice in slices {
                let left = MAX_WRITE_BYTES.saturating_sub(buffers.plain.filled().len());
                buffers.plain.extend(slice.get(..left).unwrap_or(slice));
            }
            stream.encrypt(buffers.plain.filled(), &mut buffers.encrypted)
        })
    }

    /// Like [`Tls::write`], for the next `most` bytes of a frame.
    pub(crate) fn send(&self, tcp: &TcpStream, frame: &mut ResponseFrame, most: usize) -> io::Result<usize> {
        let written = self.0.lock().write(tcp, |stream, buffers| {
            buffers.plain.clear();
            send::read_some(frame, &mut buffers.plain, most)?;
            stream.encrypt(buffers.plain.filled(), &mut buffers.encrypted)
        })?;
        frame.advance(written);
        Ok(written)
    }

    /// Sends `close_notify`, if the socket accepts it without blocking.
    pub(crate) fn send_close_notify(&self, tcp: &TcpStream) {
        let mut stream = self.0.lock();
        if stream.send_close_notify().is_ok() {
            let _ = stream.flush(tcp);
        }
    }
}

impl Stream {
    /// Reads up to `most` bytes of ciphertext with one call of `from`, and decrypts them. Passes up to `room`
    /// bytes of plaintext to `put`, buffers the rest, and returns the number of bytes passed.
    fn receive(
        &mut self,
        most: usize,
        from: &mut dyn FnMut(&mut [u8]) -> io::Result<usize>,
        room: usize,
        put: &mut dyn FnMut(&[u8]),
    ) -> io::Result<usize> {
        BUFFERS.with_borrow_mut(|Buffers { arrived, encrypted, .. }| {
            arrived.clear();
            arrived.extend(&self.partial);
            let read = from(arrived.room(most).get_mut(..most).unwrap_or_default())?;
            arrived.advance(read);
            if read == 0 {
                self.end = Some(End::Closed);
                return Ok(0);
            }
            if self.state == State::Handshake && !is_tls(arrived.filled()) {
                self.end = Some(End::PlainText);
                return Ok(0);
            }
            Ok(self.process(arrived, encrypted, room, put))
        })
    }

    fn process(
        &mut self,
        arrived: &mut Buffer,
        encrypted: &mut Buffer,
        room: usize,
        put: &mut dyn FnMut(&[u8]),
    ) -> usize {
        encrypted.clear();
        let (plain, mut left) = (&mut self.plain, room);
        let take = |bytes: &[u8]| {
            let (now, later) = bytes.split_at_checked(left).unwrap_or((bytes, &[]));
            if !now.is_empty() {
                put(now);
                left -= now.len();
            }
            plain.extend_from_slice(later);
        };
        let received = self.session.receive(arrived.filled_mut(), take, encrypted);
        let rest = arrived.filled().get(received.used..).unwrap_or_default();
        self.partial.clear();
        if rest.is_empty() {
            self.partial = Vec::new();
        }
        self.partial.extend_from_slice(rest);
        match received.state {
            Ok(state) => {
                self.state = state;
                if state == State::Closed {
                    self.end = Some(End::Closed);
                }
            }
            Err(error) => self.end = Some(End::Broken(error)),
        }
        self.unsent.extend_from_slice(encrypted.filled());
        room - left
    }

    fn encrypt(&mut self, plain: &[u8], encrypted: &mut Buffer) -> io::Result<usize> {
        encrypted.clear();
        self.session.send(&mut self.partial, plain, encrypted).map_err(broken)?;
        Ok(plain.len())
    }

    fn send_close_notify(&mut self) -> io::Result<()> {
        let mut encrypted = Buffer::default();
        self.session.close(&mut self.partial, &mut encrypted).map_err(broken)?;
        self.unsent.extend_from_slice(encrypted.filled());
        Ok(())
    }

    /// Sends the remaining ciphertext of the previous call if there is any. Otherwise calls `encrypt` and
    /// sends its output.
    fn write(
        &mut self,
        tcp: &TcpStream,
        encrypt: impl FnOnce(&mut Stream, &mut Buffers) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if self.pending_plaintext == 0 {
            self.flush(tcp)?;
            BUFFERS.with_borrow_mut(|buffers| {
                self.pending_plaintext = encrypt(self, buffers)?;
                let bytes = buffers.encrypted.filled();
                let sent = match tcp.try_write(bytes) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
                    sent => sent?,
                };
                self.unsent.extend_from_slice(bytes.get(sent..).unwrap_or_default());
                io::Result::Ok(())
            })?;
        }
        self.flush(tcp)?;
        Ok(take(&mut self.pending_plaintext))
    }

    fn flush(&mut self, tcp: &TcpStream) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match tcp.try_write(&self.unsent)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                sent => self.unsent.advance(sent),
            }
        }
        if self.unsent.capacity() > 0 {
            self.unsent = BytesMut::new();
        }
        Ok(())
    }
}

/// Returns whether `bytes` look like the start of a TLS record. A Kafka request cannot be mistaken for one,
/// because these bytes would declare an impossibly large request length.
pub(crate) fn is_tls(bytes: &[u8]) -> bool {
    matches!(bytes, [20..=23, 3, ..] | [20..=23])
}

impl End {
    /// Returns what a read yields once the stream has ended: `Ok(0)` after a normal close, and an error
    /// otherwise.
    fn result(&self) -> io::Result<usize> {
        match self {
            End::Closed => Ok(0),
            End::Broken(error) => Err(broken(error.clone())),
            End::PlainText => Err(plain_text()),
        }
    }

    fn in_handshake(self) -> io::Error {
        match self {
            End::Closed => io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the peer closed the connection during the TLS handshake",
            ),
            End::Broken(error) => broken(error),
            End::PlainText => plain_text(),
        }
    }
}

fn plain_text() -> io::Error {
    let message =
        "the peer sent plaintext, but this port expects TLS (set security.protocol to SSL or SASL_SSL)";
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn broken(error: rustls::Error) -> io::Error {
    let hint = match &error {
        rustls::Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::CertificateUnknown
            | AlertDescription::BadCertificate,
        ) => {
            "; the peer does not trust the certificate: add the CA certificate to its truststore (ssl.truststore.location, ssl.ca.location)"
        }
        rustls::Error::NoCertificatesPresented => {
            "; this listener requires a client certificate (ssl.keystore.location) with an RSA, ECDSA (P-256, P-384 or P-521) or Ed25519 key"
        }
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "; the peer's certificate is not signed by a trusted CA"
        }
        _ => "",
    };
    let message = match error {
        rustls::Error::Other(reason) => format!("TLS: {reason}"),
        error => format!("TLS: {error}{hint}"),
    };
    io::Error::new(io::ErrorKind::InvalidData, message)
}
