//! Helpers for the APIs that manage the members and offsets of share groups.

use kafka_protocol::protocol::StrBytes;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::cluster::SHARE_VERSION;
use milena_coordinators::groups::{Error, consumer::Refusal};

use super::{Call, strings::text};

/// Checks that share groups are enabled and that the client may perform `operation` on the group.
///
/// # Errors
/// UNSUPPORTED_VERSION or GROUP_AUTHORIZATION_FAILED.
pub(crate) async fn admit(call: &Call, operation: AclOperation, group_id: &str) -> Result<(), Refusal> {
    if call.node.feature_level(SHARE_VERSION) == 0 {
        let message = "share groups are disabled because share.version is 0: finish this cluster's upgrade, \
                       or raise the feature level with `milena configs unset brokers milena.max.share.version`";
        return Err(Refusal { error: Error::UnsupportedVersion, message: message.to_owned() });
    }
    match call.authorize(operation, AclResourceType::Group, group_id).await {
        true => Ok(()),
        false => Err(Error::GroupAuthorizationFailed.into()),
    }
}

/// Returns the error code and message for a response. Kafka's tools print only the message, so errors that a
/// user can fix always have one.
pub(crate) fn explain(refusal: impl Into<Refusal>) -> (i16, Option<StrBytes>) {
    let Refusal { error, message } = refusal.into();
    let usual = match error {
        _ if !message.is_empty() => return (error.code(), Some(text(message))),
        Error::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        Error::InvalidGroupId => "The group id is invalid.",
        Error::TopicAuthorizationFailed => "Topic authorization failed.",
        Error::GroupAuthorizationFailed => "Group authorization failed.",
        Error::NonEmptyGroup => "The group is not empty.",
        _ => return (error.code(), None),
    };
    (error.code(), Some(StrBytes::from_static_str(usual)))
}
