//! Builds the brokers' ServiceAccount and its least-privilege Role.

use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{PolicyRule, Role, RoleBinding, RoleRef, Subject};
use kube::core::DynamicObject;
use milena_crds::{GROUP, names};

use super::metadata;
use crate::cluster::object_storage;
use crate::cluster::validate::ResolvedCluster;

pub(crate) use crate::api::account_name;

pub(crate) fn service_account(cluster: &ResolvedCluster) -> ServiceAccount {
    let mut metadata = metadata(cluster, account_name(&cluster.name));
    metadata.annotations = Some(object_storage::identity(&cluster.spec)).filter(|all| !all.is_empty());
    ServiceAccount { metadata, ..ServiceAccount::default() }
}

/// Builds the brokers' Role.
///
/// Brokers always read their cluster's resources. They write partition state, their own Lease, and the topics
/// and configs that Kafka clients change.
///
/// With authentication or authorization, they also read the listeners Secret, write the users that Kafka's
/// tools create, and create access reviews. With KafkaMirrors, they need those same permissions to read the
/// mirrors' state and to copy the source cluster's ACLs. They also patch a KafkaMirror when Kafka's tools
/// request a cutover.
pub(crate) fn role(cluster: &ResolvedCluster) -> Role {
    let mut role = role_without_users(cluster);
    if cluster.has_connects {
        role.rules.get_or_insert_default().extend(console_rules(cluster));
    }
    if cluster.has_mirrors {
        role.rules.get_or_insert_default().push(rule(GROUP, &["kafkamirrors"], &["list", "patch"]));
    } else if cluster.spec.listeners.is_none() && cluster.spec.authorization.is_none() {
        return role;
    }
    let (listeners, credentials) =
        (names::listeners_secret(&cluster.name), names::credentials_secret(&cluster.name));
    let named = |names: Vec<String>, verbs: &[&str]| PolicyRule {
        resource_names: Some(names),
        ..rule("", &["secrets"], verbs)
    };
    role.rules.get_or_insert_default().extend([
        rule(GROUP, &["kafkausers"], &["get", "list", "watch", "create", "patch", "delete"]),
        named(vec![listeners, credentials.clone()], &["get", "list", "watch"]),
        named(vec![credentials], &["patch"]),
        rule("authorization.k8s.io", &["localsubjectaccessreviews"], &["create"]),
    ]);
    role
}

/// Builds the brokers' Role for a cluster with only anonymous clients. It is also the fallback if the
/// operator cannot grant the full Role, because the operator itself lacks the permissions that authentication
/// and authorization need.
pub(crate) fn role_without_users(cluster: &ResolvedCluster) -> Role {
    let own_leases = cluster.brokers().map(|broker| names::lease(&cluster.name, broker)).collect();
    let leases = "coordination.k8s.io";
    let its_cluster = |verbs: &[&str]| PolicyRule {
        resource_names: Some(vec![cluster.name.clone()]),
        ..rule(GROUP, &["kafkaclusters"], verbs)
    };
    let rules = vec![
        its_cluster(&["get", "list", "watch"]),
        its_cluster(&["patch"]),
        rule(GROUP, &["kafkatopics"], &["get", "list", "watch", "create", "patch", "delete"]),
        rule(GROUP, &["kafkapartitions"], &["get", "list", "watch", "patch"]),
        rule(leases, &["leases"], &["get", "list", "watch", "create"]),
        PolicyRule { resource_names: Some(own_leases), ..rule(leases, &["leases"], &["update", "patch"]) },
    ];
    Role { metadata: metadata(cluster, account_name(&cluster.name)), rules: Some(rules) }
}

pub(crate) fn role_binding(cluster: &ResolvedCluster) -> RoleBinding {
    let name = account_name(&cluster.name);
    RoleBinding {
        metadata: metadata(cluster, name.clone()),
        role_ref: RoleRef {
            api_group: "rbac.authorization.k8s.io".to_owned(),
            kind: "Role".to_owned(),
            name: name.clone(),
        },
        subjects: Some(vec![Subject {
            kind: "ServiceAccount".to_owned(),
            name,
            namespace: Some(cluster.namespace.clone()),
            api_group: None,
        }]),
    }
}

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> PolicyRule {
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    PolicyRule {
        api_groups: Some(vec![group.to_owned()]),
        resources: Some(owned(resources)),
        verbs: owned(verbs),
        ..PolicyRule::default()
    }
}

/// Returns the permissions with which the web console lists connectors and, unless it is read-only, restarts them.
fn console_rules(cluster: &ResolvedCluster) -> [PolicyRule; 2] {
    let changes = cluster.spec.config.get("milena.page.changes");
    let may_restart = changes.is_some_and(|value| value.as_str().trim().eq_ignore_ascii_case("true"));
    let verbs: &[&str] = if may_restart { &["list", "patch"] } else { &["list"] };
    [rule(GROUP, &["kafkaconnects"], &["list"]), rule(GROUP, &["kafkaconnectors"], verbs)]
}

/// Returns whether an existing Role has a rule for KafkaConnectors.
pub(crate) fn grants_connectors(role: &DynamicObject) -> bool {
    let mut rules = role.data.get("rules").and_then(|rules| rules.as_array()).into_iter().flatten();
    rules.any(|rule| rule.pointer("/resources/0").is_some_and(|resource| resource == "kafkaconnectors"))
}
