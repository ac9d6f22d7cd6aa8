//! Derives the listeners and their advertised addresses.

use std::fmt;

use milena_admin::host_and_port;

use super::quorum::Role;
use crate::settings::{Settings, list};

const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// A host, which may be empty, and a port.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Address {
    /// The host, without IPv6 brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Address {
    /// Parses `HOST:PORT`. If there are several hosts, as from `hostname -i`, the first is used.
    pub(crate) fn parse(text: &str) -> Option<Address> {
        let (hosts, port) = text.rsplit_once(':')?;
        let host = hosts.split_whitespace().next().unwrap_or_default().trim_matches(['[', ']']);
        let host = if ["0.0.0.0", "::"].contains(&host) { "" } else { host };
        Some(Address { host: host.to_owned(), port: port.parse().ok().filter(|port| *port != 0)? })
    }

    /// Returns the address with `host` filled in if its own host is empty.
    pub(crate) fn or_host(&self, host: &str) -> Address {
        Address { host: if self.host.is_empty() { host } else { &self.host }.to_owned(), port: self.port }
    }

    /// Returns whether the host is a loopback address.
    pub(crate) fn is_loopback(&self) -> bool {
        ["localhost", "127.0.0.1", "::1"].contains(&self.host.as_str())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_and_port(&self.host, self.port))
    }
}

/// A listener for clients.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Listener {
    /// The listener name in uppercase.
    pub name: String,
    /// The security protocol, one of `PROTOCOLS`.
    pub protocol: &'static str,
    /// The bind address.
    pub address: Address,
    /// The advertised address. If its host is empty, clients get the address that they connected to.
    pub advertised: Address,
    /// The enabled SASL mechanisms.
    pub mechanisms: Vec<&'static str>,
    /// Whether clients must authenticate with a certificate.
    pub requires_certificate: bool,
    /// The value of `ssl.principal.mapping.rules`.
    pub principal_rules: Option<String>,
}

impl Listener {
    /// Returns whether the listener uses SASL.
    pub(crate) fn has_sasl(&self) -> bool {
        self.protocol.starts_with("SASL")
    }

    /// Returns whether the listener uses TLS.
    pub(crate) fn has_tls(&self) -> bool {
        self.protocol.ends_with("SSL")
    }

    /// Removes and returns this listener's override of a config key.
    pub(crate) fn take_own(&self, settings: &mut Settings, name: &str) -> Option<String> {
        settings.take(&format!("listener.name.{}.{name}", self.name))
    }
}

/// Returns a loopback address at which programs in this container reach the broker without authentication.
pub(crate) fn unauthenticated_address(listeners: &[Listener]) -> Result<String, String> {
    let open = listeners.iter().find(|listener| listener.protocol == "PLAINTEXT");
    open.map(|listener| format!("127.0.0.1:{}", listener.address.port))
        .ok_or_else(|| "every listener requires TLS or authentication".to_owned())
}

/// Parses the names and addresses in a config value such as `listeners`.
pub(crate) fn endpoints(setting: &str, text: &str) -> Result<Vec<(String, Address)>, String> {
    let endpoint = |text: &str| {
        let (name, address) = text.split_once("://")?;
        let is_name = !name.is_empty()
            && name.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_".contains(&letter));
        Some((name.to_ascii_uppercase(), Address::parse(address)?)).filter(|_| is_name)
    };
    let wrong = |text| format!("{setting}: '{text}' is not NAME://HOST:PORT, such as PLAINTEXT://kafka:9092");
    list(text).map(|text| endpoint(text).ok_or_else(|| wrong(text))).collect()
}

