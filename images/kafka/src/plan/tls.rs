//! Where certificates are, and what opens them.

use super::{Surroundings, listeners::Listener};
use crate::settings::Settings;

/// Where the images of Apache and Confluent look for what `…_FILENAME` and `…_CREDENTIALS` name.
const SECRETS: &str = "/etc/kafka/secrets";
const BITNAMI_CERTIFICATES: [&str; 2] = ["/bitnami/kafka/config/certs", "/opt/bitnami/kafka/config/certs"];

/// Keys or certificates, in any of Kafka's formats.
pub struct Store {
    /// Where it is from, for messages.
    pub name: String,
    /// What is in it.
    pub bytes: Vec<u8>,
    /// Opens it.
    pub password: String,
    /// Opens its key.
    pub key_password: String,
}

/// What listeners with TLS are served with.
#[derive(Default)]
pub struct Stores {
    /// The broker's key and certificate.
    pub keys: Option<Store>,
    /// The authorities of clients.
    pub trusted: Option<Store>,
}

/// Notes at listeners whether they ask for certificates, and reads the stores: the keys are those of the first listener with TLS.
pub fn take_from(
    settings: &mut Settings,
    listeners: &mut [Listener],
    around: &Surroundings<'_>,
    notes: &mut Vec<String>,
) -> Result<Stores, String> {
    let Some(first) = listeners.iter().find(|listener| listener.has_tls()).cloned() else {
        return Ok(Stores::default());
    };
    let usual = settings.take_first(&["ssl.client.auth", "tls.client.auth"]);
    let usual = usual.or_else(|| settings.for_bitnami.then(|| "required".to_owned()));
    let rules = settings.take("ssl.principal.mapping.rules");
    for listener in listeners.iter_mut().filter(|listener| listener.has_tls()) {
        let of_bitnami = settings.take(&format!("tls.{}.client.auth", listener.name));
        let own = listener.take_own(settings, "ssl.client.auth").or(of_bitnami);
        // As in Kafka, what is said for all listeners does not count beside SASL.
        let asks = own.or_else(|| usual.clone().filter(|_| !listener.has_sasl()));
        listener.requires_certificate = requires_certificate(listener, asks.as_deref(), notes)?;
        if !listener.has_sasl() {
            listener.principal_rules =
                listener.take_own(settings, "ssl.principal.mapping.rules").or_else(|| rules.clone());
        }
    }
    let of_bitnami = settings.take("certificate.password").unwrap_or_default();
    let mut finder = Finder { said: settings.clone(), settings, listener: &first, around, of_bitnami };
    let keys = finder.store("keystore", &["key", "certificate.chain"])?;
    let mut asking = listeners.iter().filter(|listener| listener.requires_certificate);
    let Some(one) = asking.next() else { return Ok(Stores { keys, trusted: None }) };
    finder.listener = one;
    let trusted = finder.store("truststore", &["certificates"])?;
    for other in asking {
        finder.listener = other;
        let its = finder.store("truststore", &["certificates"])?;
        if its.as_ref().map(|store| &store.bytes) != trusted.as_ref().map(|store| &store.bytes) {
            return Err(format!(
                "listeners {} and {} have different truststores, and there is one for all here: each would let the \
                 other's clients in. Give them the same, or keep one of them",
                one.name, other.name
            ));
        }
    }
    Ok(Stores { keys, trusted })
}

/// What a listener's `ssl.client.auth` comes to.
fn requires_certificate(
    listener: &Listener,
    asks: Option<&str>,
    notes: &mut Vec<String>,
) -> Result<bool, String> {
    let setting = format!("ssl.client.auth of listener {}", listener.name);
    match asks.unwrap_or("none").to_ascii_lowercase().as_str() {
        "none" => Ok(false),
        "required" if listener.has_sasl() => Err(format!(
            "{setting}: clients log in by a certificate or by SASL here, not by both. Say none, or make its protocol SSL"
        )),
        "required" => Ok(true),
        "requested" => {
            notes.push(format!(
                "WARNING: {setting}: requested is none here, so no client is known by its certificate; required asks all for one"
            ));
            Ok(false)
        }
        other => Err(format!("{setting}: '{other}' is none of required, requested, none")),
    }
}

struct Finder<'a> {
    settings: &'a mut Settings,
    /// The settings before any was taken: several listeners read the same.
    said: Settings,
    listener: &'a Listener,
    around: &'a Surroundings<'a>,
    /// Bitnami's one password for all.
    of_bitnami: String,
}

impl Finder<'_> {
    fn take(&mut self, name: &str) -> Option<String> {
        let (own, of_all) =
            (format!("listener.name.{}.ssl.{name}", self.listener.name), format!("ssl.{name}"));
        self.settings.take_first(&[&own, &of_all]);
        self.said.get(&own).or(self.said.get(&of_all)).map(str::to_owned)
    }

    fn password(&mut self, of: &str) -> Result<Option<String>, String> {
        let (said, file) = (self.take(&format!("{of}.password")), self.take(&format!("{of}.credentials")));
        let read =
            |file| self.around.text(&format!("{SECRETS}/{file}")).map(|text| text.trim_end().to_owned());
        said.map(Ok).or_else(|| file.map(read)).transpose()
    }

    /// `in_settings`: the names of the settings that may have its PEM themselves.
    fn store(&mut self, kind: &str, in_settings: &[&str]) -> Result<Option<Store>, String> {
        // Its first bytes tell better: keytool writes PKCS12 into files that people call .jks.
        self.take(&format!("{kind}.type"));
        let password = self.password(kind)?.unwrap_or_else(|| self.of_bitnami.clone());
        let key_password = self.password("key")?.unwrap_or_else(|| password.clone());
        let texts: Vec<String> =
            in_settings.iter().filter_map(|name| self.take(&format!("{kind}.{name}"))).collect();
        let in_secrets = self.take(&format!("{kind}.filename")).map(|name| format!("{SECRETS}/{name}"));
        let found = match self.take(&format!("{kind}.location")).or(in_secrets) {
            Some(_) if !texts.is_empty() => {
                return Err(format!(
                    "listener {} has its {kind} in a file and in settings: keep one",
                    self.listener.name
                ));
            }
            Some(file) => Some(((self.around.read)(&file)?, file)),
            None if texts.is_empty() => self.store_of_bitnami(kind),
            None => Some((texts.join("\n").replace("\\n", "\n").into_bytes(), format!("ssl.{kind}"))),
        };
        Ok(found.map(|(bytes, name)| Store { name, bytes, password, key_password }))
    }

    fn store_of_bitnami(&self, kind: &str) -> Option<(Vec<u8>, String)> {
        BITNAMI_CERTIFICATES.into_iter().find_map(|dir| {
            let name = format!("{dir}/kafka.{kind}");
            let read = |ending: &str| (self.around.read)(&format!("{name}.{ending}")).ok();
            let pem = || Some([read("pem")?, b"\n".to_vec(), read("key").unwrap_or_default()].concat());
            read("jks").or_else(pem).map(|bytes| (bytes, format!("{name}.*")))
        })
    }
}
