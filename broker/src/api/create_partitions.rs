//! CreatePartitions: increases a topic's partition count.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{
        CreatePartitionsRequest, CreatePartitionsResponse, create_partitions_request::CreatePartitionsTopic,
        create_partitions_response::CreatePartitionsTopicResult,
    },
    protocol::StrBytes,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::{Refusal, Scope};
use milena_crds::moves::Moves;
use milena_mirror_io::{Mirrors, TopicProxy};
use milena_node::{assignments, audit::is_change_stored, auth::authorization::unauthorized, topics};

use super::{Call, create_topics::ids, duplicates::reject_duplicates, request_wait};

/// Handles CreatePartitions.
pub(crate) async fn handle(
    call: &Call,
    mirrors: &Mirrors,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let (wait, validate_only) = (request_wait(request.timeout_ms), request.validate_only);
    let topics = reject_duplicates(request.topics, |topic| topic.name.clone());
    let jobs = topics.into_iter().map(|(topic, unique)| async move {
        let response = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
        let result = match unique {
            Ok(()) => grow(call, mirrors, &topic, validate_only, wait).await,
            duplicate => duplicate,
        };
        match result {
            Ok(()) => response,
            Err(refusal) => response
                .with_error_code(refusal.code.code())
                .with_error_message(Some(StrBytes::from_string(refusal.message))),
        }
    });
    CreatePartitionsResponse::default().with_results(call.join_all(jobs).await)
}

async fn grow(
    call: &Call,
    mirrors: &Mirrors,
    requested: &CreatePartitionsTopic,
    validate_only: bool,
    wait: Duration,
) -> Result<(), Refusal> {
    if !call.authorize(AclOperation::Alter, AclResourceType::Topic, &requested.name).await {
        return Err(unauthorized(AclResourceType::Topic));
    }
    call.node.catch_up(Scope::Topics).await?;
    let passage = TopicProxy::open(mirrors, &requested.name, wait).await?;
    let view = call.node.view();
    let topic = view.image.topic(&requested.name).ok_or_else(|| {
        let message = format!("There is no topic '{}'.", &*requested.name);
        Refusal::new(ResponseError::UnknownTopicOrPartition, message)
    })?;
    topics::check_growth(topic, requested.count)?;
    let assignment = match &requested.assignments {
        None => Moves::default(),
        Some(all) => {
            let all = all.iter().map(|one| ids(&one.broker_ids)).collect();
            assignments::check_added_partitions(&view.image, topic, requested.count, all)?
        }
    };
    call.record_partition_mutations(requested.count.saturating_sub(topic.partition_count()))?;
    if validate_only {
        return match passage {
            Some(passage) => passage.grow(requested.count, true).await,
            None => Ok(()),
        };
    }
    let grown = match passage {
        Some(passage) => passage.grow(requested.count, false).await,
        None => topics::grow(&call.node, topic, requested.count, assignment, wait).await,
    };
    if is_change_stored(&grown) {
        let change = format!("{} partitions", requested.count);
        call.audit_change(AclOperation::Alter, format_args!("topic/{}", topic.name), Some(change));
    }
    grown
}
