//! Requests that describe and change topics at the source.

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::{
    messages::{
        AlterConfigsRequest, CreatePartitionsRequest, CreateTopicsRequest, DescribeConfigsRequest,
        IncrementalAlterConfigsRequest, MetadataRequest, TopicName, alter_configs_request as replace,
        create_partitions_request::CreatePartitionsTopic, create_topics_request::CreatableTopic,
        describe_configs_request::DescribeConfigsResource, incremental_alter_configs_request as edit,
        metadata_request::MetadataRequestTopic,
    },
    protocol::StrBytes,
};
use milena_admin::{Cluster, Error, KafkaError, Resource, Result, Topics};
use milena_control::ConfigChanges;
use milena_mirror::topics::{Listing, configs::SourceConfigs};

/// A read-only topic config through which Milena reports the id of the cluster that it syncs the topic with.
pub const PEER_SETTING: &str = "milena.mirror.source";
/// The resource type of topics.
const TOPIC: i8 = 2;
/// Time that the source may take to create or delete a topic. It is shorter than the connection's response
/// timeout.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Converts a string to the protocol's string type.
pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Converts a string to the protocol's topic name type.
pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// Returns the timeout for requests that change the source, in milliseconds.
pub(crate) fn change_timeout_ms() -> i32 {
    i32::try_from(CHANGE_TIMEOUT.as_millis()).unwrap_or(i32::MAX)
}

/// Converts a nonzero error code to an error about `what`.
pub(crate) fn check(code: i16, message: Option<&str>, what: &str) -> Result<()> {
    KafkaError::new(code, message)
        .map_or(Ok(()), |error| Err(Error::Refused { resource: Resource::Other(what.to_owned()), error }))
}

/// Returns whether a request may succeed if it is retried.
pub(crate) fn is_transient(error: &Error) -> bool {
    error.is_retriable() || matches!(error, Error::Connect { .. } | Error::Lost { .. })
}

/// Returns the single result of a request for one resource.
pub(crate) fn only<T>(responses: impl IntoIterator<Item = T>) -> Result<T> {
    responses
        .into_iter()
        .next()
        .ok_or_else(|| Error::Missing(Resource::Other("response from the source".to_owned())))
}

/// Lists all topics that the mirror's principal may describe.
pub(crate) async fn list_topics(source: &Cluster) -> Result<Listing> {
    Ok(Listing::of(&source.metadata(&Topics::All).await?))
}

/// Builds a Metadata request for these topics.
pub(crate) fn metadata_of<'a>(names: impl IntoIterator<Item = &'a str>, may_create: bool) -> MetadataRequest {
    let topics =
        names.into_iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
    MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(may_create)
}

/// Returns each topic's configs, or the error for that topic. If `key` is set, only that config is requested.
pub(crate) async fn describe_configs(
    source: &Cluster,
    names: &[&str],
    key: Option<&'static str>,
) -> Result<BTreeMap<String, Result<SourceConfigs>>> {
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let resource = |name: &&str| {
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(name))
            .with_configuration_keys(key.map(|key| vec![StrBytes::from_static_str(key)]))
    };
    let request = DescribeConfigsRequest::default().with_resources(names.iter().map(resource).collect());
    let results = match source.ask_any(&request, i16::MAX).await {
        Ok(response) => response.results,
        // Some sources, such as Event Hubs, do not support DescribeConfigs.
        Err(error @ Error::Unsupported { .. }) => {
            return Ok(names.iter().map(|name| ((*name).to_owned(), Err(error.clone()))).collect());
        }
        Err(error) => return Err(error),
    };
    let described = results.into_iter().map(|result| {
        let checked = check(result.error_code, result.error_message.as_deref(), &result.resource_name);
        (result.resource_name.to_string(), checked.map(|()| SourceConfigs::of(&result.configs)))
    });
    Ok(described.collect())
}

/// Returns the configs of one topic.
pub(crate) async fn configs_of(source: &Cluster, name: &str) -> Result<SourceConfigs> {
    only(describe_configs(source, &[name], None).await?.into_values())?
}

/// Returns whether the source is a Milena cluster that syncs the topic with this cluster. Mirroring it would
/// create a loop.
pub(crate) async fn mirrors_this_cluster(source: &Cluster, name: &str, our_id: &str) -> Result<bool> {
    let response = describe_configs(source, &[name], Some(PEER_SETTING)).await?;
    let mut peers = response.values().flatten().filter_map(|settings| settings.0.get(PEER_SETTING));
    Ok(peers.any(|peer| peer.value.contains(our_id)))
}

/// Changes a topic's configs at the source. `now` holds the topic's current configs there.
pub(crate) async fn alter_configs(
    source: &Cluster,
    name: &str,
    (now, changes): (&SourceConfigs, &ConfigChanges),
    validate_only: bool,
) -> Result<()> {
    let controller = source.controller().await?;
    if controller.version::<IncrementalAlterConfigsRequest>(i16::MAX).is_ok() {
        let change = |(name, value): (&String, &Option<String>)| {
            edit::AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(i8::from(value.is_none()))
                .with_value(value.as_deref().map(text))
        };
        let resource = edit::AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(name))
            .with_configs(changes.iter().map(change).collect());
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(validate_only);
        let response = only(controller.ask(&request, i16::MAX).await?.responses)?;
        return check(response.error_code, response.error_message.as_deref(), name);
    }
    // Before Kafka 2.3 there is only AlterConfigs, which resets every config that the request omits.
    let mut all: ConfigChanges =
        now.own().into_iter().map(|(name, value)| (name, Some(value.to_string()))).collect();
    all.extend(changes.clone());
    let set = |(name, value): (&String, &Option<String>)| {
        Some(
            replace::AlterableConfig::default().with_name(text(name)).with_value(Some(text(value.as_ref()?))),
        )
    };
    let resource = replace::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configs(all.iter().filter_map(set).collect());
    let request =
        AlterConfigsRequest::default().with_resources(vec![resource]).with_validate_only(validate_only);
    let response = only(controller.ask(&request, i16::MAX).await?.responses)?;
    check(response.error_code, response.error_message.as_deref(), name)
}

/// Creates a topic.
pub(crate) async fn create_topic(source: &Cluster, topic: CreatableTopic, validate_only: bool) -> Result<()> {
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(change_timeout_ms())
        .with_validate_only(validate_only);
    let response = only(source.ask_controller(&request, i16::MAX).await?.topics)?;
    check(response.error_code, response.error_message.as_deref(), &response.name)
}

/// Increases a topic's partition count.
pub(crate) async fn grow_topic(source: &Cluster, name: &str, count: i32, validate_only: bool) -> Result<()> {
    let topic =
        CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(count).with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(change_timeout_ms())
        .with_validate_only(validate_only);
    let response = only(source.ask_controller(&request, i16::MAX).await?.results)?;
    check(response.error_code, response.error_message.as_deref(), name)
}
