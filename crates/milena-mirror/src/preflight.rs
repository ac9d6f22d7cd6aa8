//! The cutover preflight: finds what the source accepts and this cluster would reject after the cutover.

use std::collections::BTreeMap;

use milena_auth::acl::{AclPatternType, AclResourceType, Binding};
use milena_crds::mirror::{Blocker, MirrorPlan};
use milena_reasons::Reason;

/// Config key for the longest transaction timeout that a producer may request.
pub const MAX_TRANSACTION_TIMEOUT: &str = "transaction.max.timeout.ms";
/// Config key that opens resources without ACLs to all principals.
pub(crate) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// Name of the nonexistent resource that is described to find out whether the source allows access without an ACL.
pub const PROBE_NAME: &str = "milena-preflight-probe";

/// The direction in which a broker config becomes more permissive.
#[derive(Clone, Copy)]
enum Permissive {
    Higher,
    Lower,
    True,
}

/// The compared broker configs. Topic configs are not listed, because the mirror copies them.
const LIMITS: [(&str, Permissive); 16] = [
    ("auto.create.topics.enable", Permissive::True),
    ("delete.topic.enable", Permissive::True),
    ("group.consumer.max.size", Permissive::Higher),
    ("group.max.session.timeout.ms", Permissive::Higher),
    ("group.max.size", Permissive::Higher),
    ("group.min.session.timeout.ms", Permissive::Lower),
    ("group.share.max.size", Permissive::Higher),
    ("group.streams.max.size", Permissive::Higher),
    ("max.decompressed.message.bytes", Permissive::Higher),
    ("message.max.bytes", Permissive::Higher),
    ("offset.metadata.max.bytes", Permissive::Higher),
    ("offsets.retention.minutes", Permissive::Higher),
    ("socket.request.max.bytes", Permissive::Higher),
    (MAX_TRANSACTION_TIMEOUT, Permissive::Higher),
    ("transaction.two.phase.commit.enable", Permissive::True),
    ("transactional.id.expiration.ms", Permissive::Higher),
];

/// The configs of one source broker. The value is `None` if the broker sets the key but hides its value.
pub type BrokerConfigs = BTreeMap<String, Option<String>>;

/// The source's limits, as far as they could be read.
#[derive(Clone, Debug, Default)]
pub struct SourceLimits {
    /// Configs of each broker that responded.
    pub brokers: Vec<BrokerConfigs>,
    /// The longest transaction timeout that a producer uses at the source, in milliseconds, and that
    /// producer's transactional id. It is read only if the source's `transaction.max.timeout.ms` is unknown.
    pub longest_transaction: Option<(i32, String)>,
    /// Whether the source is known to deny access to resources that have no ACLs. If the source hides the
    /// value of [`ALLOW_EVERYONE`], this is inferred from its ACLs or from a test request.
    pub requires_acls: bool,
}

/// Returns the broker config keys to request from the source.
pub fn config_keys() -> impl Iterator<Item = &'static str> {
    LIMITS.into_iter().map(|(key, _)| key).chain([ALLOW_EVERYONE])
}

impl Permissive {
    /// Maps a value to a number that is higher for more permissive values.
    fn rank(self, value: &str) -> Option<i64> {
        match self {
            Permissive::Higher => value.trim().parse().ok(),
            Permissive::Lower => value.trim().parse::<i64>().ok()?.checked_neg(),
            Permissive::True => Some(i64::from(value.trim().eq_ignore_ascii_case("true"))),
        }
    }
}

impl SourceLimits {
    /// Returns whether any source broker reported a value for the key.
    #[must_use]
    pub fn knows(&self, key: &str) -> bool {
        self.brokers.iter().any(|configs| configs.get(key).is_some_and(Option::is_some))
    }

    /// Returns whether the source sets [`ALLOW_EVERYONE`] but hides its value. Apache Kafka treats the value
    /// as sensitive, because it is a config of the authorizer and not of the broker.
    #[must_use]
    pub fn hides_allow_everyone(&self) -> bool {
        self.brokers.iter().any(|configs| configs.get(ALLOW_EVERYONE) == Some(&None))
    }

