//! ZooKeeper's four-letter monitoring commands.

use std::fmt::Write as _;

use crate::{cluster::Cluster, server::Server};

/// The reported version, which starts with the ZooKeeper release whose requests are supported.
const VERSION: &str = concat!("3.4.10-milena-", env!("CARGO_PKG_VERSION"));
/// ZooKeeper commands that are not supported.
const UNSUPPORTED_COMMANDS: [&[u8; 4]; 10] =
    [b"conf", b"cons", b"crst", b"dump", b"gtmk", b"srst", b"stmk", b"wchc", b"wchp", b"dirs"];

impl<C: Cluster> Server<C> {
    /// Returns the response to a four-letter command, or `None` if the bytes are not a command and so are a
    /// frame length.
    pub fn word(&self, word: [u8; 4]) -> Option<String> {
        Some(match &word {
            b"ruok" => "imok".to_owned(),
            b"isro" => "rw".to_owned(),
            b"srvr" => format!("Zookeeper version: {VERSION}\n{}", self.state()),
            b"stat" => format!("Zookeeper version: {VERSION}\n{}\n{}", self.clients(), self.state()),
            b"mntr" => self.monitored(),
            b"envi" => format!("Environment:\nzookeeper.version={VERSION}\n"),
            b"wchs" => {
                let (connections, paths) = self.watches.count_connections_and_paths();
                let all = self.watches.len();
                format!("{connections} connections watching {paths} paths\nTotal watches:{all}\n")
            }
            word if UNSUPPORTED_COMMANDS.contains(&word) => {
                let word = String::from_utf8_lossy(word.as_slice());
                format!("{word} is not executed because it is not in the whitelist.\n")
            }
            _ => return None,
        })
    }

    fn clients(&self) -> String {
        let mut text = "Clients:\n".to_owned();
        for client in self.connections.values() {
            let (address, received, sent) = (client.ends.remote, client.received, client.sent);
            // Writing to a String cannot fail.
            let _ = writeln!(text, " /{address}[1](queued=0,recved={received},sent={sent})");
        }
        text
    }

    fn state(&self) -> String {
        let counts = self.counts;
        format!(
            "Latency min/avg/max: 0/{}/{}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: 0\nZxid: {:#x}\n\
             Mode: standalone\nNode count: {}\n",
            self.average_latency_ms(),
            counts.slowest.as_millis(),
            counts.received,
            counts.sent,
            self.connections.len(),
            self.zxid,
            self.tree.len(),
        )
    }

    fn average_latency_ms(&self) -> u128 {
        self.counts.waited.checked_div(self.counts.answers).unwrap_or_default().as_millis()
    }

    fn monitored(&self) -> String {
        let counts = self.counts;
        let rows: [(&str, &dyn std::fmt::Display); 13] = [
            ("version", &VERSION),
            ("avg_latency", &self.average_latency_ms()),
            ("max_latency", &counts.slowest.as_millis()),
            ("min_latency", &0),
            ("packets_received", &counts.received),
            ("packets_sent", &counts.sent),
            ("num_alive_connections", &self.connections.len()),
            ("outstanding_requests", &0),
            ("server_state", &"standalone"),
            ("znode_count", &self.tree.len()),
            ("watch_count", &self.watches.len()),
            ("ephemerals_count", &self.tree.owned()),
            ("approximate_data_size", &self.tree.bytes()),
        ];
        rows.iter().fold(String::new(), |mut text, (name, value)| {
            let _ = writeln!(text, "zk_{name}\t{value}");
            text
        })
    }
}
