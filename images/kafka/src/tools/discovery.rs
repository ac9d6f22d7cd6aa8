//! Locates brokers for a tool that is given a ZooKeeper or controller address.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::RETRY_PAUSE;
use crate::{
    CliResult,
    plan::listeners::Address,
    server::{control, sockets::connect, znodes::Session},
    settings::list,
};

/// The bootstrap addresses for a tool.
pub(crate) enum Bootstrap {
    /// The address of the broker in this container. The tool uses it regardless of the address that the
    /// broker advertises.
    Own(String),
    /// Broker addresses from the tool's command line, or from the brokers' registrations in ZooKeeper.
    Listed(String),
}

/// Waits for this container's broker, or for brokers registered at `zookeeper`, such as
/// `a:2181,b:2181/kafka`. The wait is needed because Testcontainers for Node runs a tool with `--zookeeper`
/// to create a user before the broker starts.
pub(crate) async fn find_by_zookeeper(zookeeper: &str, patience: Duration) -> CliResult<Bootstrap> {
    let search = async {
        loop {
            if let Ok(address) = control::send("address").await {
                return Ok(Bootstrap::Own(address));
            }
            if let Some(listed) = listed_brokers(zookeeper).await {
                return listed.map(Bootstrap::Listed);
            }
            sleep(RETRY_PAUSE * 3).await;
        }
    };
    let found = timeout(patience, search)
        .await
        .unwrap_or(Err("no broker is registered in ZooKeeper, and none is reachable in this container"));
    Ok(found.map_err(|why| {
        format!(
            "cannot find a broker through --zookeeper {zookeeper}: {why}; use --bootstrap-server HOST:PORT"
        )
    })?)
}

/// Returns the addresses of the brokers registered in ZooKeeper, or the reason they are unusable. Returns
/// `None` if there are no registrations.
pub(crate) async fn listed_brokers(zookeeper: &str) -> Option<Result<String, &'static str>> {
    let (servers, chroot) = zookeeper.split_at(zookeeper.find('/').unwrap_or(zookeeper.len()));
    for server in list(servers) {
        match read_brokers(server, chroot.trim_end_matches('/')).await {
            Some(nodes) if !nodes.is_empty() => return Some(plaintext_addresses(&nodes)),
            _ => {}
        }
    }
    None
}

/// Returns the data of each broker's registration node.
async fn read_brokers(server: &str, chroot: &str) -> Option<Vec<String>> {
    let address = Address::parse(server).or_else(|| Address::parse(&format!("{server}:2181")))?;
    let (mut session, mut nodes) = (Session::begin(connect(&address).await?).await?, Vec::new());
    for id in session.children(&format!("{chroot}/brokers/ids")).await? {
        nodes.push(session.read(&format!("{chroot}/brokers/ids/{id}")).await?.1);
    }
    nodes.retain(|node| !node.is_empty());
    Some(nodes)
}

/// Picks one plaintext listener per broker. A `localhost` listener is the last choice, because it is meant
/// for the Docker host.
fn plaintext_addresses(nodes: &[String]) -> Result<String, &'static str> {
    let open = |node: &String| {
        let node: Value = serde_json::from_str(node).ok()?;
        let protocols = node.get("listener_security_protocol_map")?;
        let addresses = node.get("endpoints")?.as_array()?.iter().filter_map(|endpoint| {
            let (name, address) = endpoint.as_str()?.split_once("://")?;
            Address::parse(address).filter(|_| protocols.get(name).is_some_and(|said| said == "PLAINTEXT"))
        });
        Some(addresses.min_by_key(Address::is_loopback)?.to_string())
    };
    let addresses: Vec<String> = nodes.iter().filter_map(open).collect();
    (!addresses.is_empty())
        .then(|| addresses.join(","))
        .ok_or("every listener requires TLS or authentication")
}

/// Waits until one of the controllers accepts connections.
pub(crate) async fn wait_for_controller(controllers: &str, patience: Duration) -> CliResult {
    let search = async {
        loop {
            for address in list(controllers).filter_map(Address::parse) {
                if connect(&address).await.is_some() {
                    return;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    Ok(timeout(patience, search).await.map_err(|_| format!("no controller is reachable at {controllers}"))?)
}

#[cfg(test)]
mod tests {
    use super::plaintext_addresses;

    #[test]
    fn picks_the_listener_reachable_from_other_containers() {
        let node = |endpoints: &str| {
            let protocols = r#"{"HOST": "PLAINTEXT", "INSIDE": "PLAINTEXT", "SAFE": "SSL"}"#;
            format!(r#"{{"endpoints": [{endpoints}], "listener_security_protocol_map": {protocols}}}"#)
        };
        let nodes = [
            node(r#""SAFE://a:1", "HOST://localhost:2", "INSIDE://a:3""#),
            node(r#""HOST://localhost:4""#),
            node(r#""SAFE://c:5""#),
            "{".to_owned(),
        ];
        assert_eq!(plaintext_addresses(&nodes).unwrap(), "a:3,localhost:4");
        assert!(plaintext_addresses(&nodes[2..]).is_err());
    }
}
