//! DeleteGroups: deletes empty groups and their offsets.

use std::collections::HashSet;

use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, delete_groups_response::DeletableGroupResult,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{Error, Response};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::group_outcome};

use super::{Call, strings::code};

/// Handles DeleteGroups.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    mut request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut seen = HashSet::new();
    request.groups_names.retain(|group_id| seen.insert(group_id.clone()));
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group_id in request.groups_names {
        let error = delete(call, coordinators, mirrors, &group_id).await.err();
        if error.is_none() {
            call.audit_change(
                AclOperation::Delete,
                format_args!("group/{}", group_id.as_str()),
                None::<&str>,
            );
        }
        results.push(DeletableGroupResult::default().with_group_id(group_id).with_error_code(code(error)));
    }
    DeleteGroupsResponse::default().with_results(results)
}

async fn delete(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    group_id: &str,
) -> Result<(), Error> {
    if !call.authorize(AclOperation::Delete, AclResourceType::Group, group_id).await {
        return Err(Error::GroupAuthorizationFailed);
    }
    // A mirrored group is also deleted at the mirror's source cluster. Share groups are exempt from that, so
    // look up the group's type first.
    let kind = coordinators.groups.with(group_id, |coordinator, _, _| coordinator.kind_of(group_id)).await;
    let is_share = kind == Ok(Some("share"));
    let is_deleted_at_source =
        !is_share && group_outcome(mirrors.relay.delete_group(group_id).await).transpose()?.is_some();
    let deleted = coordinators
        .groups
        .ask(group_id, |coordinator, token, now_ms, effects| {
            coordinator.delete_group(group_id, token, now_ms, effects);
        })
        .await?;
    match deleted {
        Response::DeleteGroup(Err(Error::GroupIdNotFound)) if is_deleted_at_source => Ok(()),
        Response::DeleteGroup(result) => result,
        _ => Err(Error::UnknownServerError),
    }
}
