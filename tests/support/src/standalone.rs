//! A real broker as a process of its own.

use std::{
    env,
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU16, Ordering},
    thread::sleep,
    time::{Duration, Instant},
};

use tempfile::TempDir;
use tokio::net::TcpSocket;

/// So long is waited for what has to happen, however slow the machine is: only a failure takes it.
const CONDITION_TIMEOUT: Duration = Duration::from_secs(240);

/// A broker that ends with the test.
pub struct Broker {
    child: Child,
    /// Its first port.
    pub port: u16,
    data: TempDir,
}

impl Broker {
    /// So many brokers in one process, on as many ports.
    pub fn start(brokers: u16, args: &[&str]) -> Broker {
        let port = free_ports(brokers + 1) + 1;
        let data = tempfile::tempdir().unwrap();
        let child = Command::new(program())
            .args(["--listen", &format!("127.0.0.1:{port}"), "--log", "warn"])
            .args(["--http-listen", &format!("127.0.0.1:{}", port - 1)])
            .args(["--brokers", &brokers.to_string(), "--data-dir"])
            .arg(data.path())
            .args(args)
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let mut broker = Broker { child, port, data };
        until("the broker serves", || {
            assert!(broker.child.try_wait().unwrap().is_none(), "the broker has ended");
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        broker
    }

    /// Has the process stop or start one of its brokers: `stop 1`.
    pub fn order(&self, words: &[&str]) {
        let output = Command::new(program()).args(words).arg("--data-dir").arg(self.data.path()).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Where its clients begin.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until something holds.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + CONDITION_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}: never");
        sleep(Duration::from_millis(10));
    }
}

/// The broker beside this test's own program. Cargo builds it with the workspace's tests; for those of this package alone it
/// is built here.
pub fn program() -> PathBuf {
    let tests = env::current_exe().unwrap();
    let folder = tests.parent().and_then(Path::parent).unwrap();
    let program = folder.join("milena-broker");
    if !program.exists() {
        let built = Command::new(env!("CARGO")).args(["build", "--package", "milena-broker"]).status();
        assert!(built.unwrap().success(), "the broker cannot be built");
    }
    program
}

/// The first of so many free ports in a row, below those that the system gives to outgoing connections.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = 21_000 + u16::try_from(std::process::id() % 600).unwrap() * 16;
    let free = |port: &u16| (*port..*port + count).all(is_free);
    let candidate = |_| base + NEXT.fetch_add(count, Ordering::Relaxed) % 1_000;
    (0..300).map(candidate).find(free).expect("free ports")
}

/// Whether nobody listens there. The port is taken without listening: a process that another test starts at that moment has the
/// socket, too, until it runs its own program, and would take connections that are meant for a server.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], port).into()).is_ok()
}
