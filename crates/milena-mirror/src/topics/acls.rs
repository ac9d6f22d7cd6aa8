//! Maps the source's ACLs and quotas to this cluster. The mirror owns one KafkaUser per source user, in
//! addition to any KafkaUser that was created locally.

use std::collections::{BTreeMap, BTreeSet};

use milena_auth::acl::{AclOperation, AclPatternType, AclResourceType, Binding};
use milena_control::{
    cluster::Users,
    mirrored::user_object,
    quotas::{self, Quota, QuotaChanges, QuotaEntity, QuotaSubject},
    users::{AclChanges, UserEdit, is_empty, new_spec},
};
use milena_crds::{
    KafkaUserSpec,
    mirror::{MirrorPlan, Patterns},
};

/// The source's quota values.
pub type SourceQuotas = BTreeMap<(QuotaEntity, Quota), f64>;

/// Converts a mirror's include patterns (those without `!`) to ACL resource patterns: the prefix before a
/// wildcard, or the literal name.
fn stems(patterns: &Patterns) -> Vec<(&str, AclPatternType)> {
    let taken = patterns.0.iter().filter(|pattern| !pattern.starts_with('!'));
    let stems = taken.map(|pattern| match pattern.split_once('*') {
        _ if pattern == ".*" => ("", AclPatternType::Prefix),
        Some((stem, _)) => (stem, AclPatternType::Prefix),
        None => (pattern.as_str(), AclPatternType::Literal),
    });
    match stems.collect::<Vec<_>>() {
        stems if stems.is_empty() && !patterns.0.is_empty() => vec![("", AclPatternType::Prefix)],
        stems => stems,
    }
}

/// Narrows a source ACL to the mirror's patterns, so that a mirror of a few topics grants no access to other
/// local topics.
fn narrow(plan: &MirrorPlan, rule: &Binding) -> Vec<Binding> {
    let whole = |is_taken: bool| is_taken.then(|| rule.clone()).into_iter().collect();
    let patterns = match rule.kind {
        AclResourceType::Topic => &plan.topics,
        AclResourceType::Group => &plan.groups,
        AclResourceType::TransactionalId => &plan.transactional_ids,
        AclResourceType::Cluster => {
            let takes_all = stems(&plan.topics).iter().any(|(stem, _)| stem.is_empty());
            return whole(takes_all || rule.operation == AclOperation::IdempotentWrite);
        }
    };
    let prefix = match rule.pattern {
        AclPatternType::Literal if rule.name == "*" => "",
        AclPatternType::Literal => return whole(patterns.matches(&rule.name)),
        AclPatternType::Prefix => &rule.name,
    };
    let stems = stems(patterns);
    if stems.iter().any(|(stem, kind)| *kind == AclPatternType::Prefix && prefix.starts_with(stem)) {
        return whole(true);
    }
    let within = stems.into_iter().filter(|(stem, _)| stem.starts_with(prefix));
    within.map(|(stem, pattern)| Binding { name: stem.to_owned(), pattern, ..rule.clone() }).collect()
}

/// Returns the mirror's KafkaUsers to write (`Some`) or delete (`None`), by object name. If `rules` or
/// `quotas` is `None` because the source did not return them, that part stays unchanged.
#[must_use]
pub fn user_changes(
    plan: &MirrorPlan,
    users: &Users,
    rules: Option<&[Binding]>,
    quotas: Option<&SourceQuotas>,
) -> Vec<(String, Option<KafkaUserSpec>)> {
    let mut edits = BTreeMap::<String, Vec<UserEdit>>::new();
    let narrowed: BTreeSet<Binding> =
        rules.into_iter().flatten().flat_map(|rule| narrow(plan, rule)).collect();
    for rule in narrowed {
        let user = edits.entry(rule.user.clone()).or_default();
        user.push(UserEdit::Acls(AclChanges { add: vec![rule], remove: Vec::new() }));
    }
    for ((entity, quota), value) in quotas.into_iter().flatten() {
        if let Some(QuotaSubject::Named(user)) = &entity.user {
            let edit = UserEdit::Quotas(entity.client.clone(), [(*quota, Some(*value))].into());
            edits.entry(user.clone()).or_default().push(edit);
        }
    }
    for (_, user) in
        users.objects.iter().filter(|(name, user)| ***name == user_object(&plan.name, &user.name))
    {
        edits.entry(user.name.to_string()).or_default();
    }
    let change = |(user, edits): (String, Vec<UserEdit>)| {
        let object = user_object(&plan.name, &user);
        let known = users.objects.get(object.as_str());
        if known.is_some_and(|known| *known.name != user) {
            return None;
        }
        let before = known.map_or_else(|| new_spec("", &object, &user), |known| known.spec.clone());
        let mut spec = before.clone();
        if rules.is_some() {
            spec.authorization = None;
        }
        if quotas.is_some() {
            (spec.quotas, spec.quotas_by_client) = (None, BTreeMap::new());
        }
        edits.iter().for_each(|edit| edit.apply(&mut spec));
        (spec != before).then(|| (object, Some(spec).filter(|spec| !is_empty(spec))))
    };
    edits.into_iter().filter_map(change).collect()
}

/// Compares the source's quotas with this cluster's, except for the quotas of named users. Returns the
/// changes to apply, and the quotas that are skipped because they were set to a different value locally.
///
/// The KafkaCluster does not record which of its quotas were mirrored. A local value counts as mirrored only
/// if it matches `before`, the source's previous quotas.
#[must_use]
pub fn shared_quota_changes(
    users: &Users,
    before: &SourceQuotas,
    now: &SourceQuotas,
) -> (BTreeMap<QuotaEntity, QuotaChanges>, Vec<(QuotaEntity, Quota)>) {
    let (mut changes, mut differing) = (BTreeMap::<QuotaEntity, QuotaChanges>::new(), Vec::new());
    let all = quotas::all(users);
    let keys: BTreeSet<_> = before.keys().chain(now.keys()).collect();
    for key @ (entity, quota) in
        keys.into_iter().filter(|(it, _)| !matches!(it.user, Some(QuotaSubject::Named(_))))
    {
        let (ours, wanted) = (all.get(entity).and_then(|quotas| quota.of(quotas)), now.get(key).copied());
        if ours == wanted {
            continue;
        }
        if ours.is_none() || ours == before.get(key).copied() {
            changes.entry(entity.clone()).or_default().insert(*quota, wanted);
        } else if wanted.is_some() {
            differing.push(key.clone());
        }
    }
    (changes, differing)
}
