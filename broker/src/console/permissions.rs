//! Explains what a principal may do, using the same ACL index as the authorizer.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use milena_auth::{
    Principal,
    acl::{
        AclPatternType, AclResourceType, Binding, Operations, Rights, Verdict, bindings, principal_of_user,
        user_of_principal,
    },
};
use milena_control::cluster::Users;
use milena_crds::user::GROUP_PREFIX;
use serde_json::{Value, json};

/// Returns the super users, by the names under which their ACLs would be stored.
pub(crate) fn super_users(users: &Users) -> impl Iterator<Item = &str> {
    let configured = users.authorization.iter().flat_map(|authorization| &authorization.super_users);
    configured.map(|user| user_of_principal(user).unwrap_or(user))
}

/// Returns the allowed and denied operations, and the rules that decide them, on each resource pattern that an
/// applicable ACL names.
/// `allow_everyone` is the value of `allow.everyone.if.no.acl.found`.
pub(crate) fn explain(
    users: &Users,
    allow_everyone: bool,
    principal: &str,
    groups: &[&str],
) -> Result<Value, String> {
    let name = user_of_principal(principal).unwrap_or(principal);
    if name.is_empty() || name == GROUP_PREFIX {
        return Err("enter a principal such as User:alice or Group:billing".to_owned());
    }
    let groups = groups.iter().map(|group| group.strip_prefix(GROUP_PREFIX).unwrap_or(group));
    let principal = Principal::user(name).with_oauth_groups(groups.chain(name.strip_prefix(GROUP_PREFIX)));
    let super_user = super_users(users).find(|user| principal.acl_names().any(|name| name == *user));

    let acls = users.acls.of_principal(&principal);
    let applicable = Applicable::new(users, &principal);
    let patterns: BTreeSet<_> =
        applicable.0.values().flatten().map(|acl| (acl.kind, &acl.name, acl.pattern, &acl.host)).collect();
    let resources = patterns.into_iter().map(|(kind, name, pattern, host)| {
        let address: IpAddr = host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let permissions = match pattern {
            AclPatternType::Prefix => acls.rights_for_prefix(address.to_canonical(), kind, name),
            AclPatternType::Literal => acls.rights(address.to_canonical(), kind, name),
        };
        let with = |verdict| {
            Operations::known_to(kind)
                .iter()
                .filter(|operation| permissions.verdict(*operation) == verdict)
                .collect::<Vec<_>>()
        };
        let matching = applicable.matching(kind, name, pattern, address);
        json!({
            "kind": kind,
            "name": name,
            "pattern": pattern,
            "host": host,
            "allowed": with(Verdict::Allowed),
            "denied": with(Verdict::Denied),
            "rules": deciding_rules(&matching, kind, permissions),
        })
    });
    Ok(json!({
        "isSuperUser": super_user.is_some(),
        "superUser": super_user.map(principal_of_user),
        "allowEveryone": allow_everyone,
        "usesRbac": name.starts_with("system:serviceaccount:"),
        "resources": resources.collect::<Vec<_>>(),
    }))
}

/// The ACLs that apply to a principal, by resource name.
struct Applicable(BTreeMap<String, Vec<Binding>>);

impl Applicable {
    fn new(users: &Users, principal: &Principal) -> Self {
        let names: BTreeSet<&str> = principal.acl_names().chain(["*"]).collect();
        let rules: BTreeMap<_, _> = users.acls.rules().filter(|(user, _)| names.contains(&***user)).collect();
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for acl in rules.into_iter().flat_map(|(user, rules)| bindings(user, rules)) {
            by_name.entry(acl.name.clone()).or_default().push(acl);
        }
        Self(by_name)
    }

    /// Returns the ACLs that cover all resources of a pattern, the most specific first.
    fn matching(
        &self,
        kind: AclResourceType,
        name: &str,
        pattern: AclPatternType,
        address: IpAddr,
    ) -> Vec<&Binding> {
        let names = (0..=name.len()).rev().filter_map(|length| name.get(..length)).chain(["*"]);
        names
            .filter_map(|name| self.0.get(name))
            .flatten()
            .filter(|acl| acl.kind == kind)
            .filter(|acl| {
                acl.host == "*"
                    || acl
                        .host
                        .parse()
                        .is_ok_and(|host: IpAddr| host.to_canonical() == address.to_canonical())
            })
            .filter(|acl| match acl.pattern {
                AclPatternType::Prefix => name.starts_with(&acl.name),
                AclPatternType::Literal => acl.name == "*" || acl.name == name && pattern == acl.pattern,
            })
            .collect()
    }
}

/// Attributes each allowed or denied operation to the first ACL that has the same verdict by itself.
fn deciding_rules(matching: &[&Binding], kind: AclResourceType, permissions: Rights) -> Vec<Value> {
    let mut decided = BTreeMap::<_, Vec<_>>::new();
    for operation in Operations::known_to(kind)
        .iter()
        .filter(|operation| permissions.verdict(*operation) != Verdict::Unsaid)
    {
        let verdict_of = |acl: &Binding| Rights::of_rule(acl.permission, &[acl.operation]).verdict(operation);
        if let Some(acl) = matching.iter().find(|acl| verdict_of(acl) == permissions.verdict(operation)) {
            decided.entry(*acl).or_default().push(operation);
        }
    }
    let describe = |(acl, decides): (&Binding, Vec<_>)| {
        json!({
            "decides": decides,
            "principal": principal_of_user(&acl.user),
            "permission": acl.permission,
            "operation": acl.operation,
            "kind": acl.kind,
            "name": acl.name,
            "pattern": acl.pattern,
            "host": acl.host,
        })
    };
    decided.into_iter().map(describe).collect()
}
