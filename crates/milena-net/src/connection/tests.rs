//! Checks that encrypted connections behave like plaintext connections.

use std::{fs::File, io::Write as _, sync::atomic::AtomicU64};

use milena_protocol::{FileRange, FrameWriter};
use proptest::{
    prelude::*,
    test_runner::{Config, TestRunner},
};
use socket2::SockRef;
use tokio::io::AsyncReadExt as _;

use super::*;
use crate::testing::{encrypted_pair, pair};

/// Returns bytes whose values depend on their position.
fn bytes(length: usize) -> Vec<u8> {
    (0..length).map(|at| u8::try_from(at % 251).unwrap()).collect()
}

async fn write(connection: &Connection, mut bytes: &[u8], pieces: &[usize]) {
    let mut pieces = pieces.iter().cycle();
    while !bytes.is_empty() {
        let piece = &bytes[..bytes.len().min(*pieces.next().unwrap())];
        match connection.try_write(piece) {
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                connection.writable().await.unwrap();
                // After `WouldBlock`, the same bytes must be passed again.
                connection.write_all(&mut [IoSlice::new(piece)]).await.unwrap();
                bytes = &bytes[piece.len()..];
            }
            Err(error) => panic!("{error}"),
        }
    }
}

async fn read(connection: &Connection, length: usize, rooms: &[usize]) -> Vec<u8> {
    let (mut all, mut rooms) = (Vec::new(), rooms.iter().cycle());
    while all.len() < length {
        connection.wake_reader_for(length - all.len());
        connection.readable().await.unwrap();
        let mut buffer = BytesMut::with_capacity(*rooms.next().unwrap());
        match connection.try_read(&mut buffer) {
            Ok(0) => panic!("closed after {} bytes", all.len()),
            Ok(read) => assert_eq!(read, buffer.len()),
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
        }
        all.extend_from_slice(&buffer);
    }
    all
}

#[test]
fn data_round_trips_with_any_read_and_write_sizes() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let sizes = || prop::collection::vec(prop_oneof![1usize..100, 1usize..200_000], 1..8);
    let cases = (0usize..400_000, 0usize..400_000, sizes(), sizes(), any::<bool>());
    let mut runner = TestRunner::new(Config { cases: 24, failure_persistence: None, ..Config::default() });
    let outcome = runner.run(&cases, |(there, back, pieces, rooms, small)| {
        runtime.block_on(async {
            let (one, other) = encrypted_pair().await;
            let (mut there, mut back) = (bytes(there), bytes(back));
            if small {
                // Force writers to block partway through encrypted data. This is slow, so send less.
                SockRef::from(&one.tcp).set_send_buffer_size(2048).unwrap();
                SockRef::from(&other.tcp).set_send_buffer_size(2048).unwrap();
                there.truncate(40_000);
                back.truncate(40_000);
            }
            let (_, _, forth, home) = tokio::join!(
                write(&one, &there, &pieces),
                write(&other, &back, &pieces),
                read(&other, there.len(), &rooms),
                read(&one, back.len(), &rooms),
            );
            assert!(forth == there && home == back);
        });
        Ok(())
    });
    outcome.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn file_backed_frame_is_sent_over_tls() {
    let (one, mut other) = encrypted_pair().await;
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&bytes(500_000)).unwrap();
    let (file, changes): (Arc<File>, _) = (Arc::new(file), Arc::new(AtomicU64::new(0)));
    let mut writer = FrameWriter::default();
    writer.tail().extend_from_slice(b"head");
    writer.put_file(FileRange::new(file, 1000, 400_000, &changes, 0));
    writer.tail().extend_from_slice(b"tail");
    let mut frame = writer.into_frame().unwrap();
    let sender = tokio::spawn(async move {
        while !frame.is_empty() {
            if let Err(error) = one.try_send(&mut frame) {
                assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
                one.writable().await.unwrap();
            }
        }
        one
    });
    let mut all = vec![0; 4 + 4 + 400_000 + 4];
    other.read_exact(&mut all).await.unwrap();
    assert_eq!(&all[4..8], b"head");
    assert!(all[8..400_008] == bytes(500_000)[1000..401_000]);
    assert_eq!(&all[400_008..], b"tail");
    drop(sender.await.unwrap());
    assert_eq!(other.read(&mut [0; 8]).await.unwrap(), 0, "expected a clean close");
}

#[tokio::test]
async fn only_brokers_get_large_encrypted_writes() {
    for (member, expected) in [(None, MAX_WRITE_BYTES), (Some(Member::Broker(1)), MAX_BROKER_WRITE_BYTES)] {
        let (one, mut other) = encrypted_pair().await;
        if let Some(member) = member {
            one.peer.member.set(member).unwrap();
        }
        let mut writer = FrameWriter::default();
        writer.tail().extend_from_slice(&bytes(500_000));
        let mut frame = writer.into_frame().unwrap();
        let first_write = async {
            loop {
                match one.try_send(&mut frame) {
                    Ok(written) => return assert_eq!(written, expected),
                    Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
                }
                one.writable().await.unwrap();
            }
        };
        let mut received = vec![0; expected];
        tokio::join!(first_write, other.read_exact(&mut received)).1.unwrap();
        assert!(received[4..] == bytes(expected - 4));
    }
}

#[tokio::test]
async fn both_sides_leave_tls_and_no_byte_is_lost() {
    let (one, other) = encrypted_pair().await;
    one.write_all(&mut [IoSlice::new(b"secret")]).await.unwrap();
    assert_eq!(read(&other, 6, &[64]).await, b"secret");
    let time_limit = crate::testing::TEST_TIMEOUT;
    // Each side sends plaintext as soon as it has switched from TLS to plaintext, even if the other side has
    // not switched yet.
    let speak = |connection: Connection| async move {
        let mut connection = connection.leave_tls(time_limit).await.unwrap();
        assert!(!connection.is_encrypted());
        connection.write_all(&mut [IoSlice::new(b"in plain text")]).await.unwrap();
        let mut heard = [0; 13];
        connection.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"in plain text");
        // Keep the connection open until the other side has read everything.
        connection
    };
    tokio::join!(speak(one), speak(other));
}

#[tokio::test]
async fn plaintext_client_on_a_tls_port_is_detected() {
    let (one, other) = pair().await;
    one.write_all(&mut [IoSlice::new(&[0, 0, 0, 30, 0, 18])]).await.unwrap();
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (cert, key) = (cert.pem(), signing_key.serialize_pem());
    let server =
        milena_certificates::tls::config::server_config(cert.as_bytes(), key.as_bytes(), None).unwrap();
    let error = other.accept_tls(server, crate::testing::TEST_TIMEOUT).await.unwrap_err();
    assert!(error.to_string().contains("plaintext"), "{error}");
    one.readable().await.unwrap();
    assert!(one.is_closed());
}
