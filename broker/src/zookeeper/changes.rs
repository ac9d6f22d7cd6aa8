//! Applies ZooKeeper clients' changes through the control plane, like the equivalent Kafka requests.

use std::{fmt::Display, net::SocketAddr, time::Duration};

use kafka_protocol::ResponseError;
use milena_auth::{Principal, acl::AclOperation};
use milena_control::{ConfigChanges, Refusal, Scope as Metadata};
use milena_crds::{configs, configs::Scope};
use milena_node::{
    assignments,
    audit::{broker_object_name, is_change_stored, shown},
    node::Node,
    topics,
    topics::TopicRequest,
};
use milena_zookeeper::{Assignment, ClusterChange, Code, Config};
use tracing::info;

use super::cluster_view::to_settings;

/// Maximum time to wait for an accepted change to appear in this broker's metadata. If the response took
/// longer, a ZooKeeper client with a 4-second session timeout would consider the server dead.
const WAIT: Duration = Duration::from_millis(2500);

/// An anonymous client and the broker that serves it.
#[derive(Clone, Copy)]
struct Caller<'a> {
    node: &'a Node,
    from: SocketAddr,
}

impl Caller<'_> {
    /// Writes a change to the audit log.
    fn changed(&self, operation: AclOperation, object: impl Display, change: Option<impl Display>) {
        self.node.trail.changed(&Principal::anonymous(), self.from, operation, object, change);
    }

    /// Returns `done`, the result of a topic change, and writes the change to the audit log if the control
    /// plane stored it.
    fn changed_topic(
        &self,
        done: Result<(), Refusal>,
        operation: AclOperation,
        name: &str,
        partitions: Option<&Assignment>,
    ) -> Result<(), Refusal> {
        if is_change_stored(&done) {
            let change = partitions.map(|partitions| format!("{} partitions", partitions.len()));
            self.changed(operation, format_args!("topic/{name}"), change);
        }
        done
    }
}

/// Applies a change, and waits until it is visible in the metadata.
///
/// # Errors
/// The closest ZooKeeper error code. The details are logged, because the protocol cannot carry them.
pub(crate) async fn apply_change(node: &Node, change: &ClusterChange, from: SocketAddr) -> Result<(), Code> {
    let by = Caller { node, from };
    let done = match change {
        ClusterChange::CreateTopic(name, assignment, config) => {
            create_topic(by, name, assignment, config).await
        }
        ClusterChange::GrowTopic(name, assignment) => grow_topic(by, name, assignment).await,
        ClusterChange::ConfigureTopic(name, config) => configure_topic(by, name, config).await,
        ClusterChange::ConfigureBrokers(id, config) => configure_brokers(by, *id, config).await,
        ClusterChange::DeleteTopic(name) => delete_topic(by, name).await,
    };
    match done {
        Ok(()) => Ok(()),
        // The change was accepted and is still in progress.
        Err(refusal) if refusal.code == ResponseError::RequestTimedOut => Ok(()),
        Err(refusal) => {
            let code = code(refusal.code);
            info!(reason = refusal.message, answer = %code, "rejected a ZooKeeper client's request");
            Err(code)
        }
    }
}

/// Maps a Kafka error to the closest ZooKeeper error code.
fn code(error: ResponseError) -> Code {
    match error {
        ResponseError::TopicAlreadyExists => Code::NodeExists,
        ResponseError::UnknownTopicOrPartition | ResponseError::UnknownTopicId => Code::NoNode,
        ResponseError::InvalidTopicException
        | ResponseError::InvalidPartitions
        | ResponseError::InvalidReplicationFactor
        | ResponseError::InvalidReplicaAssignment
        | ResponseError::InvalidConfig
        | ResponseError::InvalidRequest => Code::BadArguments,
        ResponseError::PolicyViolation
        | ResponseError::TopicAuthorizationFailed
        | ResponseError::ClusterAuthorizationFailed => Code::NoAuth,
        _ => Code::SystemError,
    }
}

async fn create_topic(
    by: Caller<'_>,
    name: &str,
    assignment: &Assignment,
    config: &Config,
) -> Result<(), Refusal> {
    let request = TopicRequest {
        name: name.to_owned(),
        assignment: assignment.iter().map(|(index, replicas)| (*index, replicas.clone())).collect(),
        config: to_settings(config),
        ..TopicRequest::default()
    };
    let made = topics::create(by.node, topics::check_new(by.node, request)?, WAIT).await.map(drop);
    by.changed_topic(made, AclOperation::Create, name, Some(assignment))
}

