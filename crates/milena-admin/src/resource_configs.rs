//! Describes and alters the configs of topics, brokers and groups.

mod defaults;
mod deletion;
mod durability;

use std::collections::{BTreeMap, HashMap};

use futures::future::join_all;
use kafka_protocol::{
    messages::{
        DescribeConfigsRequest, IncrementalAlterConfigsRequest,
        describe_configs_request::DescribeConfigsResource,
        describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsSynonym},
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
    protocol::StrBytes,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{Cluster, Error, Resource, Result};

/// Topic configs that Milena describes as read-only only so that MirrorMaker 2 does not copy them.
const ALTERABLE_TOPIC_CONFIGS: [&str; 8] = [
    "confluent.key.schema.validation",
    "confluent.key.subject.name.strategy",
    "confluent.value.schema.validation",
    "confluent.value.subject.name.strategy",
    "milena.acks.mode",
    "milena.replica.skip.history",
    "milena.replication.transport",
    "milena.retention.mode",
];

/// A resource that has configs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigResource {
    /// The topic with this name.
    Topic(String),
    /// The broker with this id.
    Broker(i32),
    /// The log levels of a broker, by module.
    LogLevels(i32),
    /// The cluster-wide defaults for all brokers.
    Brokers,
    /// The consumer group with this group id.
    Group(String),
}

impl ConfigResource {
    pub(crate) fn kind(&self) -> i8 {
        match self {
            ConfigResource::Topic(_) => 2,
            ConfigResource::Broker(_) | ConfigResource::Brokers => 4,
            ConfigResource::LogLevels(_) => 8,
            ConfigResource::Group(_) => 32,
        }
    }

    pub(crate) fn name(&self) -> StrBytes {
        StrBytes::from_string(match self {
            ConfigResource::Topic(name) | ConfigResource::Group(name) => name.clone(),
            ConfigResource::Broker(id) | ConfigResource::LogLevels(id) => id.to_string(),
            ConfigResource::Brokers => String::new(),
        })
    }
}

impl std::fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        crate::Resource::from(self).fmt(f)
    }
}

/// A config entry with its effective value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Setting {
    /// The config key.
    pub name: String,
    /// The value, or `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// The source of the value.
    pub source: Source,
    /// The default value, if the cluster reports it.
    pub default: Option<String>,
    /// Whether the config is sensitive, in which case brokers never return its value.
    pub secret: bool,
    /// Whether the config cannot be changed at runtime.
    pub read_only: bool,
    /// The documentation from the broker.
    pub documentation: Option<String>,
}

/// The source of a config value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// The value is set on the topic.
    Topic,
    /// The value is set dynamically for this one broker.
    Broker,
    /// The value is set dynamically as the default for all brokers.
    Brokers,
    /// A static broker config, from a file or the command line.
    File,
    /// The value is set on the group.
    Group,
    /// The built-in default.
    Default,
    /// The broker reported a config source that this client does not recognize.
    Unknown,
}

impl Source {
    fn new(code: i8) -> Source {
        match code {
            1 => Source::Topic,
            2 => Source::Broker,
            3 => Source::Brokers,
            4 => Source::File,
            5 => Source::Default,
            8 => Source::Group,
            _ => Source::Unknown,
        }
    }
}

impl Setting {
    /// Returns true if the config was set explicitly.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        !matches!(self.source, Source::Default | Source::Unknown)
    }

    fn new(resource: &ConfigResource, setting: DescribeConfigsResourceResult) -> Setting {
        let is_alterable = matches!(resource, ConfigResource::Topic(_))
            && ALTERABLE_TOPIC_CONFIGS.contains(&setting.name.as_str());
        let default = |synonym: &&DescribeConfigsSynonym| Source::new(synonym.source) == Source::Default;
        let default = setting.synonyms.iter().find(default).and_then(|synonym| synonym.value.as_deref());
        let value = setting.value.as_deref().map(ToOwned::to_owned);
        let source = Source::new(setting.config_source);
        Setting {
            name: setting.name.to_string(),
            default: if source == Source::Default { value.clone() } else { default.map(ToOwned::to_owned) },
            value,
            source,
            secret: setting.is_sensitive,
            read_only: setting.read_only && !is_alterable,
            documentation: setting.documentation.as_deref().map(ToOwned::to_owned),
        }
    }
}

