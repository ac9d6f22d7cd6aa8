//! Authorization of Produce requests.

use kafka_protocol::ResponseError;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_protocol::ProduceRequest;
use milena_records::BatchHeader;

use super::{super::Call, BY_TOPIC_ID};

const WRITE: AclOperation = AclOperation::Write;

/// Returns whether authorizing the request needs a Kubernetes access review, because no RBAC result is cached
/// for one of its topics or for its transactional ID.
pub fn needs_prefetch(call: &Call, request: &ProduceRequest) -> bool {
    call.rights.uses_rbac() && {
        let (topics, id) = (topics(call, request), transactional_id(request));
        call.rights.needs_review(WRITE, AclResourceType::Topic, topics.iter().map(String::as_str))
            || call.rights.needs_review(WRITE, AclResourceType::TransactionalId, id)
    }
}

/// Fetches the request's permissions from Kubernetes.
pub async fn prefetch(call: &Call, request: &ProduceRequest) {
    let topics = topics(call, request);
    call.prefetch_permissions(WRITE, AclResourceType::Topic, topics.iter().map(String::as_str)).await;
    call.prefetch_permissions(WRITE, AclResourceType::TransactionalId, transactional_id(request)).await;
}

pub(super) fn transactional_id(request: &ProduceRequest) -> Option<&str> {
    std::str::from_utf8(&request.transactional_id).ok().filter(|id| !id.is_empty())
}

fn topics(call: &Call, request: &ProduceRequest) -> Vec<String> {
    let view = call.node.view();
    let (mut names, mut topics) = (Vec::new(), request.topics());
    while let Some(topic) = topics.topic() {
        if call.head.api_version >= BY_TOPIC_ID {
            names.extend(view.image.topic_by_id(topic.id).map(|topic| topic.name.to_string()));
        } else {
            names.extend(std::str::from_utf8(&topic.name).map(str::to_owned));
        }
        while topics.partition().is_some() {}
    }
    names
}

/// Checks that a producer that sends transactional records may use its transactional ID.
///
/// # Errors
/// TRANSACTIONAL_ID_AUTHORIZATION_FAILED
pub fn allow_transaction(call: &Call, request: &ProduceRequest) -> Result<(), ResponseError> {
    if call.rights.is_unrestricted() {
        return Ok(());
    }
    let may = transactional_id(request)
        .is_some_and(|id| call.is_allowed(WRITE, AclResourceType::TransactionalId, id));
    if may || !has_transactional_records(request) {
        return Ok(());
    }
    Err(ResponseError::TransactionalIdAuthorizationFailed)
}

fn has_transactional_records(request: &ProduceRequest) -> bool {
    let mut topics = request.topics();
    while topics.topic().is_some() {
        while let Some(partition) = topics.partition() {
            if BatchHeader::parse(&partition.records).is_ok_and(|header| header.is_transactional()) {
                return true;
            }
        }
    }
    false
}
