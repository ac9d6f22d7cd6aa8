//! Builds the workers' config and config files. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use kube::ResourceExt as _;
use milena_crds::KafkaConnect;
use milena_crds::connect::Setting;
use milena_reasons::Reason;

use super::NotReady;
use super::access::{AUTHORITIES_FILE, Access, cluster_name};
use super::objects::base_name;
use super::references::{self, FOLDER, PROVIDER, Reference, Settings};

/// Mount path of the workers' ConfigMap.
pub(crate) const CONFIG_FOLDER: &str = "/mnt/milena/config";
/// Port of the REST API.
pub(crate) const REST_PORT: u16 = 8083;
const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

/// Defaults that `spec.config` can override.
const DEFAULTS: [(&str, &str); 9] = [
    ("key.converter", JSON_CONVERTER),
    ("value.converter", JSON_CONVERTER),
    // -1 selects the brokers' default.
    ("config.storage.replication.factor", "-1"),
    ("offset.storage.replication.factor", "-1"),
    ("status.storage.replication.factor", "-1"),
    ("exactly.once.source.support", "enabled"),
    ("consumer.isolation.level", "read_committed"),
    // How long the tasks of a departed worker stay unassigned. With Kafka's default of 5 minutes, they wait
    // that long even if the worker is back within seconds.
    ("scheduled.rebalance.max.delay.ms", "15000"),
    // Commit often, because the status shows committed offsets and lag.
    ("offset.flush.interval.ms", "10000"),
];
/// Prefixes of the config keys by which the operator and other workers reach a worker.
const RESERVED: [&str; 3] = ["listeners", "rest.advertised.", "admin.listeners"];
/// Prefixes of the worker config keys that are also set for the connectors' Kafka clients, as `producer.KEY`,
/// `consumer.KEY` and `admin.KEY`.
const SHARED_CLIENT_PREFIXES: [&str; 3] = ["security.", "ssl.", "sasl."];
const LEVELS: [&str; 7] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL", "OFF"];
/// Default log levels. `RestServer` would otherwise log every probe and every poll by the operator.
const DEFAULT_LEVELS: [(&str, &str); 3] = [
    ("root", "INFO"),
    ("org.reflections", "ERROR"),
    ("org.apache.kafka.connect.runtime.rest.RestServer", "WARN"),
];
const LOG_PATTERN: &str = "%d{ISO8601} %p %X{connector.context}%m (%c)%n";

