//! In-process brokers for tests, with a free port and a temporary data directory.

use std::{
    env,
    ffi::OsString,
    fs, iter,
    net::SocketAddr,
    ops::Range,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
};

use clap::{CommandFactory as _, FromArgMatches as _};
use milena_net::BindError;
use tokio::sync::oneshot;

use crate::{
    cli::Cli,
    run::standalone::{self, ServeError},
};

/// Maximum number of attempts to start, each on other ports. Additional brokers and listeners need the ports
/// right after the first port, and those may be in use.
const PORT_ATTEMPTS: usize = 20;
/// Ports to choose from after a start has failed because a port was in use. They are outside Linux's
/// ephemeral range, so outgoing connections never occupy them.
const SPARE_PORTS: Range<u16> = 61_000..65_000;

/// A loopback address whose port the system chooses.
const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// The reason why the brokers did not start.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartError(String);

/// Running test brokers. Dropping this stops them, waits for them and deletes their data.
#[derive(Debug)]
pub struct TemporaryBroker {
    brokers: Vec<SocketAddr>,
    schemas: Option<SocketAddr>,
    // Fields are dropped in order, so the brokers stop before their data is deleted.
    _threads: Threads,
    data: DataDir,
}

/// Starts a broker on its own threads, and returns once it serves. Works in both synchronous and async tests.
///
/// # Errors
/// Its directory or threads cannot be created.
pub fn start_temporary() -> Result<TemporaryBroker, StartError> {
    start_temporary_with(iter::empty::<OsString>())
}

/// Like [`start_temporary`], with `milena-broker` arguments such as `["--brokers", "3", "--config",
/// "num.partitions=6"]`. Environment variables are ignored, and the data directory is always new.
/// `milena.acks.mode` defaults to `kafka`, so writes do not wait for the disk, and
/// `milena.deleted.topics.retention.ms` to 0, so deleted topics cannot be restored.
///
/// # Errors
/// An argument is invalid, or the broker cannot start with it.
pub fn start_temporary_with(
    arguments: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<TemporaryBroker, StartError> {
    let words = iter::once("milena-broker".into()).chain(arguments.into_iter().map(Into::<OsString>::into));
    let command = Cli::command().mut_args(|argument| argument.env(None::<&str>));
    let matches =
        command.mut_arg("listen", |listen| listen.default_value("127.0.0.1:0")).try_get_matches_from(words);
    let mut cli = matches
        .and_then(|matches| Cli::from_arg_matches(&matches))
        .map_err(|error| StartError(error.to_string()))?
        .with_log_dirs();
    // The data is deleted afterward, so syncs would only slow the test down. A later `--config` takes precedence.
    cli.config.insert(0, ("milena.acks.mode".to_owned(), "kafka".to_owned()));
    cli.config.insert(0, ("milena.deleted.topics.retention.ms".to_owned(), "0".to_owned()));
    cli.http_listen.get_or_insert(ANY_PORT);
    cli.schemas_listen.get_or_insert(ANY_PORT);
    let (mut attempts, takes_any_port) = (1..PORT_ATTEMPTS, cli.listen.port() == 0);
    loop {
        match start(cli.clone()) {
            Err(why) if why.is::<BindError>() && takes_any_port && attempts.next().is_some() => {
                cli.listen.set_port(rand::random_range(SPARE_PORTS));
            }
            started => return started.map_err(|why| StartError(why.to_string())),
        }
    }
}

fn start(mut cli: Cli) -> Result<TemporaryBroker, ServeError> {
    let data = DataDir::create()?;
    cli.data_dir = vec![data.0.clone()];
    let (sender, receiver) = mpsc::channel();
    let (stop, stopped) = oneshot::channel::<()>();
    let serve = move || {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        // Use few threads, because parallel tests each have their own runtime.
        let runtime = runtime.worker_threads(2).enable_all().thread_name("milena").build();
        let dropped = async {
            let _ = stopped.await;
            "the end of the test"
        };
        let runtime = runtime.map_err(|error| ServeError::from(format!("cannot start threads: {error}")));
        let served = runtime.and_then(|runtime| {
            runtime.block_on(standalone::serve(
                cli,
                &|serving| drop(sender.send(Ok(serving))),
                Box::pin(dropped),
                Box::pin(std::future::pending()),
            ))
        });
        if let Err(why) = served {
            let _ = sender.send(Err(why));
        }
    };
    let thread = thread::Builder::new().name("milena".to_owned()).spawn(serve);
    let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
    let threads = Threads(Some((stop, thread)));
    let serving =
        receiver.recv().map_err(|_| "the broker exited without reporting an error".to_owned())??;
    Ok(TemporaryBroker { brokers: serving.brokers, schemas: serving.schemas, _threads: threads, data })
}

impl TemporaryBroker {
    /// Returns the value for `bootstrap.servers`, which lists every broker.
    pub fn bootstrap_servers(&self) -> String {
        self.brokers.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")
    }

    /// Returns the value for `schema.registry.url`.
    pub fn schema_registry_url(&self) -> String {
        format!("http://{}", self.schemas.unwrap_or(ANY_PORT))
    }

    /// Returns the data directory. With `--tls`, it contains `ca.crt`.
    pub fn data_dir(&self) -> &Path {
        &self.data.0
    }
}

#[derive(Debug)]
struct Threads(Option<(oneshot::Sender<()>, thread::JoinHandle<()>)>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // A panic in the thread has already been printed.
            let _ = thread.join();
        }
    }
}

#[derive(Debug)]
struct DataDir(PathBuf);

impl DataDir {
    fn create() -> Result<DataDir, String> {
        let path = env::temp_dir().join(format!("milena-{:016x}", rand::random::<u64>()));
        let made = fs::DirBuilder::new().mode(0o700).create(&path);
        made.map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        Ok(DataDir(path))
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use clap::Parser as _;

    use super::*;

    /// Retries depend on the error's type, which a `?` in a function that returns `String` would erase.
    #[test]
    fn busy_port_fails_startup_with_a_bind_error() {
        let holder = TcpListener::bind(ANY_PORT).unwrap();
        let busy = holder.local_addr().unwrap();
        let flags = ["--listen", "--http-listen", "--zookeeper-listen", "--schemas-listen", "--rest-listen"];
        for busy_flag in flags {
            let arguments =
                flags.map(|flag| format!("{flag}={}", if flag == busy_flag { busy } else { ANY_PORT }));
            let cli = Cli::parse_from(iter::once("milena-broker".to_owned()).chain(arguments));
            let error = start(cli).unwrap_err();
            assert!(error.is::<BindError>(), "{busy_flag}: {error}");
            assert!(error.to_string().contains(busy_flag), "{busy_flag}: {error}");
        }
    }
}
