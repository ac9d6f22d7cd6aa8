//! The KafkaMirror, and how it reaches its source.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    Conversion, ReadFile,
    objects::{Target, compact, object_name},
    secrets::{Data, Secrets},
    tree::Field,
};

/// The user as which a mirror logs in, and its Secret, where the files have none that could.
pub const USUAL_LOGIN: &str = "milena-mirror";
pub const RIGHTS: &str = "docs/migrating.md lists the rights that it needs";
const MECHANISMS: &[&str] = &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
const PROTOCOLS: &[&str] = &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
/// Keys of a Secret that a mirror reads alike.
const SAME_KEYS: &[(&str, &str)] = &[("tls.crt", "user.crt"), ("tls.key", "user.key")];

/// Where a client's setting goes.
#[derive(Clone, Copy)]
enum Place {
    Address,
    /// Into `source.config`, if it is one of these words.
    Word(&'static str, &'static [&'static str]),
    /// Into `source.config`.
    Config,
    /// Into the mirror's Secret, under this key.
    Key(&'static str),
    /// The file that it names does, under these keys.
    File(&'static [&'static str]),
    /// Into the key `client.properties` of that Secret.
    Properties,
    /// It follows from the others.
    Nowhere,
}

/// The settings of Java's clients and of librdkafka that a mirror has use for.
const CLIENT_SETTINGS: &[(&str, Place)] = &[
    ("bootstrap.servers metadata.broker.list", Place::Address),
    ("security.protocol", Place::Word("security.protocol", PROTOCOLS)),
    ("sasl.mechanism sasl.mechanisms", Place::Word("sasl.mechanism", MECHANISMS)),
    (
        "ssl.endpoint.identification.algorithm sasl.oauthbearer.scope sasl.oauthbearer.extensions",
        Place::Config,
    ),
    ("sasl.jaas.config", Place::Key("sasl.jaas.config")),
    ("sasl.username", Place::Key("username")),
    ("sasl.password", Place::Key("password")),
    ("ssl.truststore.certificates ssl.ca.pem", Place::Key("ca.crt")),
    ("ssl.keystore.certificate.chain ssl.certificate.pem", Place::Key("tls.crt")),
    ("ssl.keystore.key ssl.key.pem", Place::Key("tls.key")),
    ("ssl.truststore.location ssl.ca.location", Place::File(&["ca.crt"])),
    ("ssl.keystore.location", Place::File(&["tls.crt", "tls.key"])),
    ("ssl.certificate.location", Place::File(&["tls.crt"])),
    ("ssl.key.location", Place::File(&["tls.key"])),
    (
        "sasl.oauthbearer.token sasl.oauthbearer.token.endpoint.url sasl.oauthbearer.client.id sasl.oauthbearer.client.secret \
         sasl.oauthbearer.client.credentials.client.id sasl.oauthbearer.client.credentials.client.secret https.ca.pem",
        Place::Properties,
    ),
    (
        "ssl.truststore.type ssl.keystore.type sasl.oauthbearer.method sasl.login.callback.handler.class",
        Place::Nowhere,
    ),
];

/// How a mirror reaches its source.
#[derive(Default)]
pub struct Source {
    pub address: String,
    pub config: BTreeMap<String, String>,
    /// Secrets that are there already; a later one goes before an earlier one.
    pub secrets: Vec<String>,
    /// What is printed as the mirror's own Secret.
    pub own: Data,
}

impl Source {
    /// Says how it speaks.
    pub fn set_protocol(&mut self, tls: bool, mechanism: Option<&str>) {
        let protocol = match (tls, mechanism) {
            (false, None) => return,
            (true, None) => "SSL",
            (false, Some(_)) => "SASL_PLAINTEXT",
            (true, Some(_)) => "SASL_SSL",
        };
        self.config.insert("security.protocol".to_owned(), protocol.to_owned());
        self.config.extend(mechanism.map(|name| ("sasl.mechanism".to_owned(), name.to_ascii_uppercase())));
    }

    /// Has the mirror read a key of a Secret as `wanted`: a copy where the Secret was read, else the Secret itself. `field` is
    /// told where that cannot be.
    pub fn take_key(
        &mut self,
        secrets: &Secrets<'_>,
        (namespace, name, key): SecretKey<'_>,
        wanted: &str,
        field: Field<'_>,
    ) {
        if let Some(bytes) = secrets.take(namespace, name, &[key]).and_then(|given| given.data.get(key)) {
            let own = self.own.entry(wanted.to_owned()).or_default();
            // Authorities add up.
            own.extend((!own.is_empty()).then_some(b'\n'));
            own.extend(bytes);
            return;
        }
        if key != wanted && !SAME_KEYS.contains(&(wanted, key)) {
            field.remark(format!(
                "a mirror reads {wanted} of a Secret, not {key}: convert the Secret {name} along with this"
            ));
        }
        self.secrets.retain(|known| known != name);
        self.secrets.push(name.to_owned());
    }

    /// Takes what a client's settings say of the way to its cluster.
    pub fn take_client_settings(&mut self, settings: &[(&str, Field<'_>)], read_file: Option<ReadFile>) {
        for (name, field) in settings {
            match place(name) {
                Some(place) => self.put(name, *field, place, read_file),
                None if name.starts_with("ssl.") => {
                    field.leave("certificates and keys are PEM here, without passwords")
                }
                None => field.leave("a mirror has no use for it"),
            }
        }
    }

    fn put(&mut self, name: &str, field: Field<'_>, place: Place, read_file: Option<ReadFile>) {
        let Some(value) = field.text() else { return };
        if value.contains("${") && value.ends_with(['}', ';']) {
            return field
                .leave("no provider fills in ${…} here: put the value itself into the mirror's Secret");
        }
        match place {
            Place::Address => value.clone_into(&mut self.address),
            Place::Word(name, words) => {
                self.config.extend(field.one_of(words).map(|word| (name.to_owned(), word.to_owned())))
            }
            Place::Config => _ = self.config.insert(name.to_owned(), value.to_owned()),
            Place::Key(key) => _ = self.own.insert(key.to_owned(), value.into()),
            Place::File(keys) => {
                let is_pem = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).contains("-----BEGIN ");
                match read_file.and_then(|read| read(value)).filter(is_pem) {
                    Some(pem) => self.own.extend(keys.iter().map(|key| ((*key).to_owned(), pem.clone()))),
                    None => field.leave(format!(
                        "it names no file of PEM that can be read here: put PEM as {} into a Secret, and name that in \
                         source.secrets",
                        keys.join(" and ")
                    )),
                }
            }
            Place::Properties => self.add_property(name, value),
            Place::Nowhere => {}
        }
    }

    /// Adds a setting that nobody is to see.
    pub fn add_property(&mut self, name: &str, value: &str) {
        let line = format!("{name}={}\n", value.replace('\\', "\\\\").replace('\n', "\\n"));
        self.own.entry("client.properties".to_owned()).or_default().extend(line.into_bytes());
    }
}

/// Namespace and name of a Secret, and one of its keys.
pub type SecretKey<'a> = (Option<&'a str>, &'a str, &'a str);

fn place(name: &str) -> Option<Place> {
    let found = CLIENT_SETTINGS.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
    found.map(|(_, place)| *place)
}

/// Whether a client's setting is about the way to its cluster.
pub fn is_client_setting(name: &str) -> bool {
    place(name).is_some() || name.starts_with("ssl.")
}

impl<'a> Conversion<'a> {
    /// Prints a KafkaMirror. `patterns`: `topics` and `groups`, where they are not all.
    pub(crate) fn add_mirror(
        &mut self,
        name: &str,
        cluster: &Target<'a>,
        mut source: Source,
        patterns: Vec<(&str, Vec<String>)>,
    ) {
        let is_taken = |name: &String| {
            self.mirrors.iter().any(|other| {
                other.get("metadata")
                    == Some(&compact(json!({ "name": name, "namespace": cluster.namespace })))
            })
        };
        let numbered = (2..).map(|number| format!("{name}-{number}"));
        let mut names = [name.to_owned()].into_iter().chain(numbered).map(|name| object_name(&name));
        let name = names.find(|name| !is_taken(name)).unwrap_or_default();
        if !source.own.is_empty() {
            let own = format!("{name}-source");
            self.secrets.print(cluster.namespace, &own, source.own);
            source.secrets.push(own);
        }
        let reached =
            json!({ "bootstrapServers": source.address, "config": source.config, "secrets": source.secrets });
        let spec = json!({ "cluster": cluster.name, "source": compact(reached), "serving": "Source" });
        let mut mirror = cluster.object("KafkaMirror", &name, spec);
        // An empty list takes no name, whereas none takes all.
        if let Some(spec) = mirror.get_mut("spec").and_then(Value::as_object_mut) {
            spec.extend(patterns.into_iter().map(|(field, patterns)| (field.to_owned(), patterns.into())));
        }
        self.mirrors.push(mirror);
    }
}
