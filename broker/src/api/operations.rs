//! Authorized operations in responses (KIP-430), as a bit set indexed by Kafka's operation codes.

use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};

use super::Call;

/// Value of the authorized operations field if the client did not ask for it.
pub(crate) const NOT_REQUESTED: i32 = i32::MIN;

/// Returns the operations that the client may perform on a resource, as a bit set. Returns [`NOT_REQUESTED`]
/// if the request did not ask for them (`include_operations` is false).
pub(crate) async fn on(call: &Call, include_operations: bool, kind: AclResourceType, name: &str) -> i32 {
    if include_operations { call.permissions.operations(kind, name).await } else { NOT_REQUESTED }
}

/// Returns the operations that the client may perform on the cluster, if it `include_operations` and may describe the
/// cluster.
pub(crate) async fn on_cluster(call: &Call, include_operations: bool) -> i32 {
    match include_operations {
        true if !call.is_allowed_on_cluster(AclOperation::Describe).await => 0,
        include_operations => on(call, include_operations, AclResourceType::Cluster, CLUSTER_NAME).await,
    }
}
