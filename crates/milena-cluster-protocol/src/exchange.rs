//! Reads frames from a connection and performs the client side of the handshake.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::introduction::MAX_INTRODUCTION;
use crate::{Introduction, IntroductionResponse};

/// Reads one frame and returns it without its length prefix.
///
/// # Errors
/// Fails if the frame is longer than `limit` or the connection closes.
pub async fn read_frame(stream: &mut (impl AsyncRead + Unpin), limit: usize) -> io::Result<Vec<u8>> {
    let length = usize::try_from(stream.read_u32().await?).unwrap_or(usize::MAX);
    if length > limit {
        return Err(invalid(format!("frame of {length} bytes exceeds the limit of {limit} bytes")));
    }
    // Allocate as bytes arrive instead of trusting the announced length.
    let mut frame = Vec::new();
    let read = stream.take(u64::try_from(length).unwrap_or_default()).read_to_end(&mut frame).await?;
    if read < length { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(frame) }
}

/// Sends the handshake over a TLS stream. Returns whether the rest of the connection must stay encrypted.
///
/// # Errors
/// Returns `PermissionDenied` if the broker rejects the handshake, `AddrNotAvailable` if a different broker
/// responds, and otherwise the connection's error.
pub async fn introduce(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    introduction: Introduction,
) -> io::Result<bool> {
    stream.write_all(&introduction.encode()).await?;
    stream.flush().await?;
    let frame = read_frame(stream, MAX_INTRODUCTION).await?;
    let IntroductionResponse { broker, encrypt, refused } =
        IntroductionResponse::decode(&frame).map_err(invalid)?;
    if broker != introduction.to {
        let text =
            format!("expected broker {} at this address, but broker {broker} responded", introduction.to);
        return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, text));
    }
    match refused {
        Some(reason) => Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)),
        None => Ok(encrypt),
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::{KeyPair, Member, Tls, tls::proven_key};

    #[tokio::test]
    async fn peers_prove_their_keys_and_can_continue_in_plaintext() {
        let keys = [KeyPair::generate().unwrap(), KeyPair::generate().unwrap()];
        let [one, other] = [&keys[0], &keys[1]].map(|key| Tls::new(key).unwrap());
        let (here, there) = duplex(4096);
        let introduction = Introduction { from: Member::Broker(1), to: 2, encrypt: false };
        let client = async {
            let connector = TlsConnector::from(one.client);
            let mut stream = connector.connect(Tls::server_name().unwrap(), here).await.unwrap();
            assert_eq!(proven_key(stream.get_ref().1.peer_certificates().unwrap()), Some(keys[1].public()));
            assert!(!introduce(&mut stream, introduction).await.unwrap());
            let mut plain = stream.into_inner().0;
            plain.write_all(b"in plain text").await.unwrap();
        };
        let server = async {
            let mut stream = TlsAcceptor::from(other.server).accept(there).await.unwrap();
            assert_eq!(proven_key(stream.get_ref().1.peer_certificates().unwrap()), Some(keys[0].public()));
            let frame = read_frame(&mut stream, MAX_INTRODUCTION).await.unwrap();
            assert_eq!(Introduction::decode(&frame), Ok(introduction));
            let welcome = IntroductionResponse { broker: 2, encrypt: false, refused: None };
            stream.write_all(&welcome.encode()).await.unwrap();
            stream.flush().await.unwrap();
            let mut text = String::new();
            stream.into_inner().0.read_to_string(&mut text).await.unwrap();
            assert_eq!(text, "in plain text");
        };
        tokio::join!(client, server);
    }

    #[tokio::test]
    async fn rejection_and_wrong_broker_are_different_errors() {
        let introduction = Introduction { from: Member::Operator, to: 2, encrypt: true };
        for (broker, refused, kind) in [
            (2, Some("no".to_owned()), io::ErrorKind::PermissionDenied),
            (3, None, io::ErrorKind::AddrNotAvailable),
        ] {
            let (mut here, mut there) = duplex(4096);
            there.write_all(&IntroductionResponse { broker, encrypt: true, refused }.encode()).await.unwrap();
            assert_eq!(introduce(&mut here, introduction).await.unwrap_err().kind(), kind);
        }
    }

    #[tokio::test]
    async fn oversized_or_truncated_frame_is_rejected() {
        for (bytes, kind) in [
            (&[0, 0, 4, 1, 0][..], io::ErrorKind::InvalidData),
            (&[0, 0, 0, 9, 0], io::ErrorKind::UnexpectedEof),
            (&[0, 0], io::ErrorKind::UnexpectedEof),
        ] {
            assert_eq!(read_frame(&mut &*bytes, MAX_INTRODUCTION).await.unwrap_err().kind(), kind);
        }
    }
}
