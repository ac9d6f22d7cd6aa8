//! How a cluster is reached: addresses and Kafka's own client settings.

mod issuer;
mod jaas;
mod properties;
mod registry;

use std::{fmt, sync::Arc, time::Duration};

pub use issuer::Issuer;
pub use jaas::options as jaas_options;
pub use properties::Properties;
pub(crate) use registry::{RegistrySettings, RegistryUrl};

use crate::{Dial, Endpoint, Error, Result, Tcp};

/// The port of a broker whose address names none.
const DEFAULT_BROKER_PORT: u16 = 9092;

/// How a cluster is reached.
#[derive(Clone)]
pub struct Config {
    /// Brokers to begin at; the others are learned from them.
    pub bootstrap: Vec<Endpoint>,
    /// TLS, if any.
    pub tls: Option<Tls>,
    /// How the client proves itself, if it does.
    pub sasl: Option<Sasl>,
    /// What the client calls itself.
    pub client_id: String,
    /// How long a connection may take, TLS and authentication included.
    pub connect: Duration,
    /// How long an answer may take.
    pub answer: Duration,
    /// How long what Kafka calls retriable is tried again.
    pub patience: Duration,
    /// What makes connections.
    pub dial: Arc<dyn Dial>,
    /// The settings that it was made of. Those of a schema registry are read only once one is needed.
    pub properties: Arc<Properties>,
}

/// TLS to brokers.
#[derive(Clone, Default)]
pub struct Tls {
    /// Authorities whose certificates are believed, as PEM; those of this machine if none.
    pub authorities: Option<Vec<u8>>,
    /// The client's own certificates and key, as PEM.
    pub identity: Option<Vec<u8>>,
    /// Whether a certificate is good for any host.
    pub any_host: bool,
}

/// How a client proves itself.
#[derive(Clone)]
pub enum Sasl {
    /// PLAIN.
    Plain {
        /// Name of the user.
        username: String,
        /// Its password.
        password: String,
    },
    /// SCRAM-SHA-256, or with `sha512` SCRAM-SHA-512.
    Scram {
        /// Name of the user.
        username: String,
        /// Its password.
        password: String,
        /// Which of both.
        sha512: bool,
    },
    /// OAUTHBEARER with this token.
    Token(String),
    /// OAUTHBEARER with the token in this file, which is read for each connection: Kubernetes replaces it.
    TokenFile(String),
    /// OAUTHBEARER with tokens that an issuer gives for a client's id and secret.
    Issuer(Box<Issuer>),
}

impl fmt::Debug for Tls {
    /// Without the client's key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tls { authorities, identity, any_host } = self;
        let mut shown = f.debug_struct("Tls");
        shown.field("authorities", &authorities.is_some()).field("identity", &identity.is_some());
        shown.field("any_host", any_host).finish()
    }
}

impl fmt::Debug for Sasl {
    /// Without secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.mechanism())
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Config { bootstrap, tls, sasl, .. } = self;
        f.debug_struct("Config").field("bootstrap", bootstrap).field("tls", tls).field("sasl", sasl).finish()
    }
}

impl Sasl {
    /// Its name in Kafka's settings.
    #[must_use]
    pub fn mechanism(&self) -> &'static str {
        match self {
            Sasl::Plain { .. } => "PLAIN",
            Sasl::Scram { sha512: false, .. } => "SCRAM-SHA-256",
            Sasl::Scram { sha512: true, .. } => "SCRAM-SHA-512",
            Sasl::Token(_) | Sasl::TokenFile(_) | Sasl::Issuer(_) => "OAUTHBEARER",
        }
    }
}

impl Config {
    /// For a cluster without TLS and authentication. Addresses are separated by commas, as in `bootstrap.servers`; what is no
    /// address is not reached.
    #[must_use]
    pub fn new(bootstrap: &str) -> Config {
        let bootstrap = bootstrap.split(',').filter_map(|address| endpoint(address).ok()).collect();
        Config {
            bootstrap,
            tls: None,
            sasl: None,
            client_id: "milena".to_owned(),
            connect: Duration::from_secs(10),
            answer: Duration::from_secs(60),
            patience: Duration::from_secs(30),
            dial: Arc::new(Tcp),
            properties: Arc::default(),
        }
    }

    /// Whether the settings name a schema registry.
    #[must_use]
    pub fn names_registry(&self) -> bool {
        self.properties.get(registry::REGISTRY_URL).is_some_and(|url| !url.trim().is_empty())
    }

    /// By Kafka's own settings, `bootstrap.servers` among them.
    ///
    /// # Errors
    /// [`Error::Setting`] for what makes no sense or is not known here; it says what would be right.
    pub fn from_properties(properties: &Properties) -> Result<Config> {
        if properties.get("config.providers").is_some() {
            let text = "config.providers: values are read from the file itself here, and from nowhere else; -X sets one";
            return Err(Error::Setting(text.to_owned()));
        }
        let addresses = properties.get("bootstrap.servers").unwrap_or_default();
        let mut config = Config { properties: Arc::new(properties.clone()), ..Config::new("") };
        config.bootstrap = addresses
            .split(',')
            .map(str::trim)
            .filter(|address| !address.is_empty())
            .map(endpoint)
            .collect::<Result<_>>()?;
        let protocol = properties.get("security.protocol").unwrap_or("PLAINTEXT").to_ascii_uppercase();
        let (tls, sasl) = match protocol.as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                let text = format!(
                    "security.protocol is PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL, not {protocol}"
                );
                return Err(Error::Setting(text));
            }
        };
        config.tls = tls.then(|| Tls::from_properties(properties)).transpose()?;
        config.sasl = sasl.then(|| jaas::sasl(properties)).transpose()?;
        if let Some(name) = properties.get("client.id") {
            name.clone_into(&mut config.client_id);
        }
        config.answer = properties.milliseconds("request.timeout.ms")?.unwrap_or(config.answer);
        config.patience = properties.milliseconds("default.api.timeout.ms")?.unwrap_or(config.patience);
        let connect = properties.milliseconds("socket.connection.setup.timeout.ms")?;
        config.connect = connect.unwrap_or(config.connect);
        Ok(config)
    }
}

