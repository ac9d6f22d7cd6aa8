//! Derives the security settings that Bitnami's image writes into `producer.properties` and
//! `consumer.properties`, so that health checks can pass these files to Kafka's scripts.

use std::collections::BTreeMap;

use super::{FileSystem, listeners::Listener, tls::BITNAMI_CERTIFICATES};
use crate::settings::Settings;

/// The last line of the generated part of a file.
const END_OF_GENERATED: &str =
    "# The lines above are generated at every start. The lines below override them.\n";

/// Returns the security properties to write into Bitnami's client files. `settings` is the container's full
/// config, before any key was removed.
pub(crate) fn generate(
    settings: &Settings,
    listeners: &[Listener],
    users: &BTreeMap<String, String>,
    file_system: &FileSystem<'_>,
) -> String {
    let name = settings.get("client.listener.name").unwrap_or("CLIENT");
    let client = listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(name));
    let mut all = Vec::from_iter(client.map(|listener| ("security.protocol", listener.protocol.to_owned())));
    // The strongest mechanism is the last in alphabetical order.
    if let Some(strongest) = client.and_then(|listener| listener.mechanisms.iter().max()) {
        let mechanism = settings.get("client.sasl.mechanism").unwrap_or(strongest);
        all.push(("sasl.mechanism", mechanism.to_owned()));
        let user = settings.get("client.users").and_then(|names| names.split([',', ';', ' ']).next());
        let login = users.get_key_value(user.unwrap_or("user"));
        all.extend(
            login.map(|(user, password)| ("sasl.jaas.config", jaas_config(mechanism, user, password))),
        );
    }
    if listeners.iter().any(Listener::has_tls) {
        all.extend(stores(settings, listeners, file_system));
    }
    let escaped = |value: &str| value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r");
    all.iter().map(|(name, value)| format!("{name}={}\n", escaped(value))).collect()
}

/// Returns a client file's new content: the generated properties, followed by its old content without the
/// properties generated at an earlier start.
pub(crate) fn merge(generated: &str, content: &str) -> String {
    let own = content.split_once(END_OF_GENERATED).map_or(content, |(_, own)| own);
    if generated.is_empty() { own.to_owned() } else { format!("{generated}{END_OF_GENERATED}{own}") }
}

fn jaas_config(mechanism: &str, user: &str, password: &str) -> String {
    let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
    let [user, password] = [user, password].map(|text| text.replace('\\', "\\\\").replace('"', "\\\""));
    format!(r#"org.apache.kafka.common.security.{module} required username="{user}" password="{password}";"#)
}

/// Returns the client properties for the keystore and truststore in Bitnami's certificate directory.
fn stores(
    settings: &Settings,
    listeners: &[Listener],
    file_system: &FileSystem<'_>,
) -> Vec<(&'static str, String)> {
    let find = |name: &str| {
        let mut paths = BITNAMI_CERTIFICATES.iter().map(|dir| format!("{dir}/kafka.{name}"));
        paths.find(|path| (file_system.exists)(path))
    };
    let password = || settings.get("certificate.password").map(str::to_owned);
    let mut all = match find("truststore.jks") {
        Some(file) => vec![("ssl.truststore.location", Some(file)), ("ssl.truststore.password", password())],
        None => vec![("ssl.truststore.location", find("truststore.pem"))],
    };
    if listeners.iter().any(|listener| listener.requires_certificate) {
        let text = |name| find(name).and_then(|file| file_system.text(&file).ok());
        all.extend(match find("keystore.jks") {
            Some(file) => [("ssl.keystore.location", Some(file)), ("ssl.keystore.password", password())],
            None => [
                ("ssl.keystore.certificate.chain", text("keystore.pem")),
                ("ssl.keystore.key", text("keystore.key")),
            ],
        });
    }
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}
