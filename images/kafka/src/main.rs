//! `milena-kafka`: what the images of Apache, Confluent and Bitnami have in them, by the name that it is called by.
//!
//! [`plan`] turns their variables into the broker's settings, [`server`] runs the broker, and [`tools`] are Kafka's scripts.

/// Prints a line. Whatever reads it may have seen enough, as `grep -q` does.
macro_rules! say {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

mod keystore;
mod plan;
mod server;
mod settings;
mod state;
mod tools;

use std::{env, path::Path, process::ExitCode};

use tools::{acls, cluster, configs, consumer, groups, producer, storage, topics};

/// Why a program ends early.
pub struct Failure(String);

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure(why)
    }
}

impl From<&str> for Failure {
    fn from(why: &str) -> Failure {
        Failure(why.to_owned())
    }
}

/// What a program comes to.
pub type Done<T = ()> = Result<T, Failure>;

async fn run(name: &str, words: &[String]) -> Done {
    match name {
        "run" => server::run_image(words).await,
        "kafka-server-start" => server::start_with_file(words).await,
        "kafka-server-stop" => server::orders::send("stop").await.map(drop),
        "zookeeper-server-start" => server::zookeeper::start_with_file(words).await,
        "kafka-ready" => cluster::wait_for_brokers(words).await,
        "kafka-acls" => acls::run(words).await,
        "kafka-broker-api-versions" => cluster::show_api_versions(words).await,
        "kafka-cluster" => cluster::show_id(words).await,
        "kafka-configs" => configs::run(words).await,
        "kafka-console-consumer" => consumer::run(words).await,
        "kafka-console-producer" => producer::run(words).await,
        "kafka-consumer-groups" => groups::run(words).await,
        "kafka-get-offsets" => cluster::show_offsets(words).await,
        "kafka-log-dirs" => cluster::show_log_dirs(words).await,
        "kafka-metadata-quorum" => cluster::show_quorum(words).await,
        "kafka-metadata-shell" => cluster::list_broker_ids(words).await,
        "kafka-storage" => storage::run(words),
        "kafka-topics" => topics::run(words).await,
        other => Err(format!("'{other}' is none of the scripts of Kafka that this image has; `milena --help` tells what else it can do").into()),
    }
}

fn main() -> ExitCode {
    let mut words = env::args_os().map(|word| word.to_string_lossy().into_owned());
    let called = words.next().unwrap_or_default();
    let called = Path::new(&called).file_name().unwrap_or_default().to_string_lossy().into_owned();
    let name = if called == "milena-kafka" { words.next().unwrap_or_default() } else { called };
    let (name, words) = (name.trim_end_matches(".sh"), words.collect::<Vec<_>>());
    let done = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let done = runtime.block_on(run(name, &words));
            // A thread may still wait for a name server.
            runtime.shutdown_background();
            done
        }
        Err(error) => Err(error.to_string().into()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure(why)) => {
            eprintln!("{}: {why}", if name == "run" { "milena" } else { name });
            ExitCode::FAILURE
        }
    }
}
