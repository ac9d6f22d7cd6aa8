//! ListGroups: the groups that this broker coordinates.

use kafka_protocol::{
    messages::{GroupId, ListGroupsRequest, ListGroupsResponse, list_groups_response::ListedGroup},
    protocol::StrBytes,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::GroupListing;
use milena_coordinators_io::{Coordinators, handle_rewind_request};
use milena_mirror_io::Mirrors;
use milena_protocol::tags::REWIND_TAG;

use super::{Call, strings::text};

/// Handles ListGroups.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    if call.peer().is_broker()
        && let Some(rewind) = request.unknown_tagged_fields.get(&REWIND_TAG)
    {
        let applied = handle_rewind_request(coordinators, rewind).await.unwrap_or_default();
        return ListGroupsResponse::default().with_unknown_tagged_field(REWIND_TAG, applied);
    }
    let mut groups: Vec<ListedGroup> = Vec::new();
    let listed = coordinators.groups.each(|coordinator| groups.extend(coordinator.list().map(list)));
    mirrors.relay.list_with_sources(&mut groups);
    groups.retain(|group| {
        allows(&request.states_filter, &group.group_state) && allows(&request.types_filter, &group.group_type)
    });
    if !call.is_allowed_on_cluster(AclOperation::Describe).await {
        let (describe, kind) = (AclOperation::Describe, AclResourceType::Group);
        call.prefetch_permissions(describe, kind, groups.iter().map(|group| group.group_id.as_str())).await;
        groups.retain(|group| call.would_allow(describe, kind, &group.group_id));
    }
    match listed {
        Ok(()) => ListGroupsResponse::default().with_groups(groups),
        Err(error) => ListGroupsResponse::default().with_error_code(error.code()),
    }
}

/// Returns whether `name` passes a filter. Matching ignores case, and an empty filter matches everything.
fn allows(filter: &[StrBytes], name: &str) -> bool {
    filter.is_empty() || filter.iter().any(|allowed| allowed.trim().eq_ignore_ascii_case(name))
}

fn list(group: GroupListing) -> ListedGroup {
    ListedGroup::default()
        .with_group_id(GroupId(text(group.group_id)))
        .with_protocol_type(text(group.protocol_type))
        .with_group_state(text(group.state))
        .with_group_type(text(group.kind))
}
