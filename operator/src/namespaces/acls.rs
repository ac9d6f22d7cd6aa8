//! Which of the rights and quotas that a namespace gives to its users count. Pure.

use std::collections::BTreeSet;

use milena_crds::namespaces::NamespaceRights;
use milena_crds::user::{AclPatternType, AclPermission, AclResource, AclResourceType, AclRule};
use milena_crds::{KafkaClusterSpec, KafkaUserSpec};

/// Most rules that a message names.
const MAX_NAMED: usize = 5;
/// Most bytes of a delegate's rules. A rule for many topics becomes one for each, and a delegate that is too large to be written
/// would keep the rights that it has.
const MAX_BYTES: usize = 400_000;

/// Cuts a user's rights down to what is the namespace's own, of whose `topics` these are Kafka's names. Answers with what is left
/// out, and what to do.
pub fn narrow(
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
        // What is cut off at the end denies nothing.
        rules.sort_by_key(|rule| rule.kind == AclPermission::Allow);
        for rule in rules {
            let own = own_part(&rule.resource, namespace, topics);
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
        messages
            .push("the last rules do not count, for with one for each topic they are too many".to_owned());
    }
    if !withheld.is_empty() {
        let more = if withheld.len() > MAX_NAMED { " and more" } else { "" };
        withheld.truncate(MAX_NAMED);
        messages.push(format!(
            "rules for {}{more} do not count: rights are for the topics of this namespace's KafkaTopics, and for groups and \
             transactional ids that are named {namespace} or begin with {namespace}. or {namespace}_",
            withheld.join(", ")
        ));
    }
    // A user's own quotas go before those for everybody.
    if cluster.quotas.is_some() && (spec.quotas.is_some() || !spec.quotas_by_client.is_empty()) {
        spec.quotas = None;
        spec.quotas_by_client.clear();
        messages.push("the user's quotas do not count, for the KafkaCluster has spec.quotas".to_owned());
    }
    let remedy = "more is given by a KafkaUser of the same userName in the cluster's namespace, or by \
                  spec.namespaces.rights: Any of the KafkaCluster";
    (!messages.is_empty()).then(|| format!("{}; {remedy}", messages.join("; ")))
}

/// What belongs to the namespace of all that a rule is about.
fn own_part(resource: &AclResource, namespace: &str, topics: &BTreeSet<&str>) -> Vec<AclResource> {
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
            // No namespace has these characters in its name, so none's beginning is another's. `shop-` would be `shop-eu`'s, too.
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

/// About as many bytes as a rule has in JSON.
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
