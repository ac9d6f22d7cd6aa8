//! A connection to a client, to another broker, or of a program that asks over HTTP. All bytes of a connection pass through
//! here, and no other code knows whether they are encrypted.

use std::{
    io,
    io::IoSlice,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::BytesMut;
use futures::FutureExt as _;
use milena_auth::Principal;
use milena_config::BrokerConfig;
use milena_crds::listeners::ServedListener;
use milena_internal::Member;
use milena_protocol::ResponseFrame;
use milena_tls::{
    Session,
    rustls::{
        ClientConfig, ServerConfig,
        pki_types::{CertificateDer, ServerName},
    },
};
use parking_lot::Mutex;
use rustix::io::ioctl_fionread;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
    time::timeout,
};

use super::{
    entrance::{Addresses, Entrance},
    send, socket,
    tls::Tls,
};

/// What is known to come is waited for in pieces of this size: a packet within the machine, 64 KiB, is copied in about the
/// time that waking its reader takes.
const PIECE: usize = 512 * 1024;
/// A buffer without room is given so much.
const LEAST_ROOM: usize = 64;
/// Less than this is taken as it comes.
const LITTLE: usize = 64 * 1024;

/// An open connection.
#[derive(Debug)]
pub struct Connection {
    pub(super) tcp: TcpStream,
    /// What encrypts it, where it is encrypted.
    tls: Option<Box<Tls>>,
    peer: Arc<Peer>,
    /// So many bytes have to arrive before the reader is woken, as the system was told last.
    wakes_at: AtomicUsize,
}

/// The other end of a connection, as far as it is known.
#[derive(Debug)]
pub struct Peer {
    /// Its address: one of IPv4 is shown as such, also where it came by a socket of IPv6.
    pub remote: SocketAddr,
    /// The address on which it reached this broker, or was reached from.
    pub local: SocketAddr,
    /// The listener by which it came, as that was then.
    pub listener: Arc<ServedListener>,
    /// What clients of that listener are told now as the addresses of brokers.
    pub addresses: Addresses,
    /// The beginning of the first `client.id` that it sent.
    pub client_id: OnceLock<String>,
    /// Client software and version, where it told (KIP-511).
    pub software: Mutex<Option<(String, String)>>,
    /// The user, as far as it has proven that.
    pub principal: ArcSwap<Principal>,
    /// Which process of this cluster it is, where it has proven to be one.
    pub member: OnceLock<Member>,
    /// The certificates that it has shown in its handshake and that were found good, its own first.
    pub certificates: OnceLock<Vec<CertificateDer<'static>>>,
    /// How often it was sent to other replicas without having asked for that.
    pub referrals: Mutex<crate::Referrals>,
}

impl Peer {
    /// One that has said nothing yet, and came by a listener in plain text for everybody.
    pub fn new(remote: SocketAddr, local: SocketAddr) -> Peer {
        let unmapped = |mut address: SocketAddr| {
            address.set_ip(address.ip().to_canonical());
            address
        };
        Peer {
            remote: unmapped(remote),
            local: unmapped(local),
            listener: Arc::new(Entrance::plain(local.port())),
            addresses: Addresses::default(),
            client_id: OnceLock::new(),
            software: Mutex::default(),
            principal: ArcSwap::from_pointee(Principal::anonymous()),
            member: OnceLock::new(),
            certificates: OnceLock::new(),
            referrals: Mutex::default(),
        }
    }

    /// One that would come by that listener of a broker at that address.
    pub fn by(listener: ServedListener, remote: SocketAddr, local: IpAddr) -> Peer {
        let addresses = Arc::new(ArcSwap::from_pointee(listener.addresses.clone()));
        let local = SocketAddr::new(local, listener.port);
        Peer { listener: Arc::new(listener), addresses, ..Peer::new(remote, local) }
    }

    /// Whether it has proven to be a broker of this cluster.
    pub fn is_broker(&self) -> bool {
        matches!(self.member.get(), Some(Member::Broker(_)))
    }
}

impl Connection {
    /// One that was accepted from that address, or made to it.
    pub(super) fn new(tcp: TcpStream, remote: SocketAddr) -> io::Result<Connection> {
        let peer = Peer::new(remote, tcp.local_addr()?);
        Ok(Connection { tcp, tls: None, peer: Arc::new(peer), wakes_at: AtomicUsize::new(1) })
    }

