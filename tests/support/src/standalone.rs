//! Runs a real broker as a child process.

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

/// Timeout for every wait. It is long enough for any slow machine, so only a failing test reaches it.
const CONDITION_TIMEOUT: Duration = Duration::from_secs(240);

/// A broker process that is killed on drop.
pub struct Broker {
    child: Child,
    /// The first broker's port.
    pub port: u16,
    data: TempDir,
}

impl Broker {
    /// Starts `brokers` brokers in one process, on consecutive ports.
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
            assert!(broker.child.try_wait().unwrap().is_none(), "the broker has exited");
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        broker
    }

    /// Sends a command such as `stop 1` to stop or start one of the process's brokers.
    pub fn order(&self, words: &[&str]) {
        let output = Command::new(program()).args(words).arg("--data-dir").arg(self.data.path()).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Returns the bootstrap address.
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

/// Waits until `holds` returns true.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + CONDITION_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}: never");
        sleep(Duration::from_millis(10));
    }
}

/// Returns the path of the broker binary next to the test binary. Cargo builds it for workspace tests; this
/// function builds it when only one package is tested.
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

/// Returns the first of `count` consecutive free ports below the ephemeral range.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = 21_000 + u16::try_from(std::process::id() % 600).unwrap() * 16;
    let free = |port: &u16| (*port..*port + count).all(is_free);
    let candidate = |_| base + NEXT.fetch_add(count, Ordering::Relaxed) % 1_000;
    (0..300).map(candidate).find(free).expect("free ports")
}

/// Returns whether a port is free. Binds without listening, because a process forked by another test inherits
/// the socket until it execs and would accept connections meant for a server.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], port).into()).is_ok()
}
