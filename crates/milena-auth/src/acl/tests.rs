use std::net::IpAddr;

use milena_crds::user::AclResource;
use proptest::prelude::*;

use super::*;
use AclOperation as Op;
use AclPermission::{Allow, Deny};
use AclResourceType::{Cluster, Group, Topic};

const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 168, 1, 1));
const OTHER_HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 168, 1, 2));

/// Builds a rule. A name that ends in `*` after other characters becomes a prefix pattern.
fn rule(kind: AclPermission, resource: AclResourceType, name: &str, operations: &[Op]) -> AclRule {
    let (name, pattern_type) = match name.strip_suffix('*') {
        Some(prefix) if !prefix.is_empty() => (prefix, AclPatternType::Prefix),
        _ => (name, AclPatternType::Literal),
    };
    let resource = AclResource { kind: resource, name: Some(name.to_owned()), pattern_type };
    AclRule { kind, resource, operations: operations.to_vec(), host: "*".to_owned() }
}

fn from(host: IpAddr, rule: AclRule) -> AclRule {
    AclRule { host: host.to_string(), ..rule }
}

fn acls<const N: usize>(users: [(&str, Vec<AclRule>); N]) -> Acls {
    let mut acls = Acls::default();
    users.into_iter().for_each(|(user, rules)| acls.set(user, rules));
    acls
}

fn may(acls: &Acls, user: &str, operation: Op, kind: AclResourceType, name: &str) -> bool {
    acls.of_user(user).rights(HOST, kind, name).verdict(operation) == Verdict::Allowed
}

#[test]
fn only_allow_rules_imply_other_operations() {
    let implied = |kind: AclPermission, operation: Op, other: Op| {
        let acls = acls([("bob", vec![rule(kind, Topic, "foo_*", &[operation])])]);
        acls.of_user("bob").rights(HOST, Topic, "foo_bar").verdict(other)
    };
    for operation in [Op::Describe, Op::Read, Op::Write, Op::Delete, Op::Alter, Op::All] {
        assert_eq!(implied(Allow, operation, Op::Describe), Verdict::Allowed, "{operation:?}");
    }
    assert_eq!(implied(Allow, Op::Create, Op::Describe), Verdict::Unsaid);
    assert_eq!(implied(Allow, Op::AlterConfigs, Op::DescribeConfigs), Verdict::Allowed);
    for operation in [Op::Read, Op::Write, Op::Delete, Op::Alter] {
        assert_eq!(implied(Deny, operation, Op::Describe), Verdict::Unsaid, "{operation:?}");
    }
    assert_eq!(implied(Deny, Op::AlterConfigs, Op::DescribeConfigs), Verdict::Unsaid);
    assert_eq!(implied(Deny, Op::All, Op::DescribeConfigs), Verdict::Denied);
}

/// Follows a test case of Kafka's authorizer.
#[test]
fn deny_takes_precedence_over_allow() {
    let acls = acls([
        ("alice", vec![rule(Deny, Topic, "foo", &[Op::All]), rule(Allow, Topic, "foo*", &[Op::Read])]),
        ("*", vec![rule(Deny, Topic, "foo", &[Op::All]), rule(Allow, Topic, "foo*", &[Op::Describe])]),
    ]);
    let requested = |user, questions: &[(Op, &str)]| -> Vec<bool> {
        questions.iter().map(|(operation, name)| may(&acls, user, *operation, Topic, name)).collect()
    };
    let alice = [(Op::Write, "foo"), (Op::Read, "foo"), (Op::Describe, "foo"), (Op::Read, "foobar")];
    assert_eq!(requested("alice", &alice), [false, false, false, true]);
    let bob = [(Op::Describe, "foo"), (Op::Read, "foo"), (Op::Describe, "foobaz"), (Op::Read, "foobaz")];
    assert_eq!(requested("bob", &bob), [false, false, true, false]);
}

#[test]
fn rules_apply_only_to_their_host() {
    let acls = acls([(
        "alice",
        vec![
            from(HOST, rule(Deny, Topic, "foo", &[Op::Read])),
            rule(Allow, Topic, "foo", &[Op::Read]),
            from(OTHER_HOST, rule(Allow, Group, "*", &[Op::Read])),
            AclRule { host: "a.name.is.no.address".to_owned(), ..rule(Allow, Cluster, "*", &[Op::All]) },
        ],
    )]);
    let verdict = |host, kind, name: &str| acls.of_user("alice").rights(host, kind, name).verdict(Op::Read);
    assert_eq!(
        (verdict(HOST, Topic, "foo"), verdict(OTHER_HOST, Topic, "foo")),
        (Verdict::Denied, Verdict::Allowed)
    );
    assert_eq!(
        (verdict(HOST, Group, "g"), verdict(OTHER_HOST, Group, "g")),
        (Verdict::Unsaid, Verdict::Allowed)
    );
    assert_eq!(verdict(HOST, Cluster, CLUSTER_NAME), Verdict::Unsaid);
}

