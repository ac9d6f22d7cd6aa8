//! The guest role. In a cluster of several containers, one container (the *host*) runs all brokers, and the
//! others are *guests*. A guest pings the host so that the host keeps the guest's broker running, and proxies
//! its own client connections to that broker.

use std::{fs, path::Path, time::Duration};

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    control::read_line,
    election::{CLAIM_DELAY, HostElection},
    log_started,
    sockets::{RECONNECT_PAUSE, bind, connect, relay, send_request, spawn_accept_loop, write_line},
    znodes,
};
use crate::{
    CliResult,
    plan::{GUEST_MARKER, Plan, VolumeHistory, guests::Guest, listeners::Address, quorum::Rendezvous},
};

/// Interval between the pings that keep this container's broker running in the container that runs all
/// brokers.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// Runs this container as a guest: the container that runs all brokers (the host) also runs this container's
/// broker, and this container proxies client connections there. Returns `Ok` only if this container is
/// elected as the host instead.
pub(crate) async fn serve_unless_host(
    plan: &Plan,
    point: &Rendezvous,
    election: &mut HostElection,
) -> CliResult {
    let (mut claim_after, mut directory) = match &plan.past {
        VolumeHistory::Guest(directory) => (None, directory.clone()),
        VolumeHistory::None if !(plan.has_id && plan.id == 1) => (Some(CLAIM_DELAY), String::new()),
        _ => (Some(Duration::ZERO), String::new()),
    };
    // The address of the container that runs all brokers, and this container's broker ID. Set once the
    // listener ports are open.
    let mut joined: Option<watch::Sender<(Address, i32)>> = None;
    while let Some(host) = election.find_host(claim_after).await {
        if let VolumeHistory::Data(dir) = &plan.past {
            return Err(format!(
                "{dir} has data that would be ignored, because the container at {host} runs all brokers of the cluster \
                 and stores their data. To keep the data in {dir}, start this container first, and then start \
                 the container at {host} with an empty volume. If Kafka spread your topics over several \
                 containers' volumes, copy them from the running Kafka cluster with a KafkaMirror"
            )
            .into());
        }
        let listeners = plan.advertised_listeners(election.own_ip);
        let advertised = listeners.iter().map(|one| (one.name.clone(), one.advertised.clone())).collect();
        let guest = Guest { advertised, rack: plan.rack.clone() };
        let id = if plan.has_id { plan.id.to_string() } else { String::new() };
        if let Some(mut stream) = connect(&host).await {
            write_line(&mut stream, &format!("join\t{id}\t{directory}\t{}", guest.to_words())).await;
            let response = read_line(&mut stream).await;
            let served = response.strip_prefix("serves\t").and_then(|words| words.split_once('\t'));
            match (served.and_then(|(id, directory)| Some((id.parse().ok()?, directory))), &joined) {
                (None, _) if response.is_empty() => {}
                (None, _) => {
                    return Err(format!("the container at {host} rejected this container: {response}").into());
                }
                (Some((id, _)), Some(joined)) => drop(joined.send_replace((host, id))),
                (Some((id, of_host)), None) => {
                    say!("milena: broker {id} runs in the container at {host}, which also stores its data");
                    if !plan.initial_credentials.is_empty() {
                        say!(
                            "milena: WARNING: ignoring the SCRAM users that this container's start script added, because \
                             the container at {host} runs all brokers of this cluster; add the users there"
                        );
                    }
                    (claim_after, directory) = (None, of_host.to_owned());
                    write_guest_marker(plan, &directory);
                    joined = Some(open_ports(plan, (host, id)).await?);
                    znodes::register_broker(point, id, &listeners);
                    log_started(plan, id);
                }
            }
            // Keep pinging the container that runs all brokers until it exits. That container only ever
            // responds to pings, so if a read completes between two pings, it has closed the connection.
            while timeout(PING_INTERVAL, read_line(&mut stream)).await.is_err()
                && send_request(&mut stream, "ping").await.is_some()
            {}
        }
        sleep(RECONNECT_PAUSE).await;
    }
    Ok(())
}

/// Writes the file that marks this container as a guest, whose broker runs in another container (the host).
/// The file holds the ID of the host's data directory. After a restart, this container then waits for the
/// host instead of starting an empty cluster.
fn write_guest_marker(plan: &Plan, directory: &str) {
    let Some(dir) = plan.data_dirs.first().map(Path::new) else { return };
    if let Err(error) = fs::create_dir_all(dir).and_then(|()| fs::write(dir.join(GUEST_MARKER), directory)) {
        say!(
            "milena: WARNING: cannot write to {}: {error}. Always start this container after the container \
             that runs its broker, or it may start an empty cluster",
            dir.display()
        );
    }
}

async fn open_ports(plan: &Plan, first: (Address, i32)) -> CliResult<watch::Sender<(Address, i32)>> {
    let joined = watch::Sender::new(first);
    for listener in &plan.listeners {
        let (joined, name) = (joined.subscribe(), listener.name.clone());
        spawn_accept_loop(bind(&listener.address).await?, move |client| {
            let (host, id) = joined.borrow().clone();
            let line = format!("client\t{id}\t{name}");
            async move {
                let mut server = connect(&host).await?;
                write_line(&mut server, &line).await?;
                relay(client, server).await
            }
        });
    }
    Ok(joined)
}
