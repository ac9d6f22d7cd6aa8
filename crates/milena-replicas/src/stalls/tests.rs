use std::{
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    sync::LazyLock,
};

use parking_lot::{MutexGuard, RwLock};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    runtime::{Builder, Runtime},
};

use super::*;
use crate::testing::{TEST_TIMEOUT, until};

/// Locks and returns the shared test runtime, which has two worker threads and the watchdog that detects
/// blocked threads. Tests take turns, because a test may block both workers. Returns only once the watchdog
/// has stopped reporting a thread that the previous test blocked.
pub fn two_threads() -> MutexGuard<'static, Runtime> {
    static RUNTIME: LazyLock<Mutex<Runtime>> = LazyLock::new(|| {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        watch_threads(runtime.handle().clone()).unwrap();
        Mutex::new(runtime)
    });
    let runtime = RUNTIME.lock();
    until("no thread waits", || !IS_SLOW.load(Ordering::Relaxed));
    runtime
}

/// Waits until the watchdog notices a blocked thread.
pub fn until_noticed() {
    until("a thread waits", || IS_SLOW.load(Ordering::Relaxed));
}

/// Stands in for the disk: readers block while the test holds the write lock.
static DISK: RwLock<()> = RwLock::new(());

/// Echoes each byte. The byte 1 reads from the disk first.
async fn serve(listener: TcpListener) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            while let Ok(byte) = client.read_u8().await {
                watched(|| (byte == 1).then(|| drop(DISK.read())));
                client.write_u8(byte).await.unwrap();
            }
        });
    }
}

fn assert_responds(client: &mut TcpStream) {
    client.read_exact(&mut [0]).expect("no answer");
}

fn connect(address: SocketAddr) -> TcpStream {
    let mut client = TcpStream::connect(address).unwrap();
    client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    client.write_all(&[0]).unwrap();
    assert_responds(&mut client);
    client
}

/// Four clients block on the disk one after another, although the runtime has only two worker threads.
#[test]
fn others_are_answered_while_some_wait_for_the_disk() {
    let runtime = two_threads();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    runtime.spawn(serve(listener));
    let mut other = connect(address);
    let busy = DISK.write();
    let mut waiting: Vec<TcpStream> = (0..4)
        .map(|_| {
            let mut client = connect(address);
            client.write_all(&[1]).unwrap();
            until_noticed();
            client
        })
        .collect();
    other.write_all(&[0]).unwrap();
    assert_responds(&mut other);
    for client in &mut waiting {
        client.set_nonblocking(true).unwrap();
        assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock, "it waits");
        client.set_nonblocking(false).unwrap();
    }
    drop(busy);
    waiting.iter_mut().for_each(assert_responds);
}
