//! Settings of topics, brokers and groups: their values, where these come from, and changes.

mod defaults;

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

use crate::{Cluster, Error, Result};

/// What has settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Resource {
    /// A topic.
    Topic(String),
    /// A broker.
    Broker(i32),
    /// The log levels of a broker, by module.
    LogLevels(i32),
    /// All brokers together.
    Brokers,
    /// A group of consumers.
    Group(String),
}

impl Resource {
    fn kind(&self) -> i8 {
        match self {
            Resource::Topic(_) => 2,
            Resource::Broker(_) | Resource::Brokers => 4,
            Resource::LogLevels(_) => 8,
            Resource::Group(_) => 32,
        }
    }

    fn name(&self) -> StrBytes {
        StrBytes::from_string(match self {
            Resource::Topic(name) | Resource::Group(name) => name.clone(),
            Resource::Broker(id) | Resource::LogLevels(id) => id.to_string(),
            Resource::Brokers => String::new(),
        })
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Resource::Topic(name) => write!(f, "topic {name}"),
            Resource::Broker(id) => write!(f, "broker {id}"),
            Resource::LogLevels(id) => write!(f, "log levels of broker {id}"),
            Resource::Brokers => f.write_str("all brokers"),
            Resource::Group(name) => write!(f, "group {name}"),
        }
    }
}

/// A setting as it applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Setting {
    /// Its name.
    pub name: String,
    /// Its value; none where there is none, or it is a secret.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: Source,
    /// What it would be if nobody had set it; none where the cluster does not tell.
    pub default: Option<String>,
    /// Whether it is a secret, whose value is never told.
    pub secret: bool,
    /// Whether it takes a restart, or cannot be changed at all.
    pub read_only: bool,
    /// What it does, as the cluster describes it.
    pub documentation: Option<String>,
}

/// Where a value was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// The topic itself.
    Topic,
    /// This broker's own setting, which changes without a restart.
    Broker,
    /// The same of all brokers.
    Brokers,
    /// The broker's file or command line.
    File,
    /// The group itself.
    Group,
    /// Nobody.
    Default,
    /// The cluster does not say.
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
    /// Whether somebody has set it.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        !matches!(self.source, Source::Default | Source::Unknown)
    }

    fn new(setting: DescribeConfigsResourceResult) -> Setting {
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
            read_only: setting.read_only,
            documentation: setting.documentation.as_deref().map(ToOwned::to_owned),
        }
    }
}

impl Cluster {
    /// The settings of several things, by name; with `names` these alone. Each broker is asked for its own.
    ///
    /// # Errors
    /// One of them does not exist or may not be seen.
    pub async fn settings(
        &self,
        resources: &[Resource],
        names: Option<&[&str]>,
    ) -> Result<BTreeMap<Resource, Vec<Setting>>> {
        let mut shares: BTreeMap<Option<i32>, Vec<&Resource>> = BTreeMap::new();
        for resource in resources {
            let broker =
                if let Resource::Broker(id) | Resource::LogLevels(id) = resource { Some(*id) } else { None };
            shares.entry(broker).or_default().push(resource);
        }
        let keys =
            names.map(|names| names.iter().map(|name| StrBytes::from_string((*name).to_owned())).collect());
        let ask = async |broker: Option<i32>, share: &[&Resource]| {
            let wanted = |resource: &&Resource| {
                DescribeConfigsResource::default()
                    .with_resource_type(resource.kind())
                    .with_resource_name(resource.name())
                    .with_configuration_keys(keys.clone())
            };
            let connection = match broker {
                Some(broker) => self.broker(broker).await?,
                None => self.entrance().await?,
            };
            let documented = connection.version::<DescribeConfigsRequest>(i16::MAX)? >= 3;
            let request = DescribeConfigsRequest::default()
                .with_resources(share.iter().map(wanted).collect())
                .with_include_synonyms(true)
                .with_include_documentation(documented);
            Ok::<_, Error>(connection.ask(&request, i16::MAX).await?.results)
        };
        let answers = shares.iter().map(|(broker, share)| self.persist(|| ask(*broker, share)));
        let mut told = HashMap::new();
        for answer in join_all(answers).await {
            for result in answer? {
                told.insert((result.resource_type, result.resource_name.clone()), result);
            }
        }
        let mut found = BTreeMap::new();
        for resource in resources {
            let missing = || Error::Missing(resource.to_string());
            let result = told.remove(&(resource.kind(), resource.name())).ok_or_else(missing)?;
            let checked =
                Error::check(result.error_code, result.error_message.as_deref(), || resource.to_string());
            match checked {
                Err(error) if error.is_unknown_topic() => return Err(missing()),
                checked => checked?,
            }
            let mut settings: Vec<_> = result.configs.into_iter().map(Setting::new).collect();
            settings.sort_unstable_by(|one, other| one.name.cmp(&other.name));
            found.insert(resource.clone(), settings);
        }
        Ok(found)
    }

    /// All settings of one thing by name, each with its default.
    ///
    /// # Errors
    /// It does not exist or may not be seen.
    pub async fn settings_with_defaults(&self, of: &Resource) -> Result<Vec<Setting>> {
        let mut settings =
            self.settings(std::slice::from_ref(of), None).await?.remove(of).unwrap_or_default();
        if matches!(of, Resource::Topic(_)) {
            defaults::add_defaults(&mut settings, self).await;
        }
        Ok(settings)
    }

    /// The lists that a broker of Milena gives as JSON in a read-only setting, by the resources' names. Other brokers give none.
    /// Without `broker` any is asked.
    pub(crate) async fn json_lists<T: DeserializeOwned>(
        &self,
        broker: impl Into<Option<i32>>,
        resources: Vec<Resource>,
        setting: &'static str,
    ) -> Result<BTreeMap<String, Vec<T>>> {
        let wanted = |resource: Resource| {
            DescribeConfigsResource::default()
                .with_resource_type(resource.kind())
                .with_resource_name(resource.name())
                .with_configuration_keys(Some(vec![StrBytes::from_static_str(setting)]))
        };
        let request =
            DescribeConfigsRequest::default().with_resources(resources.into_iter().map(wanted).collect());
        let mut lists = BTreeMap::new();
        let (connection, asked) = match broker.into() {
            Some(broker) => (self.broker(broker).await?, Resource::Broker(broker)),
            None => (self.entrance().await?, Resource::Brokers),
        };
        for result in connection.ask(&request, i16::MAX).await?.results {
            Error::check(result.error_code, result.error_message.as_deref(), || asked.to_string())?;
            let config = result.configs.into_iter().find(|config| config.name.as_str() == setting);
            let Some(json) = config.and_then(|config| config.value) else { continue };
            let list = serde_json::from_str(&json)
                .map_err(|error| Error::Malformed { what: setting.to_owned(), reason: error.to_string() })?;
            lists.insert(result.resource_name.to_string(), list);
        }
        Ok(lists)
    }

    /// Changes some settings and leaves the others; without a value one goes back to what it is by default.
    ///
    /// # Errors
    /// The cluster refuses a name or a value: then nothing is changed.
    pub async fn change_settings(
        &self,
        resource: &Resource,
        changes: &BTreeMap<String, Option<String>>,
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
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![changed]);
        self.persist(async || {
            let response = match resource {
                Resource::Broker(id) | Resource::LogLevels(id) => self.ask(*id, &request, i16::MAX).await?,
                _ => self.ask_controller(&request, i16::MAX).await?,
            };
            for answer in response.responses {
                Error::check(answer.error_code, answer.error_message.as_deref(), || resource.to_string())?;
            }
            Ok(())
        })
        .await
    }
}