#[test]
fn rules_apply_to_every_address_in_their_cidr_range() {
    let within =
        |range: &str, kind| AclRule { host: range.to_owned(), ..rule(kind, Topic, "foo", &[Op::Read]) };
    let rules = vec![within("10.0.0.0/8", Allow), within("10.1.0.0/16", Deny), within("fd00::/8", Allow)];
    let acls = acls([("alice", rules)]).of_user("alice");
    for (host, verdict) in [
        ("10.0.0.0", Verdict::Allowed),
        ("10.1.255.255", Verdict::Denied),
        ("::ffff:10.1.0.1", Verdict::Denied),
        ("11.0.0.0", Verdict::Unsaid),
        ("fd00::1", Verdict::Allowed),
    ] {
        assert_eq!(acls.rights(host.parse().unwrap(), Topic, "foo").verdict(Op::Read), verdict, "{host}");
    }
}

#[test]
fn a_cluster_needs_no_name() {
    let mut unnamed = rule(Allow, Cluster, CLUSTER_NAME, &[Op::Create]);
    unnamed.resource.name = None;
    assert!(may(&acls([("a", vec![unnamed])]), "a", Op::Create, Cluster, CLUSTER_NAME));
}

#[test]
fn bindings_are_added_and_removed_individually() {
    let one = |operation| Binding {
        kind: Topic,
        name: "orders".to_owned(),
        pattern: AclPatternType::Prefix,
        user: "alice".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: Allow,
    };
    let mut rules = vec![rule(Deny, Topic, "orders*", &[Op::Delete])];
    for operation in [Op::Read, Op::Write, Op::Read] {
        add_binding(&mut rules, &one(operation));
    }
    assert_eq!(rules.len(), 2);
    assert_eq!(rules[1], rule(Allow, Topic, "orders*", &[Op::Read, Op::Write]));
    let filter = Filter { operation: Some(Op::Write), ..Filter::default() };
    let found: Vec<Binding> = bindings("alice", &rules).filter(|binding| filter.matches(binding)).collect();
    assert_eq!(found, [one(Op::Write)]);
    remove_binding(&mut rules, &one(Op::Write));
    remove_binding(&mut rules, &one(Op::Read));
    assert_eq!(rules, [rule(Deny, Topic, "orders*", &[Op::Delete])]);
}

#[test]
fn filters_compare_names_as_kafka_does() {
    let rules = [
        rule(Allow, Topic, "orders", &[Op::Read]),
        rule(Allow, Topic, "ord*", &[Op::Read]),
        rule(Allow, Topic, "*", &[Op::Read]),
        rule(Allow, Topic, "other", &[Op::Read]),
    ];
    let found = |name: Option<&str>, pattern| -> Vec<String> {
        let filter = Filter { name: name.map(str::to_owned), pattern, ..Filter::default() };
        bindings("a", &rules).filter(|binding| filter.matches(binding)).map(|binding| binding.name).collect()
    };
    let only = PatternFilter::Only;
    assert_eq!(found(Some("orders"), PatternFilter::Match), ["orders", "ord", "*"]);
    assert_eq!(found(Some("orders"), PatternFilter::Any), ["orders"]);
    assert_eq!(found(Some("*"), only(AclPatternType::Literal)), ["*"]);
    assert_eq!(found(None, only(AclPatternType::Prefix)), ["ord"]);
    assert_eq!(found(None, PatternFilter::Any).len(), 4);
    let of_group = Filter { principal: Some("Group:a".to_owned()), ..Filter::default() };
    assert_eq!(bindings("a", &rules).filter(|binding| of_group.matches(binding)).count(), 0);
}

/// Reference implementation that scans every rule, with the semantics of Kafka's authorizer.
fn naive(
    all: &[(String, AclRule)],
    user: &str,
    host: IpAddr,
    (operation, kind, name): (Op, AclResourceType, &str),
) -> (Verdict, bool) {
    let (mut allowed, mut denied, mut named) = (false, false, false);
    for (of, rule) in all {
        let pattern = rule.resource.name.as_deref().unwrap();
        let is_about = match rule.resource.pattern_type {
            AclPatternType::Prefix => name.starts_with(pattern),
            AclPatternType::Literal => name == pattern || pattern == "*",
        };
        if rule.resource.kind != kind || !is_about {
            continue;
        }
        named = true;
        if (of != user && of != "*") || (rule.host != "*" && rule.host != host.to_string()) {
            continue;
        }
        for named in &rule.operations {
            let implies = match (rule.kind, operation) {
                (Allow, Op::Describe) => {
                    [Op::Describe, Op::Read, Op::Write, Op::Delete, Op::Alter].contains(named)
                }
                (Allow, Op::DescribeConfigs) => [Op::DescribeConfigs, Op::AlterConfigs].contains(named),
                _ => *named == operation,
            };
            if implies || *named == Op::All {
                allowed |= rule.kind == Allow;
                denied |= rule.kind == Deny;
            }
        }
    }
    let verdict = match (denied, allowed) {
        (true, _) => Verdict::Denied,
        (_, true) => Verdict::Allowed,
        _ => Verdict::Unsaid,
    };
    (verdict, named)
}

