//! Parses and validates the YAML files that `kubectl apply` accepts. Errors name the file, line, field and
//! allowed values.

mod documents;
mod kubectl;
mod listeners;

use std::{
    fs,
    path::{Path, PathBuf},
};

use k8s_openapi::{ByteString, api::core::v1::Secret};
use milena_crds::{
    GROUP, KafkaCluster, KafkaMirror, KafkaSchema, KafkaTopic, KafkaUser, VERSION,
    configs::{self, Config, Scope, SettingError},
    names,
    partition::MAX_REPLICAS,
    topic::MAX_PARTITIONS,
    user::{Quotas, SharedQuotas},
    zones::Zones,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tracing::warn;

use documents::{Document, documents};

use super::{store::check_rule, yaml};

/// Largest file that is read, in bytes.
const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// Kinds that only the operator can run. They are skipped, so that one file serves both modes.
const SKIPPED_KINDS: [&str; 2] = ["KafkaConnect", "KafkaConnector"];

/// An object in a manifest file.
#[derive(Clone, Debug)]
pub enum Manifest {
    /// The cluster's config.
    Cluster(Box<KafkaCluster>),
    /// A topic.
    Topic(Box<KafkaTopic>),
    /// A user.
    User(Box<KafkaUser>),
    /// A KafkaMirror, which copies topics from another Kafka cluster.
    Mirror(Box<KafkaMirror>),
    /// A schema to register. It is stored in the registry, not in a file.
    Schema(Box<KafkaSchema>),
    /// A Secret that other objects refer to, with its `stringData` merged into `data`. It is not stored in an
    /// object file.
    Secret(Box<Secret>),
}

/// An error in a manifest, with its location.
#[derive(Debug, thiserror::Error)]
#[error("{}:{line}: {field}{message}", file.display())]
pub struct ManifestError {
    /// Path of the manifest file that has the error.
    pub file: PathBuf,
    /// Line number, starting at 1.
    pub line: usize,
    /// Field path followed by `: `, or empty if the error concerns no single field.
    pub field: String,
    /// What is wrong, and what is allowed.
    pub message: String,
}

/// Reads the objects of a file. Skips Kafka Connect resources, and logs their names.
///
/// # Errors
/// The first error in the file. None of the file may be applied then.
pub fn read(file: &Path) -> Result<Vec<Manifest>, ManifestError> {
    let refuse =
        |message: String| ManifestError { file: file.to_owned(), line: 1, field: String::new(), message };
    let size = fs::metadata(file).map_err(|error| refuse(format!("cannot be read: {error}")))?.len();
    let limit = MAX_FILE_BYTES.min(u64::try_from(milena_text::yaml::memory_limit()).unwrap_or(u64::MAX));
    if size > limit {
        return Err(refuse(format!("the file has {size} bytes, which exceeds the limit of {limit}")));
    }
    let bytes = fs::read(file).map_err(|error| refuse(format!("cannot be read: {error}")))?;
    let text = milena_text::yaml::decode(&bytes)
        .map_err(|error| ManifestError { line: error.line, ..refuse(error.cause.to_string()) })?;
    parse(file, &text)
}

pub(super) fn parse(file: &Path, text: &str) -> Result<Vec<Manifest>, ManifestError> {
    let mut budget = milena_text::yaml::Budget::for_file(text);
    let (mut manifests, mut skipped) = (Vec::new(), Vec::new());
    for document in documents(text) {
        manifests.extend(document.manifests(file, &mut budget, &mut skipped)?);
    }
    if !skipped.is_empty() {
        warn!(
            "{}: skipped {}: standalone mode does not run Kafka Connect; start the workers separately",
            file.display(),
            skipped.join(", ")
        );
    }
    Ok(manifests)
}

/// Returns the object's kind and name if it is one of the [`SKIPPED_KINDS`].
fn skipped_name(value: &Value) -> Option<String> {
    let text = |path: &str| value.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let is_skipped =
        SKIPPED_KINDS.contains(&text("/kind")) && text("/apiVersion") == format!("{GROUP}/{VERSION}");
    is_skipped.then(|| format!("{} {}", text("/kind"), text("/metadata/name")))
}

impl Document<'_> {
    fn manifests(
        &self,
        file: &Path,
        budget: &mut milena_text::yaml::Budget,
        skipped: &mut Vec<String>,
    ) -> Result<Vec<Manifest>, ManifestError> {
        let unreadable = |error: serde_yaml::Error| {
            let noticed = error.location().map_or(1, |location| location.line());
            // The parser may notice a mistake one line late, so look at the previous line too.
            let mut near = self.text.lines().enumerate().take(noticed).skip(noticed.saturating_sub(2));
            let (line, message) = near
                .find_map(|(before, line)| Some((before + 1, format!("{}: {error}", syntax_hint(line)?))))
                .unwrap_or_else(|| (noticed, error.to_string()));
            let line = self.lines_before + line;
            ManifestError { file: file.to_owned(), line, field: String::new(), message }
        };
        let value = budget.check(self.text).and_then(|()| kubectl::read(self.text)).map_err(unreadable)?;
        if value.is_null() {
            return Ok(Vec::new());
        }
        // `kubectl get -o yaml` and the API server return several objects as a list.
        let is_list = value.get("kind").and_then(Value::as_str).is_some_and(|kind| kind.ends_with("List"));
        let mut is_wanted = |object: &Value| match skipped_name(object) {
            Some(name) => {
                skipped.push(name);
                false
            }
            None => true,
        };
        match value.get("items").and_then(Value::as_array).filter(|_| is_list) {
            Some(items) => {
                let each = items.iter().zip(self.items(items.len())).filter(|(item, _)| is_wanted(item));
                each.map(|(item, document)| document.manifest(file, item)).collect()
            }
            None if is_wanted(&value) => Ok(vec![self.manifest(file, &value)?]),
            None => Ok(Vec::new()),
        }
    }

    fn manifest(&self, file: &Path, value: &Value) -> Result<Manifest, ManifestError> {
        let text = |field: &str| value.get(field).and_then(Value::as_str).unwrap_or_default();
        if (text("apiVersion"), text("kind")) == ("v1", "Secret") {
            return Ok(Manifest::Secret(Box::new(self.secret(file, value)?)));
        }
        let expected = format!("{GROUP}/{VERSION}");
        if text("apiVersion") != expected {
            let message = format!("'{}' is not supported; allowed: {expected}", text("apiVersion"));
            return Err(self.wrong(file, &["apiVersion"], &message));
        }
        let manifest = match text("kind") {
            "KafkaCluster" => {
                let mut cluster: KafkaCluster = self.object(file, value)?;
                self.no_unknown_fields(file, value, &cluster)?;
                // This field concerns only pods, so the data directory does not store it.
                cluster.spec.min_ready_seconds = None;
                // Replace each entry of `spec.pools` by adding its broker count to `spec.brokers`. Pools
                // differ only in their Kubernetes nodes and volumes, which standalone mode does not have.
                for pool in std::mem::take(&mut cluster.spec.pools) {
                    cluster.spec.brokers = cluster.spec.brokers.saturating_add(pool.brokers);
                }
                self.check_cluster(file, &cluster)?;
                Manifest::Cluster(Box::new(cluster))
            }
            "KafkaTopic" => {
                let topic: KafkaTopic = self.object(file, value)?;
                self.no_unknown_fields(file, value, &topic)?;
                self.check_topic(file, &topic)?;
                Manifest::Topic(Box::new(topic))
            }
            "KafkaUser" => {
                let user: KafkaUser = self.object(file, value)?;
                self.no_unknown_fields(file, value, &user)?;
                self.check_user(file, &user)?;
                Manifest::User(Box::new(user))
            }
            "KafkaMirror" => {
                let mirror: KafkaMirror = self.object(file, value)?;
                self.no_unknown_fields(file, value, &mirror)?;
                self.check_mirror(file, &mirror)?;
                Manifest::Mirror(Box::new(mirror))
            }
            "KafkaSchema" => {
                let schema: KafkaSchema = self.object(file, value)?;
                self.no_unknown_fields(file, value, &schema)?;
                self.check_schema(file, &schema)?;
                Manifest::Schema(Box::new(schema))
            }
            other => {
                let message = format!(
                    "'{other}' is not supported; allowed: KafkaCluster, KafkaTopic, KafkaUser, KafkaMirror, KafkaSchema, Secret"
                );
                return Err(self.wrong(file, &["kind"], &message));
            }
        };
        Ok(manifest)
    }

    fn object<T: DeserializeOwned>(&self, file: &Path, value: &Value) -> Result<T, ManifestError> {
        yaml::object(value).map_err(|message| {
            let field = yaml::failing_field::<T>(value, &message);
            let field: Vec<&str> = field.iter().map(String::as_str).collect();
            let is_text = message.ends_with("expected a string");
            let hint =
                if is_text { "; put strings that look like numbers or booleans in quotes" } else { "" };
            let message = match value.get("kind").and_then(Value::as_str) {
                // Omit the offending value from errors about these kinds of resource, because it may be a
                // password.
                Some("Secret" | "KafkaUser" | "KafkaMirror") => yaml::without_value(&message),
                _ => message,
            };
            self.wrong(file, &field, &(message + hint))
        })
    }

    /// Rejects unknown fields. Ignoring a misspelled one could, for example, widen an ACL from one host to
    /// all.
    fn no_unknown_fields<T: Serialize + DeserializeOwned>(
        &self,
        file: &Path,
        given: &Value,
        object: &T,
    ) -> Result<(), ManifestError> {
        let kept = serde_json::to_value(object).unwrap_or(Value::Null);
        let mut checked = given.clone();
        if let Some(spec) = checked.get_mut("spec").and_then(Value::as_object_mut) {
            for field in LENIENT_FIELDS {
                match kept.get("spec").and_then(|spec| spec.get(field)) {
                    Some(value) => spec.insert(field.to_owned(), value.clone()),
                    None => spec.remove(field),
                };
            }
        }
        let Some(unknown) = yaml::unknown::<T>(&checked, &kept, "/spec") else { return Ok(()) };
        let message = match unknown.len() {
            1 => {
                let known = known_fields(given.get("kind").and_then(Value::as_str).unwrap_or_default());
                format!("there is no such field; allowed: {}", known.join(", "))
            }
            _ => "there is no such field".to_owned(),
        };
        let field: Vec<&str> = ["spec"].into_iter().chain(unknown.iter().map(String::as_str)).collect();
        Err(self.wrong(file, &field, &message))
    }

    fn check_cluster(&self, file: &Path, cluster: &KafkaCluster) -> Result<(), ManifestError> {
        self.check_name(file, cluster.metadata.name.as_deref())?;
        if !(1..=100).contains(&cluster.spec.brokers) {
            let message =
                format!("{} is out of range; allowed in standalone mode: 1 to 100", cluster.spec.brokers);
            return Err(self.wrong(file, &["spec", "brokers"], &message));
        }
        self.check_config(file, &["spec", "config"], &cluster.spec.config, configs::check_broker)?;
        let of_one = |name: &str, value: &str| configs::check_dynamic(Scope::OneBroker, name, value);
        for (id, config) in &cluster.spec.config_by_broker {
            let field = ["spec", "configByBroker", id];
            if id.parse::<u16>().is_err() {
                return Err(self.wrong(file, &field, "invalid broker id; allowed: 0, 1, 2, …"));
            }
            self.check_config(file, &field, config, of_one)?;
        }
        listeners::check(cluster.spec.listeners.as_deref().unwrap_or_default())
            .map_err(|error| self.wrong(file, &["spec", "listeners"], &error))?;
        let checked = cluster.spec.zones.iter().try_for_each(Zones::check);
        checked.map_err(|error| self.wrong(file, &["spec", "zones", "ranges"], &error))?;
        cluster.spec.quotas.iter().try_for_each(|shared| self.check_shared_quotas(file, shared))?;
        for (id, config) in &cluster.spec.config_by_group {
            let field = ["spec", "configByGroup", id];
            self.check_config(file, &field, config, configs::check_group)?;
            configs::check_group_id(id)
                .and_then(|()| configs::check_group_config(config, &cluster.spec.config))
                .map_err(|error| self.wrong(file, &field, &error.to_string()))?;
        }
        Ok(())
    }

    fn check_topic(&self, file: &Path, topic: &KafkaTopic) -> Result<(), ManifestError> {
        self.check_name(file, topic.metadata.name.as_deref())?;
        if let Err(error) = names::check_topic_name(topic.topic_name()) {
            let field: &[&str] =
                if topic.spec.topic_name.is_some() { &["spec", "topicName"] } else { &["metadata", "name"] };
            return Err(self.wrong(file, field, &error.to_string()));
        }
        if !(1..=MAX_PARTITIONS).contains(&topic.spec.partitions) {
            let message =
                format!("{} is out of range; allowed: 1 to {MAX_PARTITIONS}", topic.spec.partitions);
            return Err(self.wrong(file, &["spec", "partitions"], &message));
        }
        let legal =
            |wanted: &i32| usize::try_from(*wanted).is_ok_and(|wanted| (1..=MAX_REPLICAS).contains(&wanted));
        if let Some(wanted) = topic.spec.replicas.filter(|wanted| !legal(wanted)) {
            let message = format!("{wanted} is out of range; allowed: 1 to {MAX_REPLICAS}");
            return Err(self.wrong(file, &["spec", "replicas"], &message));
        }
        self.check_config(file, &["spec", "config"], &topic.spec.config, configs::check_topic)?;
        configs::check_topic_config(&topic.spec.config)
            .map_err(|error| self.wrong(file, &["spec", "config"], &error.to_string()))
    }

    fn check_user(&self, file: &Path, user: &KafkaUser) -> Result<(), ManifestError> {
        self.check_name(file, user.metadata.name.as_deref())?;
        let has_quotas = user.spec.quotas.is_some() || !user.spec.quotas_by_client.is_empty();
        if user.user_name().starts_with(milena_crds::user::GROUP_PREFIX)
            && (has_quotas || user.spec.authentication.is_some())
        {
            let message = "a group can only have ACLs: remove authentication and quotas";
            return Err(self.wrong(file, &["spec"], message));
        }
        if user.spec.user_name.as_ref().is_some_and(|name| name.is_empty() || name.starts_with("User:")) {
            let message = "invalid user name; allowed: a non-empty Kafka user name without the User: prefix";
            return Err(self.wrong(file, &["spec", "userName"], message));
        }
        self.check_quotas(file, &["spec", "quotas"], user.spec.quotas.as_ref())?;
        for (client, quotas) in &user.spec.quotas_by_client {
            self.check_quotas(file, &["spec", "quotasByClient", client], Some(quotas))?;
        }
        for rule in milena_control::cluster::acls(&user.spec) {
            check_rule(rule).map_err(|error| self.wrong(file, &["spec", "authorization", "acls"], &error))?;
        }
        Ok(())
    }

    fn check_mirror(&self, file: &Path, mirror: &KafkaMirror) -> Result<(), ManifestError> {
        self.check_name(file, mirror.metadata.name.as_deref())?;
        if let Some(rate) = mirror.spec.bytes_per_second.filter(|rate| *rate < 1) {
            let message = format!("{rate} is out of range; allowed: 1 or more, or omit the field");
            return Err(self.wrong(file, &["spec", "bytesPerSecond"], &message));
        }
        Ok(())
    }

    fn check_schema(&self, file: &Path, schema: &KafkaSchema) -> Result<(), ManifestError> {
        self.check_name(file, schema.metadata.name.as_deref())?;
        let (field, message) = match (&schema.spec.topic, &schema.spec.subject, schema.spec.part) {
            (Some(_), Some(_), _) => {
                ("subject", "spec.topic already determines the subject; remove one of the two".to_owned())
            }
            (None, _, Some(_)) => ("part", "requires spec.topic".to_owned()),
            (Some(topic), None, _) => match names::check_topic_name(topic) {
                Ok(()) => return Ok(()),
                Err(error) => ("topic", error.to_string()),
            },
            (None, _, None) => return Ok(()),
        };
        Err(self.wrong(file, &["spec", field], &message))
    }

    fn check_shared_quotas(&self, file: &Path, shared: &SharedQuotas) -> Result<(), ManifestError> {
        self.check_quotas(file, &["spec", "quotas", "users"], shared.users.as_ref())?;
        for (field, clients) in [("clients", &shared.clients), ("clientsOfUsers", &shared.clients_of_users)] {
            for (client, quotas) in clients {
                self.check_quotas(file, &["spec", "quotas", field, client], Some(quotas))?;
            }
        }
        Ok(())
    }

    fn check_quotas(
        &self,
        file: &Path,
        field: &[&str],
        quotas: Option<&Quotas>,
    ) -> Result<(), ManifestError> {
        let Some(Value::Object(quotas)) = quotas.and_then(|quotas| serde_json::to_value(quotas).ok()) else {
            return Ok(());
        };
        for (name, value) in &quotas {
            // A byte rate of 0 would block clients entirely.
            let least = if value.is_f64() { 0.0 } else { 1.0 };
            if value.as_f64().is_none_or(|value| value < least) {
                let message = format!("{value} is out of range; allowed: {least} or more");
                return Err(self.wrong(file, &[field, &[name]].concat(), &message));
            }
        }
        Ok(())
    }

    /// Parses a Secret and merges `stringData` into `data`, as the API server does.
    fn secret(&self, file: &Path, value: &Value) -> Result<Secret, ManifestError> {
        let mut secret: Secret = self.object(file, value)?;
        self.check_name(file, secret.metadata.name.as_deref())?;
        let texts = secret.string_data.take().unwrap_or_default();
        let texts = texts.into_iter().map(|(key, text)| (key, ByteString(text.into_bytes())));
        secret.data.get_or_insert_default().extend(texts);
        Ok(secret)
    }

    fn check_name(&self, file: &Path, name: Option<&str>) -> Result<(), ManifestError> {
        let label = |label: &str| {
            let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
            !label.is_empty() && label.chars().all(inner) && !label.starts_with('-') && !label.ends_with('-')
        };
        let name = name.unwrap_or_default();
        if name.len() <= 253 && name.split('.').all(label) {
            return Ok(());
        }
        let message = format!(
            "'{name}' is not a valid Kubernetes object name; allowed: lower-case letters, digits, '-' and '.'. A \
             topic with another name needs spec.topicName"
        );
        Err(self.wrong(file, &["metadata", "name"], &message))
    }

    fn check_config(
        &self,
        file: &Path,
        field: &[&str],
        config: &Config,
        check: impl Fn(&str, &str) -> Result<(), SettingError>,
    ) -> Result<(), ManifestError> {
        for (name, value) in config {
            check(name, value.as_str())
                .map_err(|error| self.wrong(file, &[field, &[name]].concat(), &error.to_string()))?;
        }
        Ok(())
    }

    fn wrong(&self, file: &Path, field: &[&str], message: &str) -> ManifestError {
        let line = self.lines_before + self.line_of(field);
        ManifestError {
            file: file.to_owned(),
            line,
            field: field.last().map_or_else(String::new, |_| format!("{}: ", field.join("."))),
            message: message.to_owned(),
        }
    }
}

