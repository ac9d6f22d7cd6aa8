use std::{cell::Cell, future::pending};

use milena_test_support::skip::report_skipped;
use socket2::{SockFilter, SockRef};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    time::Instant,
};

use super::*;

/// Only a failing test reaches this timeout. TCP's own timeout is 15 minutes.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Opens a connection, and returns the client's end and the server's end.
async fn connect(pool: &BoxCloneSyncService<Uri, TokioIo<Stream>, io::Error>) -> (Stream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("https://{}", listener.local_addr().unwrap()).parse().unwrap();
    let client = pool.clone().oneshot(uri).await.unwrap().into_inner();
    loop {
        // On a stalled machine, several attempts may have connected.
        let (server, peer) = listener.accept().await.unwrap();
        if peer == client.socket.local_addr().unwrap() {
            return (client, server);
        }
    }
}

/// Makes the kernel drop every packet for this socket, with the BPF program `ret #0`. Returns false and reports the
/// test as skipped if that is not permitted.
fn drop_packets(server: &TcpStream) -> bool {
    let Err(error) = SockRef::from(server).attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]) else {
        return true;
    };
    assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
    report_skipped("this kernel lets only root filter a TCP socket");
    false
}

async fn read_error(client: &mut Stream) -> io::ErrorKind {
    timeout(TEST_TIMEOUT, client.read_u8()).await.unwrap().unwrap_err().kind()
}

#[tokio::test]
async fn request_to_a_dead_server_times_out() {
    let (mut client, server) = connect(&connector(Network::Cluster)).await;
    if !drop_packets(&server) {
        return;
    }
    client.write_all(b"GET").await.unwrap();
    assert_eq!(read_error(&mut client).await, io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn watch_on_a_dead_server_closes_older_connections_of_its_pool() {
    let pool = connector(Network::Cluster);
    let ((mut watch, dead), (mut pooled, _server)) = (connect(&pool).await, connect(&pool).await);
    if !drop_packets(&dead) {
        return;
    }
    let errors = tokio::join!(read_error(&mut watch), read_error(&mut pooled));
    assert_eq!(errors, (io::ErrorKind::TimedOut, io::ErrorKind::ConnectionAborted));

    let (mut newer, mut server) = connect(&pool).await;
    server.write_u8(7).await.unwrap();
    assert_eq!(newer.read_u8().await.unwrap(), 7);
}

#[tokio::test]
async fn large_request_waits_for_a_slow_server() {
    let (mut client, mut server) = connect(&connector(Network::Cluster)).await;
    let (request, mut received) = (vec![1; 1 << 20], vec![0; 1 << 20]);
    let respond = async {
        sleep(2 * DEAD_AFTER).await;
        server.read_exact(&mut received).await?;
        server.write_u8(7).await
    };
    let ask = async {
        client.write_all(&request).await?;
        client.read_u8().await
    };
    assert_eq!(tokio::try_join!(ask, respond).unwrap().0, 7);
}

#[tokio::test]
async fn remote_connection_survives_a_pause() {
    let (mut client, mut server) = connect(&connector(Network::Remote)).await;
    if !drop_packets(&server) {
        return;
    }
    client.write_u8(7).await.unwrap();
    sleep(DEAD_AFTER + KEEPALIVE).await;
    SockRef::from(&server).detach_filter().unwrap();
    assert_eq!(timeout(TEST_TIMEOUT, server.read_u8()).await.unwrap().unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn attempts_start_until_one_connects() {
    for lost in [0, 1, 3] {
        let (started, began) = (Cell::new(0), Instant::now());
        race(|| async {
            if started.replace(started.get() + 1) < lost {
                pending::<()>().await;
            }
        })
        .await;
        assert_eq!((started.get(), began.elapsed()), (lost + 1, ATTEMPT_DELAY * lost));
    }
}
