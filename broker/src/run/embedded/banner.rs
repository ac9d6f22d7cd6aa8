//! The startup banner of standalone mode.

use std::net::SocketAddr;

use milena_control::embedded::Embedded;

use crate::{cli::Cli, run::DEFAULT_CONSOLE_ADDRESS};

/// Returns the banner line with the web console's URL. Released versions of `pytest-milena` and the Kafka
/// image match on its wording.
pub fn console_line(address: Option<SocketAddr>) -> String {
    match address {
        Some(address) if address.ip().is_loopback() => {
            format!("See how it is at http://localhost:{}\n", address.port())
        }
        Some(address) => format!("See how it is at http://{address}\n"),
        None => format!(
            "No web console: port {} is in use (choose another with --http-listen)\n",
            DEFAULT_CONSOLE_ADDRESS.port()
        ),
    }
}

/// Returns the banner.
pub fn greeting(cli: &Cli, embedded: &Embedded, ids: &[i32], listening: &str) -> String {
    let server = format!("localhost:{}", cli.listen.port());
    let server = if cli.listen.ip().is_loopback() { server } else { cli.listen.to_string() };
    let last = usize::from(cli.listen.port()) + ids.len().saturating_sub(1);
    let (ports, several) = match ids {
        [first, .., highest] => {
            let is_row = ids.iter().copied().eq(*first..=*highest);
            let each: Vec<String> = ids.iter().map(i32::to_string).collect();
            let brokers = if is_row { format!("{first} to {highest}") } else { each.join(", ") };
            (
                format!(" (brokers {brokers}, ports to {last})"),
                format!("Watch a failover with milena-broker stop {first}, then start {first}\n"),
            )
        }
        _ => Default::default(),
    };
    let zookeeper = match cli.zookeeper_listen {
        Some(address) => format!("ZooKeeper-compatible listener: {address}\n"),
        None => String::new(),
    };
    format!(
        "Milena {} serves Kafka clients on {server}{ports}\n\
{listening}\
         Data is in {} ({} topics)\n\
         Try    kafka-topics.sh --bootstrap-server {server} --create --topic sample --partitions 1\n\
         or     kafka-console-producer.sh --bootstrap-server {server} --topic sample\n\
         and    kafka-console-consumer.sh --bootstrap-server {server} --topic sample --from-beginning\n\
{several}{zookeeper}\
         Stop with Ctrl-C",
        env!("CARGO_PKG_VERSION"),
        cli.data_dir.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(", "),
        embedded.topics(),
    )
}