    /// Connects to another broker.
    ///
    /// # Errors
    /// It cannot be reached, or not within that time.
    pub async fn open(host: &str, port: u16, patience: Duration) -> io::Result<Connection> {
        let tcp = timeout(patience, TcpStream::connect((host, port))).await??;
        tcp.set_nodelay(true)?;
        let remote = tcp.peer_addr()?;
        Connection::new(tcp, remote)
    }

    /// Notes by which listener it came, before anybody else knows the other end.
    #[must_use]
    pub fn came_by(mut self, listener: &Arc<ServedListener>, addresses: &Addresses) -> Connection {
        let (listener, addresses) = (listener.clone(), addresses.clone());
        let peer = Peer { listener, addresses, ..Peer::new(self.peer.remote, self.peer.local) };
        self.peer = Arc::new(peer);
        self
    }

    /// Waits for the other side's handshake, and encrypts all that follows.
    ///
    /// # Errors
    /// It speaks no TLS, is not trusted, or takes longer.
    pub async fn accept_tls(self, config: Arc<ServerConfig>, patience: Duration) -> io::Result<Connection> {
        self.encrypt(Session::server(config).map_err(io::Error::other)?, patience).await
    }

    /// Begins a handshake with a server that has to prove that it is called so, and encrypts all that follows.
    ///
    /// # Errors
    /// It speaks no TLS, is not trusted, or takes longer.
    pub async fn connect_tls(
        self,
        config: Arc<ClientConfig>,
        server: ServerName<'static>,
        patience: Duration,
    ) -> io::Result<Connection> {
        self.encrypt(Session::client(config, server).map_err(io::Error::other)?, patience).await
    }

    async fn encrypt(mut self, session: Session, patience: Duration) -> io::Result<Connection> {
        let tls = Tls::new(session);
        timeout(patience, tls.shake_hands(&self.tcp)).await.map_err(|_| {
            io::Error::new(io::ErrorKind::TimedOut, format!("no TLS handshake within {patience:?}"))
        })??;
        // Nobody has set it before: a connection is encrypted once.
        let _ = self.peer.certificates.set(tls.peer_certificates());
        self.tls = Some(Box::new(tls));
        Ok(self)
    }

    /// Goes on in plain text on the same connection. Both sides have to do so, once each has read what the other had to say.
    ///
    /// # Errors
    /// The other side goes on in TLS, or does not answer in time.
    pub async fn leave_tls(mut self, patience: Duration) -> io::Result<Connection> {
        if let Some(tls) = self.tls.take() {
            timeout(patience, tls.leave(&self.tcp)).await??;
        }
        Ok(self)
    }