impl Tls {
    fn from_properties(properties: &Properties) -> Result<Tls> {
        for (setting, advice) in
            [("ssl.truststore.type", TRUSTSTORE_ADVICE), ("ssl.keystore.type", KEYSTORE_ADVICE)]
        {
            if let Some(other) = properties.get(setting).filter(|kind| !kind.eq_ignore_ascii_case("PEM")) {
                return Err(Error::Setting(format!(
                    "{setting} is {other}, and only PEM is read here: {advice}"
                )));
            }
        }
        if properties.get("ssl.key.password").is_some_and(|password| !password.is_empty()) {
            let text = "ssl.key.password: keys with a password are not read here; `openssl pkey -in FILE` takes it away";
            return Err(Error::Setting(text.to_owned()));
        }
        if properties.is_off("enable.ssl.certificate.verification") {
            let text = "enable.ssl.certificate.verification: who is at the other end is always checked here; \
                        ssl.truststore.location names the certificate to trust, which may be the broker's own";
            return Err(Error::Setting(text.to_owned()));
        }
        let authorities = match properties.get("ssl.truststore.certificates") {
            Some(text) => Some(text.as_bytes().to_vec()),
            // As librdkafka has it, for those of this machine.
            None if properties.get("ssl.truststore.location") == Some("probe") => None,
            None => pem_file(properties, "ssl.truststore.location", TRUSTSTORE_ADVICE)?,
        };
        let mut identity = Vec::new();
        for setting in ["ssl.keystore.certificate.chain", "ssl.keystore.key"] {
            if let Some(text) = properties.get(setting) {
                identity.extend_from_slice(text.as_bytes());
                identity.push(b'\n');
            }
        }
        for setting in ["ssl.keystore.location", "ssl.certificate.location", "ssl.key.location"] {
            if let Some(bytes) = pem_file(properties, setting, KEYSTORE_ADVICE)? {
                identity.extend(bytes);
                identity.push(b'\n');
            }
        }
        let any_host = properties
            .get("ssl.endpoint.identification.algorithm")
            .is_some_and(|name| name.is_empty() || name.eq_ignore_ascii_case("none"));
        Ok(Tls { authorities, identity: (!identity.is_empty()).then_some(identity), any_host })
    }
}

/// What makes PEM of the stores that Java has.
const TRUSTSTORE_ADVICE: &str = "`keytool -exportcert -rfc -keystore FILE -alias NAME` writes it";
const KEYSTORE_ADVICE: &str = "`openssl pkcs12 -in FILE -nodes` writes it, and `keytool -importkeystore -srckeystore FILE \
                        -destkeystore NEW -deststoretype PKCS12` what that takes";

/// The file that a setting names, unless it is a store of Java: without a type Kafka takes it for one.
fn pem_file(properties: &Properties, setting: &str, advice: &str) -> Result<Option<Vec<u8>>> {
    let bytes = properties.file(setting)?;
    // JKS, and the sequence with which PKCS#12 begins.
    if bytes
        .as_ref()
        .is_some_and(|bytes| bytes.starts_with(&[0xfe, 0xed]) || bytes.starts_with(&[0x30, 0x82]))
    {
        return Err(Error::Setting(format!(
            "{setting} names no PEM, which is all that is read here: {advice}"
        )));
    }
    Ok(bytes)
}

/// `host`, `host:port`, `[address]:port`, or with a listener's name before it as in `PLAINTEXT://host:port`.
fn endpoint(address: &str) -> Result<Endpoint> {
    let place = address.trim();
    // What stands before an @ may be a password.
    let shown = place.rsplit_once('@').map_or(place, |(_, place)| place);
    let wrong = || Error::Setting(format!("{shown:?} is no address of a broker: HOST:PORT is"));
    let place = place.split_once("://").map_or(place, |(_, place)| place);
    let (host, port) = match place.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, None),
        Some((host, port)) => (host, Some(port.strip_prefix(':').ok_or_else(wrong)?)),
        None if place.matches(':').count() > 1 && !place.contains('@') => {
            let text = format!(
                "{shown:?} is no address of a broker: one of IPv6 stands in brackets, as in [fd00::1]:9092"
            );
            return Err(Error::Setting(text));
        }
        None => match place.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (place, None),
        },
    };
    let port = port.map_or(Ok(DEFAULT_BROKER_PORT), |port| port.parse().map_err(|_| wrong()))?;
    if host.is_empty() || port == 0 || host.contains(['/', ' ', '@']) {
        return Err(wrong());
    }
    Ok(Endpoint { broker: None, host: host.to_owned(), port })
}

#[cfg(test)]
mod tests;
