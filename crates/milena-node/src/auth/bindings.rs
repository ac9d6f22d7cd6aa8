//! Converts ACL bindings from and to their codes in the Kafka protocol.

use kafka_protocol::{ResponseError, messages::create_acls_request::AclCreation};
use milena_auth::acl::{
    AclOperation, AclPatternType, AclPermission, AclResourceType, Binding, CLUSTER_NAME, Operations,
    is_matchable_host, number, user_of_principal,
};
use milena_control::Refusal;

/// Filter code that matches any value.
pub const ANY: i8 = 1;
/// Resource type codes for delegation tokens, which Milena does not have.
pub const KINDS_OF_TOKENS: [i8; 2] = [6, 7];
/// Operation codes for delegation tokens, which Milena does not have.
pub const OPERATIONS_OF_TOKENS: [i8; 2] = [13, 14];
/// Pattern type code of a filter that selects all patterns matching a resource name.
pub const MATCH: i8 = 2;

/// Kafka's resource type codes.
pub const KINDS: [(i8, AclResourceType); 4] = [
    (2, AclResourceType::Topic),
    (3, AclResourceType::Group),
    (4, AclResourceType::Cluster),
    (5, AclResourceType::TransactionalId),
];
/// Kafka's pattern type codes.
pub const PATTERNS: [(i8, AclPatternType); 2] = [(3, AclPatternType::Literal), (4, AclPatternType::Prefix)];
/// Kafka's permission type codes.
pub const PERMISSIONS: [(i8, AclPermission); 2] = [(2, AclPermission::Deny), (3, AclPermission::Allow)];

/// Returns the value for a Kafka code.
pub fn find<T: Copy>(table: &[(i8, T)], number: i8) -> Option<T> {
    table.iter().find(|(known, _)| *known == number).map(|(_, value)| *value)
}

/// Returns the Kafka code for a value, or 0 (unknown).
pub fn number_of<T: PartialEq>(table: &[(i8, T)], value: &T) -> i8 {
    table.iter().find(|(_, known)| known == value).map_or(0, |(number, _)| *number)
}

/// Returns the operation with this Kafka code.
pub fn operation(wanted: i8) -> Option<AclOperation> {
    Operations::ALL.iter().find(|operation| operation_number(*operation) == wanted)
}

/// Returns the Kafka code of an operation.
pub fn operation_number(operation: AclOperation) -> i8 {
    i8::try_from(number(operation)).unwrap_or_default()
}

/// Returns an `INVALID_REQUEST` error with this message.
pub fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::new(ResponseError::InvalidRequest, message)
}

/// Validates an ACL creation and converts it to a binding.
pub fn read(creation: &AclCreation) -> Result<Binding, Refusal> {
    let unknown = |what: &str, number: i8| invalid(format!("Invalid {what} {number}"));
    if KINDS_OF_TOKENS.contains(&creation.resource_type) {
        return Err(invalid("ACLs for delegation tokens are not supported"));
    }
    let kind = find(&KINDS, creation.resource_type)
        .ok_or_else(|| unknown("resource type", creation.resource_type))?;
    let pattern = find(&PATTERNS, creation.resource_pattern_type)
        .ok_or_else(|| unknown("patternType", creation.resource_pattern_type))?;
    let user = user_of_principal(&creation.principal).filter(|user| !user.is_empty()).ok_or_else(|| {
        invalid(format!(
            "'{}' is not a valid principal; expected a value such as User:alice or Group:billing",
            &*creation.principal
        ))
    })?;
    let name = creation.resource_name.to_string();
    if name.is_empty() {
        return Err(invalid("Invalid empty resource name"));
    }
    if kind == AclResourceType::Cluster && name != CLUSTER_NAME {
        return Err(invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}")));
    }
    // As in Kafka, a DNS name is accepted although it matches no client.
    let host = creation.host.to_string();
    if host.is_empty() || (host.contains('/') && !is_matchable_host(&host)) {
        return Err(invalid(format!("Invalid host '{host}'; expected *, an IP address or a CIDR range")));
    }
    Ok(Binding {
        kind,
        name,
        pattern,
        user: user.to_owned(),
        host,
        operation: operation(creation.operation).ok_or_else(|| unknown("operation", creation.operation))?,
        permission: find(&PERMISSIONS, creation.permission_type)
            .ok_or_else(|| unknown("permissionType", creation.permission_type))?,
    })
}