    /// Waits for the first byte of a new connection, and leaves it unread.
    ///
    /// # Errors
    /// What the socket says; `UnexpectedEof` where the other side has closed.
    pub async fn peek_byte(&self) -> io::Result<u8> {
        let mut first = [0];
        match self.tcp.peek(&mut first).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(u8::from_be_bytes(first)),
        }
    }

    /// Whether what is sent is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// The other end.
    pub fn peer(&self) -> &Arc<Peer> {
        &self.peer
    }

    /// Tells the system what the settings say of connections, of which so many are open.
    ///
    /// # Errors
    /// The connection is gone.
    pub fn prepare(&self, config: &BrokerConfig, open: usize) -> io::Result<()> {
        socket::prepare(&self.tcp, config, open)
    }

    /// Has the system hold at most so many bytes that are not read yet.
    pub fn limit_receive_buffer(&self, bytes: usize) {
        socket::limit_receive_buffer(&self.tcp, bytes);
    }

    /// Appends what has arrived to the buffer, as far as it has room; 0 where the other side has closed.
    ///
    /// # Errors
    /// `WouldBlock` where nothing has arrived.
    pub fn try_read(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        match &self.tls {
            None => self.tcp.try_read_buf(buffer),
            Some(tls) => {
                if buffer.len() == buffer.capacity() {
                    buffer.reserve(LEAST_ROOM);
                }
                let room = buffer.capacity() - buffer.len();
                let put = &mut |bytes: &[u8]| buffer.extend_from_slice(bytes);
                let read = tls.read(&mut |room| self.tcp.try_read(room), room, put);
                tls.answer(&self.tcp);
                read
            }
        }
    }

    /// Waits for something to read.
    ///
    /// # Errors
    /// What the socket says.
    pub async fn readable(&self) -> io::Result<()> {
        if self.tls.as_ref().is_some_and(|tls| tls.has_news()) {
            return Ok(());
        }
        self.tcp.readable().await
    }

    /// Has [`Connection::readable`] end when `missing` bytes are there, or a good part of them, and with the connection.
    pub fn wake_reader_for(&self, missing: usize) {
        // A part may have left the socket already, without being readable.
        let missing = missing.saturating_sub(self.tls.as_ref().map_or(0, |tls| tls.partial()));
        let bytes = Some(missing.min(PIECE)).filter(|bytes| *bytes > LITTLE).unwrap_or(1);
        if self.wakes_at.swap(bytes, Ordering::Relaxed) != bytes {
            milena_system::wake_reader_at(&self.tcp, bytes);
        }
    }

    /// How many bytes have arrived and are not read yet.
    ///
    /// # Errors
    /// What the socket says.
    pub fn unread(&self) -> io::Result<usize> {
        let inside = self.tls.as_ref().map_or(0, |tls| tls.unread());
        Ok(usize::try_from(ioctl_fionread(&self.tcp)?).unwrap_or(usize::MAX).saturating_add(inside))
    }

    /// Bytes that were encrypted and that the system has not taken yet.
    pub fn unsent(&self) -> usize {
        self.tls.as_ref().map_or(0, |tls| tls.unsent())
    }

    /// Whether the other side has closed the connection.
    pub fn is_closed(&self) -> bool {
        matches!(self.tcp.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
            || self.tls.as_ref().is_some_and(|tls| tls.is_closed())
    }

    /// An error where the other side has closed the connection.
    ///
    /// # Errors
    /// `ConnectionReset`
    pub fn check_open(&self) -> io::Result<()> {
        if self.is_closed() { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }

    /// Writes as much as the system takes now.
    ///
    /// # Errors
    /// `WouldBlock` where it takes nothing, or not all of what was encrypted: the next call has to bring the same bytes.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match &self.tls {
            None => self.tcp.try_write(bytes),
            Some(tls) => Ok(tls.write(&self.tcp, bytes)?.min(bytes.len())),
        }
    }

    fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.tls {
            None => self.tcp.try_write_vectored(slices),
            Some(tls) => tls.write_vectored(&self.tcp, slices),
        }
    }

    /// Writes as much of a frame as the system takes now, files without a copy.
    ///
    /// # Errors
    /// `WouldBlock` as with [`Connection::try_write`], else what the socket or a file says.
    pub fn try_send(&self, frame: &mut ResponseFrame) -> io::Result<usize> {
        match &self.tls {
            None => send::write_some(&self.tcp, frame),
            Some(tls) => tls.send(&self.tcp, frame),
        }
    }

    /// Waits until something can be written.
    ///
    /// # Errors
    /// What the socket says.
    pub async fn writable(&self) -> io::Result<()> {
        self.tcp.writable().await
    }

    /// Writes all of that, however long the other side takes.
    ///
    /// # Errors
    /// What the socket says.
    pub async fn write_all(&self, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        while !slices.is_empty() {
            match self.try_write_vectored(slices) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => IoSlice::advance_slices(&mut slices, written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable().await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Holds back packets that are not full, or lets them go; answers whether the system does that.
    pub fn hold_partial_packets(&self, hold: bool) -> bool {
        milena_system::hold_partial_packets(&self.tcp, hold)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(tls) = &self.tls {
            tls.say_goodbye(&self.tcp);
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Connection { tcp, tls, .. } = &mut *self;
        let Some(tls) = tls else { return Pin::new(tcp).poll_read(cx, buffer) };
        let from = &mut |room: &mut [u8]| {
            let mut room = ReadBuf::new(room);
            match Pin::new(&mut *tcp).poll_read(cx, &mut room) {
                Poll::Ready(read) => read.map(|()| room.filled().len()),
                Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
            }
        };
        let read = tls.read(from, buffer.remaining(), &mut |bytes| buffer.put_slice(bytes));
        tls.answer(tcp);
        match read {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
            read => Poll::Ready(read.map(drop)),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.tls.is_none() {
            return Pin::new(&mut self.tcp).poll_write(cx, bytes);
        }
        loop {
            ready!(self.tcp.poll_write_ready(cx))?;
            match self.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.tls.is_none() {
            return Pin::new(&mut self.tcp).poll_write_vectored(cx, slices);
        }
        loop {
            ready!(self.tcp.poll_write_ready(cx))?;
            match self.try_write_vectored(slices) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(tls) = &self.tls {
            tls.say_goodbye(&self.tcp);
        }
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