/// Removes the listener keys from `settings`. Returns the client listeners and the controller address.
pub(crate) fn take_from(
    settings: &mut Settings,
    role: &Role,
) -> Result<(Vec<Listener>, Option<Address>), String> {
    let mut advertised =
        endpoints("advertised.listeners", &settings.take("advertised.listeners").unwrap_or_default())?;
    let mut given = endpoints("listeners", &settings.take("listeners").unwrap_or_default())?;
    let of_controllers =
        settings.take("controller.listener.names").unwrap_or_else(|| "CONTROLLER".to_owned());
    let is_controller = |name: &str| list(&of_controllers).any(|known| known.eq_ignore_ascii_case(name));
    let controller = given.iter().find(|(name, _)| is_controller(name)).map(|(_, address)| address.clone());
    given.retain(|(name, _)| !is_controller(name));
    advertised.retain(|(name, _)| !is_controller(name));
    let protocols = settings.take("listener.security.protocol.map").unwrap_or_default();
    // If no inter-broker listener is named, Kafka uses the inter-broker security protocol as the listener's
    // name.
    let inner = settings.take_first(&["inter.broker.listener.name", "security.inter.broker.protocol"]);
    if *role == Role::Controller {
        return Ok((Vec::new(), controller));
    }
    if given.is_empty() {
        given = default_listeners(settings, &mut advertised);
    }
    if let Some((name, _)) = advertised.iter().find(|(name, _)| !given.iter().any(|(known, _)| known == name))
    {
        return Err(format!("advertised.listeners has {name}, which is not among the listeners"));
    }
    let mut listeners: Vec<Listener> = Vec::new();
    for (name, address) in given {
        if let Some(other) =
            listeners.iter().find(|other| other.name == name || other.address.port == address.port)
        {
            return Err(format!("listeners: {} and {name} must have different names and ports", other.name));
        }
        let endpoint = advertised
            .iter()
            .find(|(known, _)| *known == name)
            .map_or(&address, |(_, endpoint)| endpoint)
            .clone();
        listeners.push(Listener {
            protocol: protocol_of(&name, &protocols)?,
            name,
            address,
            advertised: endpoint,
            mechanisms: Vec::new(),
            requires_certificate: false,
            principal_rules: None,
        });
    }
    // Put the inter-broker listener first, because its address is reachable from inside the container.
    let inner = inner.unwrap_or_default();
    listeners.sort_by_key(|listener| !listener.name.eq_ignore_ascii_case(&inner));
    Ok((listeners, controller))
}

/// Returns the listeners that the Kafka images use if `listeners` is not set.
fn default_listeners(
    settings: &mut Settings,
    advertised: &mut Vec<(String, Address)>,
) -> Vec<(String, Address)> {
    let plain = |host: &str, port| ("PLAINTEXT".to_owned(), Address { host: host.to_owned(), port });
    let port = settings.take("port").and_then(|port| port.parse().ok()).unwrap_or(9092);
    if advertised.is_empty() {
        let is_bitnamis = settings.for_bitnami || settings.get("allow.plaintext.listener").is_some();
        let usual = if is_bitnamis { "" } else { "localhost" };
        let host = settings.take("advertised.host.name").unwrap_or_else(|| usual.to_owned());
        let endpoint = settings.take("advertised.port").and_then(|port| port.parse().ok()).unwrap_or(port);
        advertised.push(plain(&host, endpoint));
        return vec![plain("", port)];
    }
    if settings.for_bitnami && advertised.iter().all(|(name, _)| name == "PLAINTEXT") {
        return vec![plain("", port)];
    }
    advertised
        .iter()
        .map(|(name, endpoint)| (name.clone(), Address { host: String::new(), port: endpoint.port }))
        .collect()
}

fn protocol_of(name: &str, protocols: &str) -> Result<&'static str, String> {
    let mut pairs = list(protocols).filter_map(|pair| pair.split_once(':'));
    let said = pairs
        .find(|(known, _)| known.trim().eq_ignore_ascii_case(name))
        .map_or(name, |(_, said)| said.trim());
    PROTOCOLS.into_iter().find(|known| known.eq_ignore_ascii_case(said)).ok_or_else(|| {
        format!("listener.security.protocol.map must map listener {name} to one of {}", PROTOCOLS.join(", "))
    })
}