/// Reference implementation of Kafka's `Authorizer.authorizeByResourceType`.
fn naive_any(
    all: &[(String, AclRule)],
    user: &str,
    host: IpAddr,
    (operation, kind): (Op, AclResourceType),
) -> bool {
    if naive(all, user, host, (operation, kind, "hardcode")).0 == Verdict::Allowed {
        return true;
    }
    let counts = |(of, rule): &&(String, AclRule)| {
        (of == user || of == "*")
            && (rule.host == "*" || rule.host == host.to_string())
            && rule.resource.kind == kind
            && rule.operations.iter().any(|named| [operation, Op::All].contains(named))
    };
    let patterns = |permission| {
        let rules = all.iter().filter(counts).filter(move |(_, rule)| rule.kind == permission);
        rules.map(|(_, rule)| (rule.resource.pattern_type, rule.resource.name.clone().unwrap()))
    };
    let denies: Vec<_> = patterns(Deny).collect();
    let every = (AclPatternType::Literal, "*".to_owned());
    if denies.contains(&every) {
        return false;
    }
    patterns(Allow).any(|(pattern, name)| {
        let is_denied = |(of, denied): &(AclPatternType, String)| match of {
            AclPatternType::Literal => pattern == AclPatternType::Literal && *denied == name,
            AclPatternType::Prefix => name.starts_with(denied.as_str()),
        };
        (pattern, name.clone()) == every || !denies.iter().any(is_denied)
    })
}

const OPERATIONS: [Op; 12] = [
    Op::All,
    Op::Read,
    Op::Write,
    Op::Create,
    Op::Delete,
    Op::Alter,
    Op::Describe,
    Op::ClusterAction,
    Op::DescribeConfigs,
    Op::AlterConfigs,
    Op::IdempotentWrite,
    Op::TwoPhaseCommit,
];

prop_compose! {
    fn any_rule()(
        kind in prop::sample::select(&[Allow, Allow, Deny]),
        resource in prop::sample::select(&[Topic, Group]),
        name in "[ab]{1,4}|\\*|é?a",
        prefix in any::<bool>(),
        operations in prop::collection::vec(prop::sample::select(&OPERATIONS), 1..3),
        host in prop::sample::select(&["*", "*", "192.168.1.1", "192.168.1.2"]),
    ) -> AclRule {
        let pattern_type = if prefix { AclPatternType::Prefix } else { AclPatternType::Literal };
        let resource = AclResource { kind: resource, name: Some(name), pattern_type };
        AclRule { kind, resource, operations, host: host.to_owned() }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn index_matches_reference_authorizer(
        rules in prop::collection::vec((prop::sample::select(&["alice", "bob", "*"]), any_rule()), 0..12),
        gone in prop::sample::select(&["alice", "bob", "nobody"]),
        names in prop::collection::vec("[abc]{0,5}|\\*a?|é?a?", 8),
    ) {
        let mut rules: Vec<(String, AclRule)> =
            rules.into_iter().map(|(user, rule)| (user.to_owned(), rule)).collect();
        let mut acls = Acls::default();
        for user in ["alice", "bob", "*"] {
            let own = rules.iter().filter(|(of, _)| of == user).map(|(_, rule)| rule.clone());
            acls.set(user, own.collect());
        }
        acls.set(gone, Vec::new());
        rules.retain(|(user, _)| user != gone);
        for user in ["alice", "carol"] {
            let said = acls.of_user(user);
            for operation in OPERATIONS {
                for name in &names {
                    let request = (operation, Topic, name.as_str());
                    let found = said.rights(HOST, Topic, name).verdict(operation);
                    let expected = naive(&rules, user, HOST, request);
                    prop_assert_eq!((found, acls.has_rule_for(Topic, name)), expected, "{} {:?} {:?}", user, request, rules);
                }
            }
            for request in [(Op::Write, Topic), (Op::Read, Group)] {
                let found = said.allows_any(HOST, request.1, request.0);
                prop_assert_eq!(found, naive_any(&rules, user, HOST, request), "{} {:?} {:?}", user, request, rules);
            }
        }
    }
}