/// The workers' group id and internal topics.
pub(crate) struct Storage {
    pub group: String,
    /// The config key and the name of each internal topic (configs, offsets and status).
    pub topics: [(&'static str, String); 3],
}

impl Storage {
    /// Resolves the workers' group id and internal topic names. Spec fields take precedence over
    /// `spec.config`, where Strimzi users traditionally set them.
    pub(crate) fn of(connect: &KafkaConnect) -> Self {
        let spec = &connect.spec;
        let given = |field: &Option<String>, name: &str| {
            field.clone().or_else(|| spec.config.get(name).map(Setting::text))
        };
        let group = given(&spec.group_id, "group.id").unwrap_or_else(|| {
            let namespace = connect.namespace().unwrap_or_default();
            match cluster_name(connect) {
                Some((other, _)) if other != namespace => format!("{namespace}.{}", base_name(connect)),
                _ => base_name(connect),
            }
        });
        let topics = [
            (&spec.config_storage_topic, "config.storage.topic", "configs"),
            (&spec.offset_storage_topic, "offset.storage.topic", "offsets"),
            (&spec.status_storage_topic, "status.storage.topic", "status"),
        ]
        .map(|(field, name, ending)| {
            (name, given(field, name).unwrap_or_else(|| format!("{group}-{ending}")))
        });
        Self { group, topics }
    }
}

/// Returns whether the workers have their own config provider named `secrets`. If so, the operator does not
/// resolve `${secrets:NAME:KEY}` references.
pub(crate) fn has_own_secrets(connect: &KafkaConnect) -> bool {
    connect.spec.config.contains_key("config.providers.secrets.class")
}

/// Returns the workers' config and the Secret keys that it refers to.
///
/// # Errors
/// Fails if `spec.config` has a reserved key or a malformed reference.
pub(crate) fn settings(
    connect: &KafkaConnect,
    access: &Access,
) -> Result<(Settings, BTreeSet<Reference>), NotReady> {
    let namespace = connect.namespace().unwrap_or_default();
    let mut given: Settings =
        connect.spec.config.iter().map(|(name, value)| (name.clone(), value.text())).collect();
    if given.contains_key("bootstrap.servers") {
        let message =
            "config bootstrap.servers: remove it, and use spec.cluster or spec.bootstrapServers instead";
        return Err(NotReady::new(Reason::InvalidSpec, message));
    }
    if let Some(name) = given.keys().find(|name| RESERVED.iter().any(|begin| name.starts_with(begin))) {
        let message =
            format!("config {name}: remove it; workers always listen on port {REST_PORT} of their pods");
        return Err(NotReady::new(Reason::InvalidSpec, message));
    }
    let mut all = access.settings.clone();
    all.retain(|name, _| !given.contains_key(name));
    let mut named = references::rewrite(&mut all, &namespace)?;
    if !has_own_secrets(connect) {
        named.extend(references::rewrite(&mut given, &namespace)?);
    }
    all.extend(given);
    let shared =
        all.iter().filter(|(name, _)| SHARED_CLIENT_PREFIXES.iter().any(|begin| name.starts_with(begin)));
    let for_clients = |(name, value): (&String, &String)| {
        ["producer", "consumer", "admin"].map(|client| (format!("{client}.{name}"), value.clone()))
    };
    let derived: Vec<_> = shared.flat_map(for_clients).collect();
    for (name, value) in derived.into_iter().chain(DEFAULTS.map(|(name, value)| (name.into(), value.into())))
    {
        all.entry(name).or_insert(value);
    }
    let Storage { group, topics } = Storage::of(connect);
    let providers = all.get("config.providers").filter(|given| !given.trim().is_empty());
    let providers = providers.map_or_else(|| PROVIDER.to_owned(), |given| format!("{given},{PROVIDER}"));
    all.extend(topics.map(|(name, topic)| (name.to_owned(), topic)));
    all.extend([
        ("group.id".to_owned(), group),
        ("listeners".to_owned(), format!("http://:{REST_PORT}")),
        ("config.providers".to_owned(), providers),
        (
            format!("config.providers.{PROVIDER}.class"),
            "org.apache.kafka.common.config.provider.DirectoryConfigProvider".to_owned(),
        ),
        (format!("config.providers.{PROVIDER}.param.allowed.paths"), FOLDER.to_owned()),
    ]);
    // `plugin.path` is passed in `MILENA_PLUGIN_PATH` instead, so that the start script can append it to the
    // image's plugin directories.
    all.remove("plugin.path");
    Ok((all, named))
}

/// Returns the files of the workers' ConfigMap.
///
/// # Errors
/// Fails if `spec.loggers` has an unknown level.
pub(crate) fn files(
    connect: &KafkaConnect,
    access: &Access,
    settings: &Settings,
) -> Result<BTreeMap<&'static str, String>, NotReady> {
    let mut levels: Settings =
        DEFAULT_LEVELS.map(|(logger, level)| (logger.to_owned(), level.to_owned())).into();
    for (logger, level) in &connect.spec.loggers {
        let Some(level) = LEVELS.iter().find(|known| known.eq_ignore_ascii_case(level.trim())) else {
            let message = format!("spec.loggers {logger}: {level} is not one of {}", LEVELS.join(", "));
            return Err(NotReady::new(Reason::InvalidSpec, message));
        };
        levels.insert(logger.clone(), (*level).to_owned());
    }
    let mut files = BTreeMap::from([
        ("start.sh", include_str!("start.sh").to_owned()),
        ("worker.properties", properties(settings)),
    ]);
    files.extend(log_settings(levels));
    files.extend(access.authorities.clone().map(|text| (AUTHORITIES_FILE, text)));
    Ok(files)
}

/// Returns the config files for Log4j 2, which Kafka uses since 4.0, and for Log4j 1.
fn log_settings(mut levels: Settings) -> [(&'static str, String); 2] {
    let root = levels.remove("root").unwrap_or_default();
    let mut new = format!(
        "appender.out.type=Console\nappender.out.name=out\nappender.out.layout.type=PatternLayout\n\
         appender.out.layout.pattern={LOG_PATTERN}\nrootLogger.level={root}\nrootLogger.appenderRef.out.ref=out\n"
    );
    let mut old = format!(
        "log4j.rootLogger={root},out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\n\
         log4j.appender.out.layout=org.apache.log4j.PatternLayout\n\
         log4j.appender.out.layout.ConversionPattern={LOG_PATTERN}\n"
    );
    for (number, (logger, level)) in levels.iter().enumerate() {
        let logger = escaped(logger, true);
        let _ = writeln!(new, "logger.l{number}.name={logger}\nlogger.l{number}.level={level}");
        let _ = writeln!(old, "log4j.logger.{logger}={level}");
    }
    [("log4j2.properties", new), ("log4j.properties", old)]
}

/// Formats a config for `java.util.Properties`.
fn properties(settings: &Settings) -> String {
    settings.iter().fold(String::new(), |mut text, (name, value)| {
        let _ = writeln!(text, "{}={}", escaped(name, true), escaped(value, false));
        text
    })
}

fn escaped(text: &str, is_name: bool) -> String {
    let mut out = String::new();
    for (place, letter) in text.char_indices() {
        match letter {
            '\\' => out.push_str("\\\\"),
            ' ' | '=' | ':' | '#' | '!' if is_name || place == 0 => out.extend(['\\', letter]),
            ' '..='~' => out.push(letter),
            _ => letter.encode_utf16(&mut [0; 2]).iter().for_each(|unit| _ = write!(out, "\\u{unit:04x}")),
        }
    }
    out
}