/// Fields in which Milena's first release ignored unknown keys. They are still ignored, so that existing
/// manifests remain valid.
const LENIENT_FIELDS: [&str; 3] = ["storage", "resources", "pod"];

/// Explains an invisible or easily overlooked mistake in a line that is not valid YAML.
fn syntax_hint(line: &str) -> Option<&'static str> {
    const INVISIBLE_MISTAKES: &[(&str, &str)] = &[
        ("\t", "there is a tab where YAML requires spaces"),
        ("\u{a0}", "there is a no-break space where YAML requires a regular space"),
        ("```", "``` is Markdown, not YAML"),
    ];
    INVISIBLE_MISTAKES.iter().find(|(text, _)| line.contains(text)).map(|(_, what)| *what)
}

/// Returns the spec fields of a kind, for error messages.
fn known_fields(kind: &str) -> &'static [&'static str] {
    match kind {
        "KafkaTopic" => &["cluster", "topicName", "partitions", "replicas", "config"],
        "KafkaUser" => {
            &["cluster", "userName", "authentication", "authorization", "quotas", "quotasByClient"]
        }
        "KafkaSchema" => &[
            "cluster",
            "topic",
            "part",
            "subject",
            "type",
            "schema",
            "references",
            "compatibility",
            "normalize",
        ],
        "KafkaMirror" => &[
            "cluster",
            "source",
            "topics",
            "groups",
            "transactionalIds",
            "serving",
            "bytesPerSecond",
            "keepSourceInStep",
            "skipChecks",
        ],
        _ => &[
            "brokers",
            "storage",
            "config",
            "configByBroker",
            "configByGroup",
            "listeners",
            "authorization",
            "quotas",
            "zookeeper",
            "schemaRegistry",
            "resources",
            "pod",
            "image",
            "upgrade",
            "namespaces",
            "balance",
            "zones",
            "objectStorage",
            "restoreFrom",
            "copyOf",
        ],
    }
}

#[cfg(test)]
mod tests;