impl Cluster {
    /// Returns the configs of each resource, sorted by key and limited to `names` if given. Broker configs
    /// come from that broker.
    ///
    /// # Errors
    /// Fails if a resource does not exist, or the user may not describe its configs.
    pub async fn settings(
        &self,
        resources: &[ConfigResource],
        names: Option<&[&str]>,
    ) -> Result<BTreeMap<ConfigResource, Vec<Setting>>> {
        let mut shares: BTreeMap<Option<i32>, Vec<&ConfigResource>> = BTreeMap::new();
        for resource in resources {
            let broker = if let ConfigResource::Broker(id) | ConfigResource::LogLevels(id) = resource {
                Some(*id)
            } else {
                None
            };
            shares.entry(broker).or_default().push(resource);
        }
        let keys =
            names.map(|names| names.iter().map(|name| StrBytes::from_string((*name).to_owned())).collect());
        let query = async |broker: Option<i32>, share: &[&ConfigResource]| {
            let wanted = |resource: &&ConfigResource| {
                DescribeConfigsResource::default()
                    .with_resource_type(resource.kind())
                    .with_resource_name(resource.name())
                    .with_configuration_keys(keys.clone())
            };
            let connection = match broker {
                Some(broker) => self.broker(broker).await?,
                None => self.any_broker().await?,
            };
            let documented = connection.version::<DescribeConfigsRequest>(i16::MAX)? >= 3;
            let request = DescribeConfigsRequest::default()
                .with_resources(share.iter().map(wanted).collect())
                .with_include_synonyms(true)
                .with_include_documentation(documented);
            Ok::<_, Error>(connection.ask(&request, i16::MAX).await?.results)
        };
        let responses = shares.iter().map(|(broker, share)| self.retry(|| query(*broker, share)));
        let mut reported = HashMap::new();
        for response in join_all(responses).await {
            for result in response? {
                reported.insert((result.resource_type, result.resource_name.clone()), result);
            }
        }
        let mut found = BTreeMap::new();
        for resource in resources {
            let missing = || Error::Missing(resource.into());
            let result = reported.remove(&(resource.kind(), resource.name())).ok_or_else(missing)?;
            let checked =
                Error::check(result.error_code, result.error_message.as_deref(), || Resource::from(resource));
            match checked {
                Err(error) if error.is_unknown_topic() => return Err(missing()),
                checked => checked?,
            }
            let mut settings: Vec<_> =
                result.configs.into_iter().map(|config| Setting::new(resource, config)).collect();
            settings.sort_unstable_by(|one, other| one.name.cmp(&other.name));
            found.insert(resource.clone(), settings);
        }
        Ok(found)
    }

    /// Returns all configs of one resource, sorted by key, with their defaults.
    ///
    /// # Errors
    /// Fails if the resource does not exist, or the user may not describe its configs.
    pub async fn settings_with_defaults(&self, of: &ConfigResource) -> Result<Vec<Setting>> {
        let mut settings =
            self.settings(std::slice::from_ref(of), None).await?.remove(of).unwrap_or_default();
        if matches!(of, ConfigResource::Topic(_)) {
            defaults::add_defaults(&mut settings, self).await;
        }
        Ok(settings)
    }

    /// Reads the read-only config `setting`, in which Milena brokers expose a JSON list. Returns the list for
    /// each resource, keyed by resource name. Other Kafka brokers return no lists. If `broker` is `None`,
    /// queries any broker.
    pub(crate) async fn json_lists<T: DeserializeOwned>(
        &self,
        broker: impl Into<Option<i32>>,
        resources: Vec<ConfigResource>,
        setting: &'static str,
    ) -> Result<BTreeMap<String, Vec<T>>> {
        let wanted = |resource: ConfigResource| {
            DescribeConfigsResource::default()
                .with_resource_type(resource.kind())
                .with_resource_name(resource.name())
                .with_configuration_keys(Some(vec![StrBytes::from_static_str(setting)]))
        };
        // Configs that hold a JSON list have no synonyms, so Milena gives `include_synonyms` another meaning
        // for them: it asks the broker to add the optional fields to each list entry.
        let request = DescribeConfigsRequest::default()
            .with_resources(resources.into_iter().map(wanted).collect())
            .with_include_synonyms(true);
        let mut lists = BTreeMap::new();
        let (connection, requested) = match broker.into() {
            Some(broker) => (self.broker(broker).await?, ConfigResource::Broker(broker)),
            None => (self.any_broker().await?, ConfigResource::Brokers),
        };
        for result in connection.ask(&request, i16::MAX).await?.results {
            Error::check(result.error_code, result.error_message.as_deref(), || Resource::from(&requested))?;
            let config = result.configs.into_iter().find(|config| config.name.as_str() == setting);
            let Some(json) = config.and_then(|config| config.value) else { continue };
            let list = serde_json::from_str(&json)
                .map_err(|error| Error::Malformed { what: setting.to_owned(), reason: error.to_string() })?;
            lists.insert(result.resource_name.to_string(), list);
        }
        Ok(lists)
    }

    /// Alters configs incrementally. A value of `None` resets a config to its default.
    ///
    /// # Errors
    /// Fails if the cluster rejects a key or value, in which case nothing changes.
    pub async fn change_settings(
        &self,
        resource: &ConfigResource,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<()> {
        self.alter_configs(resource, changes, false).await
    }

    /// Checks that the user has the AlterConfigs permission on the cluster, without changing anything.
    ///
    /// # Errors
    /// Fails if the user lacks it, or if the cluster is unreachable.
    pub async fn check_may_alter_configs(&self) -> Result<()> {
        self.alter_configs(&ConfigResource::Brokers, &BTreeMap::new(), true).await
    }

    async fn alter_configs(
        &self,
        resource: &ConfigResource,
        changes: &BTreeMap<String, Option<String>>,
        validate_only: bool,
    ) -> Result<()> {
        let change = |(name, value): (&String, &Option<String>)| {
            AlterableConfig::default()
                .with_name(StrBytes::from_string(name.clone()))
                .with_config_operation(i8::from(value.is_none()))
                .with_value(value.clone().map(StrBytes::from_string))
        };
        let changed = AlterConfigsResource::default()
            .with_resource_type(resource.kind())
            .with_resource_name(resource.name())
            .with_configs(changes.iter().map(change).collect());
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![changed])
            .with_validate_only(validate_only);
        self.retry(async || {
            let response = match resource {
                ConfigResource::Broker(id) | ConfigResource::LogLevels(id) => {
                    self.ask(*id, &request, i16::MAX).await?
                }
                _ => self.ask_controller(&request, i16::MAX).await?,
            };
            for reply in response.responses {
                Error::check(reply.error_code, reply.error_message.as_deref(), || Resource::from(resource))?;
            }
            Ok(())
        })
        .await
    }
}
