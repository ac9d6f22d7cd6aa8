//! Runs broker processes.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

use tempfile::TempDir;

use crate::operator::until;

/// A broker process with its own loopback address, configured as in a pod.
pub(crate) struct Broker {
    command: Command,
    process: Child,
    _directory: TempDir,
}

impl Broker {
    pub(crate) fn start(kubeconfig: &str, id: u8) -> Self {
        static NEXT_HOST: AtomicU8 = AtomicU8::new(10);
        let directory = TempDir::new().unwrap();
        let path = directory.path().join("kubeconfig");
        std::fs::write(&path, kubeconfig).unwrap();
        let [.., high, low] = std::process::id().to_be_bytes();
        let address = format!("127.{}.{low}.{}", 1 + high % 250, NEXT_HOST.fetch_add(1, Ordering::Relaxed));
        let program = Path::new(env!("CARGO_BIN_EXE_milena-operator")).with_file_name("milena-broker");
        let mut command = Command::new(program);
        command
            .args(["--listen", &format!("{address}:9092"), "--http-listen", &format!("{address}:9404")])
            .args(["--log", "warn", "--data-dir"])
            .arg(directory.path().join("data"))
            .env("KUBECONFIG", path)
            .envs([("MILENA_CLUSTER", "demo"), ("MILENA_NAMESPACE", "default"), ("MILENA_POD_IP", &address)])
            .env("MILENA_POD_NAME", format!("demo-{id}"))
            .stdout(Stdio::null());
        let process = command.spawn().expect("milena-broker is not built: run cargo build -p milena-broker");
        Self { command, process, _directory: directory }
    }

    pub(crate) fn signal(&self, name: &str) {
        signal(&self.process, name);
    }

    /// Stops the process, and waits until the signal has taken effect.
    pub(crate) async fn freeze(&self) {
        self.signal("-STOP");
        let path = format!("/proc/{}/status", self.process.id());
        until("the broker is stopped", async || {
            std::fs::read_to_string(&path).unwrap().contains("(stopped)").then_some(())
        })
        .await;
    }

    pub(crate) fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    pub(crate) fn restart(&mut self) {
        self.kill();
        self.process = self.command.spawn().unwrap();
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
    }
}

pub(crate) fn signal(process: &Child, name: &str) {
    assert!(Command::new("kill").args([name, &process.id().to_string()]).status().unwrap().success());
}