    /// Returns a cutover blocker for each config in which this cluster is stricter than the source. `local`
    /// looks up this broker's value of a config key. `checks_acls` is whether this cluster has authorization
    /// enabled.
    pub fn blockers<'a>(&self, local: impl Fn(&str) -> &'a str, checks_acls: bool) -> Vec<Blocker> {
        let limits = LIMITS.into_iter().chain(checks_acls.then_some((ALLOW_EVERYONE, Permissive::True)));
        let mut blockers: Vec<Blocker> =
            limits.filter_map(|(key, permissive)| self.compare(key, permissive, local(key))).collect();
        let limit = local(MAX_TRANSACTION_TIMEOUT);
        if let Some((timeout, id)) = &self.longest_transaction
            && Permissive::Higher.rank(limit).is_some_and(|limit| i64::from(*timeout) > limit)
        {
            let message = format!(
                "Transactional id {id} uses a timeout of {timeout} at the source, and the limit here is {limit}: set \
                 {MAX_TRANSACTION_TIMEOUT}={timeout} on this cluster"
            );
            blockers.push(Blocker::new(Reason::PreflightFailed.as_str(), MAX_TRANSACTION_TIMEOUT, message));
        }
        let is_restricted = checks_acls && Permissive::True.rank(local(ALLOW_EVERYONE)) == Some(0);
        if is_restricted && self.hides_allow_everyone() && !self.requires_acls {
            let message = format!(
                "The source sets this config but hides its value, and may allow access to resources without ACLs. This \
                 cluster denies it: set {ALLOW_EVERYONE}=true on this cluster, or create the missing ACLs and skip this check"
            );
            blockers.push(Blocker::new(Reason::PreflightFailed.as_str(), ALLOW_EVERYONE, message));
        }
        blockers
    }

    fn compare(&self, key: &str, permissive: Permissive, local: &str) -> Option<Blocker> {
        let values = self.brokers.iter().filter_map(|configs| configs.get(key)?.as_deref());
        let (rank, source) =
            values.filter_map(|value| Some((permissive.rank(value)?, value.trim()))).max()?;
        (rank > permissive.rank(local)?).then(|| {
            let message = format!(
                "The source has {source} and this cluster {local}: set {key}={source} on this cluster"
            );
            Blocker::new(Reason::PreflightFailed.as_str(), key, message)
        })
    }
}

/// Returns a resource type with which to test the source's [`ALLOW_EVERYONE`] config. No ACL of that type
/// covers [`PROBE_NAME`], so the config alone decides whether a request for that name is allowed. Returns
/// `None` if wildcard ACLs cover every type, in which case the config has no effect.
#[must_use]
pub fn type_to_probe(acls: &[Binding]) -> Option<AclResourceType> {
    let covers = |acl: &Binding| match acl.pattern {
        AclPatternType::Literal => acl.name == "*" || acl.name == PROBE_NAME,
        AclPatternType::Prefix => PROBE_NAME.starts_with(&acl.name),
    };
    let types = [AclResourceType::Topic, AclResourceType::Group, AclResourceType::TransactionalId];
    types.into_iter().find(|kind| !acls.iter().any(|acl| acl.kind == *kind && covers(acl)))
}

/// Returns a cutover blocker if the source is Azure Event Hubs and `spec.groups` has a wildcard. Event Hubs
/// lists only groups that have members, so the wildcard would miss the offsets of idle groups.
#[must_use]
pub fn idle_groups_blocker(plan: &MirrorPlan) -> Option<Blocker> {
    let is_event_hubs = plan.client.0.get("bootstrap.servers")?.to_ascii_lowercase().contains(".servicebus.");
    let message = "Event Hubs lists only groups that have members, so a wildcard misses the offsets of idle groups: list every \
                   group by its full name in spec.groups";
    (is_event_hubs && plan.groups.has_wildcard())
        .then(|| Blocker::new(Reason::IdleGroupsNotListed.as_str(), "idle-groups", message.to_owned()))
}

