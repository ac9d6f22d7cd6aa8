//! Restricts the ACLs and quotas that a namespace gives its users. Does no I/O.

use std::collections::BTreeSet;

use milena_crds::namespaces::NamespaceRights;
use milena_crds::user::{AclPatternType, AclPermission, AclResource, AclResourceType, AclRule};
use milena_crds::{KafkaClusterSpec, KafkaUserSpec};

/// Maximum number of dropped ACL rules listed in a message.
const MAX_LISTED_RULES: usize = 5;
/// Maximum size in bytes of one user's ACL rules. The operator stores them in a copy of the KafkaUser in the
/// Kafka cluster's namespace (the *delegate*).
///
/// The rules can grow large, because a rule that matches many topics expands to one rule per topic. Without a
/// limit, the copy could become too large to write, and the user's old ACLs would stay in effect.
const MAX_BYTES: usize = 400_000;

/// Restricts a user's ACLs to the namespace's own resources. `topics` has the Kafka names of its topics.
/// Returns a message that says what was dropped and how to allow it.
pub(crate) fn restrict(
    spec: &mut KafkaUserSpec,
    cluster: &KafkaClusterSpec,
    namespace: &str,
    topics: &BTreeSet<&str>,
) -> Option<String> {
    if cluster.namespaces.as_ref().is_some_and(|namespaces| namespaces.rights == NamespaceRights::Any) {
        return None;
    }
    let (mut withheld, mut bytes) = (Vec::new(), 0);
    if let Some(authorization) = &mut spec.authorization {
        let mut rules = std::mem::take(&mut authorization.acls);
        // Put deny rules first, so that allow rules are the first to be dropped if the rules exceed
        // `MAX_BYTES`.
        rules.sort_by_key(|rule| rule.kind == AclPermission::Allow);
        for rule in rules {
            let own = restrict_to_namespace(&rule.resource, namespace, topics);
            if own.is_empty() {
                withheld.push(describe(&rule.resource));
            }
            let parts = own.into_iter().map(|resource| AclRule { resource, ..rule.clone() });
            authorization.acls.extend(parts.take_while(|part| {
                bytes += size(part);
                bytes <= MAX_BYTES
            }));
            if bytes > MAX_BYTES {
                break;
            }
        }
    }
    let mut messages = Vec::new();
    if bytes > MAX_BYTES {
        messages.push(
            "the last ACL rules are ignored, because they expand to too many per-topic rules".to_owned(),
        );
    }
    if !withheld.is_empty() {
        let more = if withheld.len() > MAX_LISTED_RULES { " and more" } else { "" };
        withheld.truncate(MAX_LISTED_RULES);
        messages.push(format!(
            "ACL rules for {}{more} are ignored: a namespace can only grant access to the topics of its own \
             KafkaTopics, and to groups and transactional ids that are named {namespace} or start with \
             {namespace}. or {namespace}_",
            withheld.join(", ")
        ));
    }
    // If the KafkaCluster sets quotas, drop the user's quotas, which would otherwise override them.
    if cluster.quotas.is_some() && (spec.quotas.is_some() || !spec.quotas_by_client.is_empty()) {
        spec.quotas = None;
        spec.quotas_by_client.clear();
        messages.push("the user's quotas are ignored, because the KafkaCluster sets spec.quotas".to_owned());
    }
    let remedy = "to allow more, create a KafkaUser with the same userName and without authentication in the \
         cluster's namespace, or set spec.namespaces.rights: Any on the KafkaCluster";
    (!messages.is_empty()).then(|| format!("{}; {remedy}", messages.join("; ")))
}

/// Returns whether a user has ACLs, and the namespace could have granted all of its ACLs and quotas.
pub(crate) fn is_within_scope(
    spec: &KafkaUserSpec,
    cluster: &KafkaClusterSpec,
    namespace: &str,
    topics: &BTreeSet<&str>,
) -> bool {
    let mut allowed = spec.clone();
    restrict(&mut allowed, cluster, namespace, topics).is_none()
        && spec.authorization.as_ref().zip(allowed.authorization).is_some_and(|(all, allowed)| {
            !all.acls.is_empty() && all.acls.iter().all(|rule| allowed.acls.contains(rule))
        })
}

/// Returns the parts of an ACL resource pattern that belong to the namespace.
fn restrict_to_namespace(
    resource: &AclResource,
    namespace: &str,
    topics: &BTreeSet<&str>,
) -> Vec<AclResource> {
    let name = resource.name.as_deref().unwrap_or_default();
    let beginning = match resource.pattern_type {
        AclPatternType::Prefix => Some(name),
        AclPatternType::Literal => (name == "*").then_some(""),
    };
    let covers = |other: &str| beginning.map_or(other == name, |beginning| other.starts_with(beginning));
    let part = |name: &str, pattern_type| AclResource {
        kind: resource.kind,
        name: Some(name.to_owned()),
        pattern_type,
    };
    match resource.kind {
        AclResourceType::Cluster => Vec::new(),
        AclResourceType::Topic => {
            let from = topics.range::<&str, _>(beginning.unwrap_or(name)..);
            from.take_while(|topic| covers(topic)).map(|topic| part(topic, AclPatternType::Literal)).collect()
        }
        AclResourceType::Group | AclResourceType::TransactionalId => {
            // Namespace names cannot contain `.` or `_`, so the prefixes of two namespaces never overlap.
            // With `-` as a separator, the namespace `shop` would gain access to the groups of `shop-eu`.
            let own = [format!("{namespace}."), format!("{namespace}_")];
            if own.iter().any(|own| name.starts_with(own)) {
                return vec![resource.clone()];
            }
            let whole = covers(namespace).then(|| part(namespace, AclPatternType::Literal));
            let begun = own.iter().filter(|own| covers(own)).map(|own| part(own, AclPatternType::Prefix));
            whole.into_iter().chain(begun).collect()
        }
    }
}

/// Estimates the size of a rule in JSON.
fn size(rule: &AclRule) -> usize {
    100 + rule.resource.name.as_ref().map_or(0, String::len) + rule.host.len() + 18 * rule.operations.len()
}

fn describe(resource: &AclResource) -> String {
    let kind = match resource.kind {
        AclResourceType::Cluster => return "the cluster".to_owned(),
        AclResourceType::Topic => "topic",
        AclResourceType::Group => "group",
        AclResourceType::TransactionalId => "transactional id",
    };
    let rest = if resource.pattern_type == AclPatternType::Prefix { "*" } else { "" };
    format!("{kind} {}{rest}", resource.name.as_deref().unwrap_or_default())
}
