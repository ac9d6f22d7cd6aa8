//! Tests a client and a server session against each other, with arbitrary fragmentation.

use std::sync::Arc;

use proptest::prelude::*;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
    version::{TLS12, TLS13},
};

use super::*;

/// Returns a client and a server session before the handshake.
fn ends(version: &'static SupportedProtocolVersion) -> (Session, Session) {
    ends_with_records(version, None)
}

/// Like [`ends`], but limits the server's record size to `longest`.
fn ends_with_records(
    version: &'static SupportedProtocolVersion,
    longest: Option<usize>,
) -> (Session, Session) {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(signing_key.serialize_der()));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key)
        .unwrap();
    server.max_fragment_size = longest;
    let mut roots = RootCertStore::empty();
    roots.add(cert.der().clone()).unwrap();
    let client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = "localhost".try_into().unwrap();
    (Session::client(Arc::new(client), name).unwrap(), Session::server(Arc::new(server)).unwrap())
}

/// A session with its in-flight input and the plaintext that it has received.
struct End {
    session: Session,
    arrives: Vec<u8>,
    received: usize,
    plaintext: Vec<u8>,
    state: State,
}

impl End {
    fn new(session: Session) -> End {
        End { session, arrives: Vec::new(), received: 0, plaintext: Vec::new(), state: State::Handshake }
    }

