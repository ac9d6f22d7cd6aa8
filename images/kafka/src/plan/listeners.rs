//! Where clients connect, and what they are told.

use std::fmt;

use milena_admin::host_and_port;

use super::quorum::Role;
use crate::settings::{Settings, list};

const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// A host, which may be empty, and a port.
#[derive(Clone, Debug, PartialEq)]
pub struct Address {
    /// Without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Address {
    /// `HOST:PORT`. `hostname -i` puts several addresses there: the first counts.
    pub fn parse(text: &str) -> Option<Address> {
        let (hosts, port) = text.rsplit_once(':')?;
        let host = hosts.split_whitespace().next().unwrap_or_default().trim_matches(['[', ']']);
        let host = if ["0.0.0.0", "::"].contains(&host) { "" } else { host };
        Some(Address { host: host.to_owned(), port: port.parse().ok().filter(|port| *port != 0)? })
    }

    /// The same, with that host where it has none.
    pub fn or_host(&self, host: &str) -> Address {
        Address { host: if self.host.is_empty() { host } else { &self.host }.to_owned(), port: self.port }
    }

    /// Whether only this container reaches it.
    pub fn is_loopback(&self) -> bool {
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
pub struct Listener {
    /// In capitals.
    pub name: String,
    /// One of Kafka's four.
    pub protocol: &'static str,
    /// Where it listens.
    pub address: Address,
    /// What its clients are told; without a host, the address that they have reached.
    pub advertised: Address,
    /// Its mechanisms of SASL.
    pub mechanisms: Vec<&'static str>,
    /// Whether clients log in by certificates.
    pub requires_certificate: bool,
    /// How subjects of certificates become users.
    pub principal_rules: Option<String>,
}

impl Listener {
    /// Whether clients log in by SASL.
    pub fn has_sasl(&self) -> bool {
        self.protocol.starts_with("SASL")
    }

    /// Whether it is encrypted.
    pub fn has_tls(&self) -> bool {
        self.protocol.ends_with("SSL")
    }

    /// Takes its own value of a setting out.
    pub fn take_own(&self, settings: &mut Settings, name: &str) -> Option<String> {
        settings.take(&format!("listener.name.{}.{name}", self.name))
    }
}

/// Where programs of this container reach its broker without logging in.
pub fn open_address(listeners: &[Listener]) -> Result<String, String> {
    let open = listeners.iter().find(|listener| listener.protocol == "PLAINTEXT");
    open.map(|listener| format!("127.0.0.1:{}", listener.address.port))
        .ok_or_else(|| "every listener asks for TLS or a login".to_owned())
}

/// The names and addresses of a setting such as `listeners`.
pub fn endpoints(setting: &str, text: &str) -> Result<Vec<(String, Address)>, String> {
    let endpoint = |text: &str| {
        let (name, address) = text.split_once("://")?;
        let is_name = !name.is_empty()
            && name.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_".contains(&letter));
        Some((name.to_ascii_uppercase(), Address::parse(address)?)).filter(|_| is_name)
    };
    let wrong = |text| format!("{setting}: '{text}' is not NAME://HOST:PORT, such as PLAINTEXT://kafka:9092");
    list(text).map(|text| endpoint(text).ok_or_else(|| wrong(text))).collect()
}

/// The listeners for clients, and the controller's address.
pub fn take_from(settings: &mut Settings, role: &Role) -> Result<(Vec<Listener>, Option<Address>), String> {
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
    // Kafka takes a protocol there for the listener of that name.
    let inner = settings.take_first(&["inter.broker.listener.name", "security.inter.broker.protocol"]);
    if *role == Role::Controller {
        return Ok((Vec::new(), controller));
    }
    if given.is_empty() {
        given = usual_listeners(settings, &mut advertised);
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
            return Err(format!("listeners: {} and {name} need a name and a port each", other.name));
        }
        let told =
            advertised.iter().find(|(known, _)| *known == name).map_or(&address, |(_, told)| told).clone();
        listeners.push(Listener {
            protocol: protocol_of(&name, &protocols)?,
            name,
            address,
            advertised: told,
            mechanisms: Vec::new(),
            requires_certificate: false,
            principal_rules: None,
        });
    }
    // Its address is one that the container itself reaches.
    let inner = inner.unwrap_or_default();
    listeners.sort_by_key(|listener| !listener.name.eq_ignore_ascii_case(&inner));
    Ok((listeners, controller))
}

/// Where the images listen when they are not told.
fn usual_listeners(
    settings: &mut Settings,
    advertised: &mut Vec<(String, Address)>,
) -> Vec<(String, Address)> {
    let plain = |host: &str, port| ("PLAINTEXT".to_owned(), Address { host: host.to_owned(), port });
    let port = settings.take("port").and_then(|port| port.parse().ok()).unwrap_or(9092);
    if advertised.is_empty() {
        let is_bitnamis = settings.for_bitnami || settings.get("allow.plaintext.listener").is_some();
        let usual = if is_bitnamis { "" } else { "localhost" };
        let host = settings.take("advertised.host.name").unwrap_or_else(|| usual.to_owned());
        let told = settings.take("advertised.port").and_then(|port| port.parse().ok()).unwrap_or(port);
        advertised.push(plain(&host, told));
        return vec![plain("", port)];
    }
    if settings.for_bitnami && advertised.iter().all(|(name, _)| name == "PLAINTEXT") {
        return vec![plain("", port)];
    }
    advertised
        .iter()
        .map(|(name, told)| (name.clone(), Address { host: String::new(), port: told.port }))
        .collect()
}

fn protocol_of(name: &str, protocols: &str) -> Result<&'static str, String> {
    let mut pairs = list(protocols).filter_map(|pair| pair.split_once(':'));
    let said = pairs
        .find(|(known, _)| known.trim().eq_ignore_ascii_case(name))
        .map_or(name, |(_, said)| said.trim());
    PROTOCOLS.into_iter().find(|known| known.eq_ignore_ascii_case(said)).ok_or_else(|| {
        format!("listener.security.protocol.map gives listener {name} none of {}", PROTOCOLS.join(", "))
    })
}
