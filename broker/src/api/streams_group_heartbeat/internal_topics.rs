//! Creates missing changelog and repartition topics, with the permissions of the member whose heartbeat needs
//! them.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        TopicName,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
    },
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{
    log::streams::InternalTopic,
    streams::{Heartbeat, HeartbeatRequest, StatusCode},
};
use milena_mirror_io::Mirrors;
use tokio::time::timeout;

use crate::api::{Call, create_topics, strings::text};

/// Time that a heartbeat waits for creation errors to report. Creation continues in the background
/// afterwards.
const WAIT: Duration = Duration::from_secs(1);
/// Maximum number of topic creation errors that a heartbeat's status lists. Further errors are only counted.
const NAMED_FAILURES: usize = 3;

/// Creates the topics that the heartbeat found missing, and adds any errors to its status.
pub(crate) async fn create(call: &Call, mirrors: &Arc<Mirrors>, heartbeat: &mut Heartbeat) {
    let topics = std::mem::take(&mut heartbeat.missing_topics);
    let status = heartbeat.status.iter_mut().find(|status| status.code == StatusCode::MissingInternalTopics);
    let Some(status) = status else { return };
    let forbidden =
        forbidden(call, topics.iter().map(|topic| topic.name.as_str()).collect()).await.join(", ");
    if !forbidden.is_empty() {
        status.detail = format!("{}; Unauthorized to CREATE on topics {forbidden}.", status.detail);
        return;
    }
    let work = tokio::spawn(create_all(call.clone(), mirrors.clone(), topics, !heartbeat.creates_topics));
    let Ok(Ok(mut failures)) = timeout(WAIT, work).await else { return };
    if !failures.is_empty() {
        let more = failures.len().saturating_sub(NAMED_FAILURES);
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        failures.truncate(NAMED_FAILURES);
        status.detail = format!("{}; Creation failed: {}{more}.", status.detail, failures.join(", "));
    }
}

/// Returns whether the heartbeat may be proxied to a mirror's source cluster. That cluster would create the
/// group's missing internal topics with the mirror's credentials, so this broker must check that the client
/// itself may create them.
pub(crate) async fn may_create_topics_at_source(
    call: &Call,
    mirrors: &Mirrors,
    member: &HeartbeatRequest,
) -> bool {
    let Some(topology) = &member.topology else { return true };
    if !mirrors.relay.follows_group(&member.group_id) {
        return true;
    }
    let (image, mut missing) = (call.node.view().image.clone(), Vec::new());
    for part in &topology.subtopologies {
        let names = part.changelogs.iter().chain(&part.repartition_sources).map(|topic| topic.name.as_str());
        missing.extend(names.filter(|name| image.topic(name).is_none()));
    }
    forbidden(call, missing).await.is_empty()
}

/// Returns the topics that the client may not create.
async fn forbidden<'a>(call: &Call, mut names: Vec<&'a str>) -> Vec<&'a str> {
    let (create, kind) = (AclOperation::Create, AclResourceType::Topic);
    if names.is_empty() || call.is_allowed_on_cluster(create).await {
        return Vec::new();
    }
    call.prefetch_permissions(create, kind, names.iter().copied()).await;
    names.retain(|name| !call.is_allowed(create, kind, name));
    names
}

/// Creates the topics. Returns a message for each one that failed.
async fn create_all(
    call: Call,
    mirrors: Arc<Mirrors>,
    topics: Vec<InternalTopic>,
    check_only: bool,
) -> Vec<String> {
    let topics: Vec<CreatableTopic> = topics.into_iter().map(creatable).collect();
    let mut jobs = Vec::new();
    for topic in &topics {
        jobs.push(create_topics::create(&call, &mirrors, topic, check_only, Duration::ZERO));
    }
    let outcomes = join_all(jobs).await;
    // Two errors are harmless. A timeout is expected, because the creation does not wait for partition
    // leaders. A topic may already exist because another group member created it first.
    let harmless = [ResponseError::RequestTimedOut, ResponseError::TopicAlreadyExists];
    let mut failures = Vec::new();
    for (outcome, topic) in outcomes.into_iter().zip(&topics) {
        if let Some(refusal) = outcome.err().filter(|refusal| !harmless.contains(&refusal.code)) {
            failures.push(format!("{} ({})", topic.name.as_str(), refusal.message));
        }
    }
    failures
}

fn creatable(topic: InternalTopic) -> CreatableTopic {
    let config = |(name, value): (String, String)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    };
    CreatableTopic::default()
        .with_name(TopicName(text(topic.name)))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(if topic.replication_factor == 0 { -1 } else { topic.replication_factor })
        .with_configs(topic.configs.into_iter().map(config).collect())
}
