//! Reads KafkaUsers that do not match this version's schema, for example because a newer version wrote them.
//!
//! Skipping such a user would drop its deny rules. Its readable fields apply instead. An unreadable part of a deny
//! rule matches everything, and an unreadable part of an allow rule matches nothing.

use kube::{Resource, api::ObjectMeta};
use milena_crds::{
    KafkaUser, KafkaUserSpec,
    user::{
        AclOperation, AclPatternType, AclPermission, AclResource, AclResourceType, AclRule,
        AuthorizationType, KafkaUserStatus, UserAuthentication, UserAuthorization,
    },
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tracing::warn;

/// A KafkaUser with any spec and status.
#[derive(Clone, Debug, Deserialize, Resource)]
#[resource(inherit = KafkaUser)]
pub(crate) struct UnparsedUser {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Value,
    #[serde(default)]
    status: Value,
}

impl UnparsedUser {
    /// Returns the user. Its status has only the fields that identify the principal.
    pub(crate) fn parse(self) -> KafkaUser {
        let UnparsedUser { metadata, spec, status } = self;
        let status = KafkaUserStatus {
            cluster: field(&status, "/cluster"),
            username: field(&status, "/username"),
            ..KafkaUserStatus::default()
        };
        let mut parsed = parse_spec(metadata.name.as_deref().unwrap_or_default(), &spec);
        // The default user name depends on the authentication type.
        if parsed.authentication.is_none() && spec.get("authentication").is_some() {
            parsed.user_name = parsed.user_name.or_else(|| status.username.clone());
        }
        KafkaUser { metadata, spec: parsed, status: Some(status) }
    }
}

/// Parses the spec of the KafkaUser `name`.
pub(crate) fn parse_spec(name: &str, spec: &Value) -> KafkaUserSpec {
    KafkaUserSpec::deserialize(spec).unwrap_or_else(|error| {
        warn!(name, %error, "KafkaUser cannot be deserialized; applying its readable fields and all of its deny rules");
        let acls = match spec.pointer("/authorization/acls") {
            Some(Value::Array(rules)) => rules.iter().flat_map(parse_rule).collect(),
            None if spec.get("authorization").is_none_or(Value::is_object) => Vec::new(),
            _ => widen_deny_rule(&Value::Null),
        };
        KafkaUserSpec {
            cluster: field(spec, "/cluster").unwrap_or_default(),
            user_name: field(spec, "/userName"),
            authentication: field(spec, "/authentication/type")
                .map(|kind| UserAuthentication { kind, password: field(spec, "/authentication/password") }),
            authorization: Some(UserAuthorization { kind: AuthorizationType::Simple, acls }),
            quotas: field(spec, "/quotas"),
            quotas_by_client: field(spec, "/quotasByClient").unwrap_or_default(),
        }
    })
}

fn field<T: DeserializeOwned>(object: &Value, pointer: &str) -> Option<T> {
    T::deserialize(object.pointer(pointer)?).ok()
}

fn parse_rule(rule: &Value) -> Vec<AclRule> {
    let mut rule = rule.clone();
    let is_allow = rule.is_object() && rule.get("type").is_none_or(|kind| kind == "allow");
    if is_allow && let Some(Value::Array(operations)) = rule.get_mut("operations") {
        operations.retain(|operation| AclOperation::deserialize(operation).is_ok());
    }
    match AclRule::deserialize(&rule) {
        Ok(rule) if !rule.operations.is_empty() => vec![rule],
        Err(_) if !is_allow => widen_deny_rule(&rule),
        _ => Vec::new(),
    }
}

/// Returns rules that deny everything that `rule` could mean.
fn widen_deny_rule(rule: &Value) -> Vec<AclRule> {
    use AclResourceType::{Cluster, Group, Topic, TransactionalId};
    let kinds = field(rule, "/resource/type")
        .map_or_else(|| vec![Topic, Group, Cluster, TransactionalId], |kind| vec![kind]);
    let pattern = rule
        .pointer("/resource/patternType")
        .map_or(Ok(AclPatternType::Literal), AclPatternType::deserialize);
    let (name, pattern_type) = field(rule, "/resource/name")
        .zip(pattern.ok())
        .unwrap_or_else(|| ("*".to_owned(), AclPatternType::Literal));
    let deny = |kind| AclRule {
        kind: AclPermission::Deny,
        resource: AclResource { kind, name: (kind != Cluster).then(|| name.clone()), pattern_type },
        operations: field(rule, "/operations").unwrap_or_else(|| vec![AclOperation::All]),
        host: field(rule, "/host").unwrap_or_else(|| "*".to_owned()),
    };
    kinds.into_iter().map(deny).collect()
}

#[cfg(test)]
mod tests {
    use milena_control::cluster::Users;
    use serde_json::json;

    use super::*;

    #[test]
    fn deny_rule_survives_any_unreadable_field() {
        let resource = json!({ "type": "topic", "name": "salaries", "patternType": "literal" });
        let rule = json!({ "type": "deny", "resource": resource, "operations": ["Read"] });
        let spec = json!({
            "cluster": "demo", "authentication": { "type": "tls" }, "quotas": {},
            "authorization": { "type": "simple", "acls": [rule] },
        });
        let verdict = |spec: &Value| {
            let status = json!({ "cluster": "demo", "username": "CN=alice", "conditions": 7 });
            let user = json!({ "metadata": { "name": "alice" }, "spec": spec, "status": status });
            let mut users = Users::default();
            users.apply(&UnparsedUser::deserialize(user).unwrap().parse());
            let permissions = users.acls.of_user("CN=alice").rights(
                [127, 0, 0, 1].into(),
                AclResourceType::Topic,
                "salaries",
            );
            format!("{:?}", permissions.verdict(AclOperation::Read))
        };
        let in_rule = ["", "/type", "/resource", "/resource/type", "/resource/patternType", "/operations/0"];
        let in_spec = [
            "/quotas",
            "/authentication/type",
            "/authorization",
            "/authorization/type",
            "/authorization/acls",
        ];
        let in_rule = in_rule.map(|field| format!("/authorization/acls/0{field}"));
        for pointer in in_rule.iter().map(String::as_str).chain(in_spec) {
            let mut spec = spec.clone();
            *spec.pointer_mut(pointer).unwrap() = json!("future");
            assert_eq!(verdict(&spec), "Denied", "{pointer}");
        }
    }

    #[test]
    fn allow_rule_is_never_widened() {
        let rule = |pattern| json!({ "resource": { "type": "topic", "name": "a", "patternType": pattern }, "operations": ["Read", "Future"] });
        assert_eq!(parse_rule(&rule("literal"))[0].operations, [AclOperation::Read]);
        assert_eq!(parse_rule(&rule("future")), []);
    }
}
