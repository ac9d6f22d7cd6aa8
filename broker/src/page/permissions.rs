//! Explains what a principal may do, using the same ACL index as the authorizer.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use milena_auth::{
    Principal,
    acl::{AclPatternType, Operations, Verdict, bindings, user_of_principal},
};
use milena_control::cluster::Users;
use milena_crds::user::GROUP_PREFIX;
use serde_json::{Value, json};

/// Returns the allowed and denied operations on each resource pattern that an applicable ACL names.
/// `allow_everyone` is the value of `allow.everyone.if.no.acl.found`.
pub fn explain(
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
    let mut super_users = users.authorization.iter().flat_map(|authorization| &authorization.super_users);
    let is_super = super_users
        .any(|user| principal.acl_names().any(|name| name == user_of_principal(user).unwrap_or(user)));

    let acls = users.acls.of_principal(&principal);
    let applicable = acls.rules().flat_map(|rule| bindings("", std::slice::from_ref(rule)));
    let patterns: BTreeSet<_> = applicable.map(|acl| (acl.kind, acl.name, acl.pattern, acl.host)).collect();
    let resources = patterns.into_iter().map(|(kind, name, pattern, host)| {
        let address: IpAddr = host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let rights = match pattern {
            AclPatternType::Prefix => acls.rights_for_prefix(address.to_canonical(), kind, &name),
            AclPatternType::Literal => acls.rights(address.to_canonical(), kind, &name),
        };
        let with = |verdict| {
            Operations::known_to(kind)
                .iter()
                .filter(|operation| rights.verdict(*operation) == verdict)
                .collect::<Vec<_>>()
        };
        json!({
            "kind": kind,
            "name": name,
            "pattern": pattern,
            "host": host,
            "allowed": with(Verdict::Allowed),
            "denied": with(Verdict::Denied),
        })
    });
    Ok(json!({
        "isSuperUser": is_super,
        "allowEveryone": allow_everyone,
        "usesRbac": name.starts_with("system:serviceaccount:"),
        "resources": resources.collect::<Vec<_>>(),
    }))
}
