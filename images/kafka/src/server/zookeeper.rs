//! A ZooKeeper stub for programs that wait for ZooKeeper's port. It responds to health checks and proxies
//! sessions to this container's broker. Other containers of this image also ask it which container runs the
//! brokers, as they would ask on a Kafka controller port (see `peers`).

use std::sync::Arc;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, copy, sink};

use super::{
    StopSignals, add_file, control, launch,
    peers::HostRecord,
    sockets::{Lines, bind, connect, on_loopback, relay, spawn_accept_loop, write_line},
    znodes,
};
use crate::{CliResult, plan::listeners::Address, settings::Settings};

/// Runs `zookeeper-server-start FILE`.
pub(crate) async fn start_with_file(words: &[String]) -> CliResult {
    let (file, rest) = words.split_first().ok_or("USAGE: zookeeper-server-start.sh zookeeper.properties")?;
    if file == "-daemon" {
        return launch::in_background("zookeeper-server-start", rest);
    }
    let mut settings = Settings::default();
    add_file(&mut settings, file)?;
    run_stub(settings.get("clientPort").unwrap_or("2181")).await
}

/// Runs the ZooKeeper stub on `port` until the process is stopped.
pub(crate) async fn run_stub(port: &str) -> CliResult {
    let mut signals = StopSignals::install()?;
    let address = Address::parse(&format!(":{port}"))
        .ok_or_else(|| format!("clientPort: '{port}' is not a valid port"))?;
    let record = Arc::new(HostRecord::default());
    spawn_accept_loop(bind(&address).await?, move |client| respond(client, record.clone()));
    say!(
        "milena: brokers need no ZooKeeper; binding to port 0.0.0.0/0.0.0.0:{port} for clients that wait for it"
    );
    signals.wait().await;
    Ok(())
}

async fn respond(mut client: Lines, record: Arc<HostRecord>) -> Option<()> {
    let begin = client.fill_buf().await.ok()?;
    if begin.ends_with(znodes::CONTAINER_SESSION_PASSWORD) {
        // The client is another container of this image, which tries ZooKeeper's protocol first. Close the
        // connection, so that it reconnects with the line protocol that containers use among themselves (see
        // `peers`).
        return None;
    }
    if begin.starts_with(b"h") {
        loop {
            let line = control::read_line(&mut client).await;
            let response = record.respond(&line.split('\t').collect::<Vec<_>>())?;
            write_line(&mut client, &response).await?;
        }
    }
    let mut first = [0; 4];
    client.read_exact(&mut first).await.ok()?;
    let text = match &first {
        b"ruok" => "imok",
        b"isro" => "rw",
        b"srvr" | b"stat" => "Zookeeper version: none, this is Milena\nMode: standalone\n",
        _ => {
            let port: u16 = control::send("zookeeper").await.ok()?.parse().ok()?;
            let mut broker = connect(&on_loopback(port)).await?;
            broker.write_all(&first).await.ok()?;
            return relay(client, broker).await;
        }
    };
    client.write_all(text.as_bytes()).await.ok()?;
    // Read the client's remaining input, such as a newline, before closing. Closing with unread input would
    // reset the connection and lose the response.
    client.shutdown().await.ok()?;
    copy(&mut client, &mut sink()).await.ok().map(drop)
}
