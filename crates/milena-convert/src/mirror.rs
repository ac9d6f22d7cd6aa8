//! Builds a KafkaMirror and the connection config for its source cluster.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    Conversion, ReadFile,
    objects::{Target, compact, object_name},
    secrets::{Data, Secrets},
    tree::Field,
};

/// Default name of the mirror's user and its Secret, if the input has no suitable user.
pub(crate) const DEFAULT_MIRROR_USER: &str = "milena-mirror";
pub(crate) const ACL_HINT: &str = "docs/reference/mirrors.md lists the required ACLs";
const MECHANISMS: &[&str] = &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
const PROTOCOLS: &[&str] = &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
/// Pairs of interchangeable key names in a Secret: a mirror accepts the value under either name.
const EQUIVALENT_KEYS: &[(&str, &str)] = &[("tls.crt", "user.crt"), ("tls.key", "user.key")];

/// Where a Kafka client config entry goes in the generated KafkaMirror or its Secret.
#[derive(Clone, Copy)]
enum Destination {
    Address,
    /// The client config entry goes to the KafkaMirror's `source.config` under this key, if its value is in
    /// the list of allowed values.
    Word(&'static str, &'static [&'static str]),
    /// The client config entry goes to the KafkaMirror's `source.config` unchanged.
    Config,
    /// The value of the client config entry goes to the mirror's Secret, under this key.
    Key(&'static str),
    /// The value is a path. The file's content goes into the mirror's Secret under these keys.
    File(&'static [&'static str]),
    /// The client config entry becomes a line of `client.properties` in the mirror's Secret.
    Properties,
    /// The client config entry, such as `ssl.truststore.type`, is not copied anywhere, because the other
    /// entries imply its value.
    Nowhere,
}

/// The Java client and librdkafka config keys that a mirror supports.
const CLIENT_SETTINGS: &[(&str, Destination)] = &[
    ("bootstrap.servers metadata.broker.list", Destination::Address),
    ("security.protocol", Destination::Word("security.protocol", PROTOCOLS)),
    ("sasl.mechanism sasl.mechanisms", Destination::Word("sasl.mechanism", MECHANISMS)),
    (
        "ssl.endpoint.identification.algorithm sasl.oauthbearer.scope sasl.oauthbearer.extensions",
        Destination::Config,
    ),
    ("sasl.jaas.config", Destination::Key("sasl.jaas.config")),
    ("sasl.username", Destination::Key("username")),
    ("sasl.password", Destination::Key("password")),
    ("ssl.truststore.certificates ssl.ca.pem", Destination::Key("ca.crt")),
    ("ssl.keystore.certificate.chain ssl.certificate.pem", Destination::Key("tls.crt")),
    ("ssl.keystore.key ssl.key.pem", Destination::Key("tls.key")),
    ("ssl.truststore.location ssl.ca.location", Destination::File(&["ca.crt"])),
    ("ssl.keystore.location", Destination::File(&["tls.crt", "tls.key"])),
    ("ssl.certificate.location", Destination::File(&["tls.crt"])),
    ("ssl.key.location", Destination::File(&["tls.key"])),
    (
        "sasl.oauthbearer.token sasl.oauthbearer.token.endpoint.url sasl.oauthbearer.client.id sasl.oauthbearer.client.secret \
         sasl.oauthbearer.client.credentials.client.id sasl.oauthbearer.client.credentials.client.secret https.ca.pem",
        Destination::Properties,
    ),
    (
        "ssl.truststore.type ssl.keystore.type sasl.oauthbearer.method sasl.login.callback.handler.class",
        Destination::Nowhere,
    ),
];

/// The connection config for a mirror's source cluster.
#[derive(Default)]
pub(crate) struct Source {
    pub address: String,
    pub config: BTreeMap<String, String>,
    /// Names of existing Secrets that hold the mirror's credentials and certificates. If several have the
    /// same key, the last Secret wins.
    pub secrets: Vec<String>,
    /// The data of the Secret generated for this mirror.
    pub own: Data,
}

impl Source {
    /// Sets `security.protocol` and `sasl.mechanism`.
    pub(crate) fn set_protocol(&mut self, tls: bool, mechanism: Option<&str>) {
        let protocol = match (tls, mechanism) {
            (false, None) => return,
            (true, None) => "SSL",
            (false, Some(_)) => "SASL_PLAINTEXT",
            (true, Some(_)) => "SASL_SSL",
        };
        self.config.insert("security.protocol".to_owned(), protocol.to_owned());
        self.config.extend(mechanism.map(|name| ("sasl.mechanism".to_owned(), name.to_ascii_uppercase())));
    }

    /// Gives the mirror the value of one key of a Secret. `wanted` is the key name under which a mirror looks
    /// for that value.
    ///
    /// If the Secret is among the resources being converted, copies the value into the Secret generated for
    /// the mirror. Otherwise references the existing Secret, and warns the user if a mirror does not read a
    /// key of that name.
    pub(crate) fn take_key(
        &mut self,
        secrets: &Secrets<'_>,
        (namespace, name, key): SecretKey<'_>,
        wanted: &str,
        field: Field<'_>,
    ) {
        if let Some(bytes) = secrets.take(namespace, name, &[key]).and_then(|given| given.data.get(key)) {
            let own = self.own.entry(wanted.to_owned()).or_default();
            // The key may already have a value, because a mirror can trust several CA certificates. Append to
            // it on a new line.
            own.extend((!own.is_empty()).then_some(b'\n'));
            own.extend(bytes);
            return;
        }
        if key != wanted && !EQUIVALENT_KEYS.contains(&(wanted, key)) {
            field.remark(format!(
                "a mirror reads the Secret key {wanted}, not {key}: add the Secret {name} to the input, so \
                 that the value is copied under the right key"
            ));
        }
        self.secrets.retain(|known| known != name);
        self.secrets.push(name.to_owned());
    }

    /// Copies the connection-related entries of a Kafka client config to the mirror's config or Secret, and
    /// reports the other entries as left out.
    pub(crate) fn take_client_settings(
        &mut self,
        settings: &[(&str, Field<'_>)],
        read_file: Option<ReadFile>,
    ) {
        for (name, field) in settings {
            match place(name) {
                Some(place) => self.put(name, *field, place, read_file),
                None if name.starts_with("ssl.") => {
                    field.leave_out("only unencrypted PEM certificates and keys are supported")
                }
                None => field.leave_out("not used by a mirror"),
            }
        }
    }

    fn put(&mut self, name: &str, field: Field<'_>, place: Destination, read_file: Option<ReadFile>) {
        let Some(value) = field.text() else { return };
        if value.contains("${") && value.ends_with(['}', ';']) {
            return field.leave_out(
                "config providers (${…}) are not supported: put the literal value in the mirror's Secret",
            );
        }
        match place {
            Destination::Address => value.clone_into(&mut self.address),
            Destination::Word(name, words) => {
                self.config.extend(field.one_of(words).map(|word| (name.to_owned(), word.to_owned())))
            }
            Destination::Config => _ = self.config.insert(name.to_owned(), value.to_owned()),
            Destination::Key(key) => _ = self.own.insert(key.to_owned(), value.into()),
            Destination::File(keys) => {
                let is_pem = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).contains("-----BEGIN ");
                match read_file.and_then(|read| read(value)).filter(is_pem) {
                    Some(pem) => self.own.extend(keys.iter().map(|key| ((*key).to_owned(), pem.clone()))),
                    None => field.leave_out(format!(
                        "not a readable PEM file: store the PEM as {} in a Secret and add that Secret to \
                         the KafkaMirror's source.secrets",
                        keys.join(" and ")
                    )),
                }
            }
            Destination::Properties => self.add_property(name, value),
            Destination::Nowhere => {}
        }
    }

    /// Adds a sensitive config entry to the mirror's Secret.
    pub(crate) fn add_property(&mut self, name: &str, value: &str) {
        let line = format!("{name}={}\n", value.replace('\\', "\\\\").replace('\n', "\\n"));
        self.own.entry("client.properties".to_owned()).or_default().extend(line.into_bytes());
    }
}

/// A Secret's namespace and name, and one of its keys.
pub(crate) type SecretKey<'a> = (Option<&'a str>, &'a str, &'a str);

fn place(name: &str) -> Option<Destination> {
    let found = CLIENT_SETTINGS.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
    found.map(|(_, place)| *place)
}

/// Returns whether a client config key is about connecting to the cluster.
pub(crate) fn is_client_setting(name: &str) -> bool {
    place(name).is_some() || name.starts_with("ssl.")
}

impl<'a> Conversion<'a> {
    /// Adds a KafkaMirror to the output. `patterns` selects what to mirror: it pairs the spec field `topics`
    /// or `groups` with a list of name patterns. If a field is omitted, all topics or groups are mirrored.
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
        // Keep an empty `topics` or `groups` list in the spec. An empty list mirrors nothing, whereas
        // omitting the field mirrors everything.
        if let Some(spec) = mirror.get_mut("spec").and_then(Value::as_object_mut) {
            spec.extend(patterns.into_iter().map(|(field, patterns)| (field.to_owned(), patterns.into())));
        }
        self.mirrors.push(mirror);
    }
}