    /// Delivers `bytes` more bytes to the session and returns its output.
    fn take(&mut self, bytes: usize) -> Buffer {
        let mut response = Buffer::default();
        self.received = (self.received + bytes).min(self.arrives.len());
        let plaintext = &mut self.plaintext;
        let received = self.session.receive(
            &mut self.arrives[..self.received],
            |plain| plaintext.extend_from_slice(plain),
            &mut response,
        );
        self.arrives.drain(..received.used);
        self.received -= received.used;
        self.state = received.state.unwrap();
        response
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Each side receives exactly what the other sent, however the data is fragmented.
    #[test]
    fn every_byte_arrives_in_its_order(
        old in any::<bool>(),
        said in prop::collection::vec((any::<bool>(), prop_oneof![0usize..40, 0usize..50_000]), 1..12),
        pieces in prop::collection::vec(prop_oneof![1usize..9, 1usize..30_000], 1..20),
    ) {
        let (client, server) = ends(if old { &TLS12 } else { &TLS13 });
        let mut ends = [End::new(client), End::new(server)];
        let mut pieces = pieces.into_iter().cycle();
        let first = ends[0].take(0);
        ends[1].arrives.extend_from_slice(first.filled());
        let mut wanted = [Vec::new(), Vec::new()];
        let mut said = said.into_iter().enumerate();
        loop {
            let open = ends.iter().all(|end| end.state == State::Open);
            if open && let Some((number, (from, length))) = said.next() {
                let bytes: Vec<u8> = (0..length).map(|at| u8::try_from((at * 7 + number) % 251).unwrap()).collect();
                let (from, to) = if from { (0, 1) } else { (1, 0) };
                let mut sent = Buffer::default();
                let End { session, arrives, received, .. } = &mut ends[from];
                session.send(&mut arrives[..*received], &bytes, &mut sent).unwrap();
                ends[to].arrives.extend_from_slice(sent.filled());
                wanted[to].extend_from_slice(&bytes);
            } else if open && ends.iter().all(|end| end.arrives.is_empty()) {
                break;
            }
            for (to, other) in [(0, 1), (1, 0)] {
                let response = ends[to].take(pieces.next().unwrap());
                ends[other].arrives.extend_from_slice(response.filled());
            }
        }
        prop_assert!(ends[0].plaintext == wanted[0] && ends[1].plaintext == wanted[1]);
        prop_assert_eq!(ends[0].session.peer_certificates().len(), 1);
    }
}

/// Returns a client and a server that have completed the handshake.
fn opened() -> [End; 2] {
    let (client, server) = ends(&TLS13);
    let mut ends = [End::new(client), End::new(server)];
    while ends.iter().any(|end| end.state != State::Open || !end.arrives.is_empty()) {
        for (to, other) in [(0, 1), (1, 0)] {
            let response = ends[to].take(usize::MAX / 2);
            ends[other].arrives.extend_from_slice(response.filled());
        }
    }
    ends
}

#[test]
fn bytes_after_close_notify_are_not_consumed() {
    let [mut client, mut server] = opened();
    let mut sent = Buffer::default();
    client.session.send(&mut [], b"last words", &mut sent).unwrap();
    client.session.close(&mut [], &mut sent).unwrap();
    let records = sent.filled().len();
    sent.extend(b"in plain text");
    server.arrives.extend_from_slice(sent.filled());
    server.take(records);
    assert_eq!((server.plaintext.as_slice(), server.state), (&b"last words"[..], State::Closed));
    assert_eq!(server.arrives, b"in plain text");
}

#[test]
fn tampered_record_ends_the_session_with_an_alert() {
    let [mut client, mut server] = opened();
    let mut sent = Buffer::default();
    client.session.send(&mut [], b"acks=all", &mut sent).unwrap();
    sent.filled_mut()[9] ^= 1;
    let mut alert = Buffer::default();
    let received =
        server.session.receive(sent.filled_mut(), |_| panic!("tampered data was accepted"), &mut alert);
    assert_eq!(received.state, Err(rustls::Error::DecryptError));
    let heard = client.session.receive(alert.filled_mut(), |_| {}, &mut Buffer::default());
    assert!(matches!(heard.state, Err(rustls::Error::AlertReceived(_))), "{:?}", heard.state);
}

#[test]
fn untrusted_server_receives_an_alert() {
    let ((mut client, _), (_, mut server)) = (ends(&TLS13), ends(&TLS13));
    let [mut hello, mut flight, mut alert] = [(); 3].map(|()| Buffer::default());
    client.receive(&mut [], |_| {}, &mut hello);
    server.receive(hello.filled_mut(), |_| {}, &mut flight);
    // The client rejects the server's certificate before it has read the remaining handshake messages in its
    // input.
    let refused = client.receive(flight.filled_mut(), |_| {}, &mut alert);
    assert!(matches!(refused.state, Err(rustls::Error::InvalidCertificate(_))), "{refused:?}");
    let received = server.receive(alert.filled_mut(), |_| {}, &mut Buffer::default());
    assert!(matches!(received.state, Err(rustls::Error::AlertReceived(_))), "{received:?}");
}

#[test]
fn send_works_while_a_handshake_message_is_partially_received() {
    let (client, server) = ends_with_records(&TLS13, Some(32));
    let [mut client, mut server] = [client, server].map(End::new);
    server.arrives.extend_from_slice(client.take(0).filled());
    client.arrives.extend_from_slice(server.take(usize::MAX / 2).filled());
    server.arrives.extend_from_slice(client.take(usize::MAX / 2).filled());
    // The server's next message is a session ticket that spans several TLS records. Deliver only the first.
    let ticket = server.take(usize::MAX / 2);
    client.arrives.extend_from_slice(ticket.filled());
    client.take(record_length(ticket.filled()).unwrap());
    assert!(client.received > 0 && client.state == State::Open);
    let mut sent = Buffer::default();
    client.session.send(&mut client.arrives[..client.received], b"meanwhile", &mut sent).unwrap();
    server.arrives.extend_from_slice(sent.filled());
    server.take(usize::MAX / 2);
    client.take(usize::MAX / 2);
    assert_eq!((server.plaintext.as_slice(), client.arrives.len()), (&b"meanwhile"[..], 0));
}

#[test]
fn the_length_of_a_record_is_in_its_first_bytes() {
    let [mut client, _] = opened();
    let mut sent = Buffer::default();
    client.session.send(&mut [], &[7; 300], &mut sent).unwrap();
    assert_eq!(record_length(sent.filled()), Some(sent.filled().len()));
    assert_eq!(record_length(&sent.filled()[..HEADER - 1]), None);
}