async fn grow_topic(by: Caller<'_>, name: &str, assignment: &Assignment) -> Result<(), Refusal> {
    let node = by.node;
    node.catch_up(Metadata::Topics).await?;
    let view = node.view();
    let topic = view.image.topic(name).ok_or_else(|| unknown(name))?;
    let count = i32::try_from(assignment.len()).unwrap_or(i32::MAX);
    topics::check_growth(topic, count)?;
    let new = assignment.range(topic.partition_count()..).map(|(_, replicas)| replicas.clone()).collect();
    let new = assignments::check_added_partitions(&view.image, topic, count, new)?;
    let grown = topics::grow(node, topic, count, new, WAIT).await;
    by.changed_topic(grown, AclOperation::Alter, name, Some(assignment))
}

async fn configure_topic(by: Caller<'_>, name: &str, config: &Config) -> Result<(), Refusal> {
    let node = by.node;
    let wanted = to_settings(config);
    configs::check_topic_config(&wanted)
        .map_err(|error| Refusal::new(ResponseError::InvalidConfig, error.to_string()))?;
    node.catch_up(Metadata::TopicConfig(name)).await?;
    let view = node.view();
    let topic = view.image.topic(name).ok_or_else(|| unknown(name))?;
    topics::check_schemas_config(name, Some(&topic.config), &wanted)?;
    let changes = replaced(&topic.config, &wanted);
    if changes.is_empty() {
        return Ok(());
    }
    node.control.alter_topic(name, changes.clone()).await?;
    by.changed(AclOperation::AlterConfigs, format_args!("topic/{name}"), Some(shown(&changes)));
    // Wait until this broker sees the new config. A timeout is not an error, because the control plane has
    // already accepted the change.
    let id = topic.id;
    node.wait_for(WAIT, |view| (view.image.topic_by_id(id)?.config == wanted).then_some(())).await;
    Ok(())
}

async fn configure_brokers(by: Caller<'_>, id: Option<i32>, config: &Config) -> Result<(), Refusal> {
    let node = by.node;
    let scope = if id.is_some() { Scope::OneBroker } else { Scope::AllBrokers };
    node.catch_up(Metadata::ClusterConfig).await?;
    let view = node.view();
    if let Some(id) = id.filter(|id| !view.image.brokers.contains_key(id)) {
        return Err(Refusal::new(ResponseError::InvalidRequest, format!("There is no broker {id}.")));
    }
    let own = |view: &milena_replicas::View| match id {
        Some(id) => view.image.settings.own.get(&id).cloned().unwrap_or_default(),
        None => view.image.settings.all.clone(),
    };
    let wanted = config.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
    let changes = replaced(&own(&view), &wanted);
    for (name, value) in &changes {
        let check = |value: &String| configs::check_dynamic(scope, name, value);
        value
            .as_ref()
            .map_or(Ok(()), check)
            .map_err(|error| Refusal::new(ResponseError::InvalidConfig, error.to_string()))?;
    }
    if changes.is_empty() {
        return Ok(());
    }
    node.control.alter_brokers(id, changes.clone()).await?;
    by.changed(AclOperation::AlterConfigs, broker_object_name(id), Some(shown(&changes)));
    node.wait_for(WAIT, |view| (own(view) == wanted).then_some(())).await;
    Ok(())
}

/// Returns the changes that turn `now` into `wanted`.
fn replaced(now: &configs::Config, wanted: &configs::Config) -> ConfigChanges {
    let gone = now.keys().filter(|name| !wanted.contains_key(*name)).map(|name| (name.clone(), None));
    let set = wanted.iter().filter(|(name, value)| now.get(*name) != Some(value));
    gone.chain(set.map(|(name, value)| (name.clone(), Some(value.as_str().to_owned())))).collect()
}

async fn delete_topic(by: Caller<'_>, name: &str) -> Result<(), Refusal> {
    let node = by.node;
    // If topic deletion is disabled, succeed without deleting. Kafka's tools expect no error, and print a
    // note that the request then has no impact.
    if !node.config().delete_topics {
        info!(
            topic = name,
            "ignoring a topic deletion by a ZooKeeper client because delete.topic.enable is false"
        );
        return Ok(());
    }
    node.catch_up(Metadata::Topics).await?;
    let view = node.view();
    let topic = view.image.topic(name).ok_or_else(|| unknown(name))?;
    milena_mirror_io::check_topic_deletion(&view.image, name)?;
    topics::check_deletion(node, name, false)?;
    let deleted = topics::delete(node, topic.id, WAIT).await;
    by.changed_topic(deleted, AclOperation::Delete, name, None)
}

fn unknown(name: &str) -> Refusal {
    Refusal::new(ResponseError::UnknownTopicOrPartition, format!("There is no topic '{name}'."))
}