#[cfg(test)]
mod tests {
    use milena_auth::acl::{AclOperation, AclPermission};
    use milena_crds::{configs::broker_setting, mirror::Patterns};

    use super::*;

    fn default_of(key: &str) -> &'static str {
        broker_setting(key).unwrap().default.unwrap()
    }

    fn source(brokers: &[&[(&str, Option<&str>)]]) -> SourceLimits {
        let configs = |pairs: &&[(&str, Option<&str>)]| {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect()
        };
        SourceLimits { brokers: brokers.iter().map(configs).collect(), ..SourceLimits::default() }
    }

    fn failed(source: &SourceLimits, checks_acls: bool) -> Vec<String> {
        source.blockers(default_of, checks_acls).into_iter().map(|blocker| blocker.check).collect()
    }

    #[test]
    fn only_a_more_permissive_source_blocks() {
        let defaults: Vec<_> = config_keys().map(|key| (key, Some(default_of(key)))).collect();
        assert!(failed(&source(&[&defaults]), true).is_empty());
        for (key, permissive, strict) in [
            (MAX_TRANSACTION_TIMEOUT, "3600000", "60000"),
            ("group.min.session.timeout.ms", "1000", "10000"),
            ("message.max.bytes", "10000000", "1000012"),
            (ALLOW_EVERYONE, "TRUE", "false"),
        ] {
            assert_eq!(failed(&source(&[&defaults, &[(key, Some(permissive))]]), true), [key]);
            assert!(failed(&source(&[&[(key, Some(strict))]]), true).is_empty());
        }
    }

    #[test]
    fn allow_everyone_matters_only_if_this_cluster_checks_acls() {
        let (open, mut hidden) =
            (source(&[&[(ALLOW_EVERYONE, Some("true"))]]), source(&[&[(ALLOW_EVERYONE, None)]]));
        assert!(failed(&open, false).is_empty() && failed(&hidden, false).is_empty());
        assert_eq!(failed(&hidden, true), [ALLOW_EVERYONE]);
        assert!(
            hidden
                .blockers(|key| if key == ALLOW_EVERYONE { "true" } else { default_of(key) }, true)
                .is_empty()
        );
        hidden.requires_acls = true;
        assert!(failed(&hidden, true).is_empty());
    }

    #[test]
    fn a_type_with_a_wildcard_acl_is_not_probed() {
        let acl = |kind, name: &str, pattern| Binding {
            kind,
            name: name.to_owned(),
            pattern,
            user: "alice".to_owned(),
            host: "*".to_owned(),
            operation: AclOperation::Read,
            permission: AclPermission::Allow,
        };
        let mut acls = vec![
            acl(AclResourceType::Topic, "milena", AclPatternType::Prefix),
            acl(AclResourceType::Group, "billing", AclPatternType::Literal),
            acl(AclResourceType::TransactionalId, "*", AclPatternType::Literal),
        ];
        assert_eq!(type_to_probe(&acls), Some(AclResourceType::Group));
        acls.push(acl(AclResourceType::Group, "*", AclPatternType::Literal));
        assert_eq!(type_to_probe(&acls), None);
    }

    #[test]
    fn event_hubs_needs_literal_group_names() {
        let is_blocked = |host: &str, group: &str| {
            let mut plan = MirrorPlan { groups: Patterns(vec![group.to_owned()]), ..MirrorPlan::default() };
            plan.client.0.insert("bootstrap.servers".to_owned(), format!("{host}:9093"));
            idle_groups_blocker(&plan).is_some()
        };
        assert!(is_blocked("shop.servicebus.windows.net", "*"));
        assert!(!is_blocked("shop.servicebus.windows.net", "billing"));
        assert!(!is_blocked("kafka", "*"));
    }
}
