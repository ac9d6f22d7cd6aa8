//! Authorizes registry requests. A subject uses the ACLs of its topic.

use std::cell::RefCell;

use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use milena_node::{auth::Requester, node::Node};
use milena_registry::{Access, Method, Outcome, Progress, Request, Rights, topic_of};
use tokio::task::yield_now;

use super::lock_for_parsing;

/// Maximum number of times that a registry request is evaluated. An evaluation may need permissions that must
/// first be looked up at the Kubernetes API server. The request is then evaluated again, and may need further
/// permissions.
const MAX_ROUNDS: usize = 5;

type Need = (AclOperation, AclResourceType, String);

/// Handles a schema registry request by calling `response`, which gets a function that checks the requester's
/// permissions. If `requester` is `None`, everything is allowed. If `response` pauses, it is called again.
pub(crate) async fn decide(
    node: &Node,
    requester: Option<&Requester>,
    request: &Request,
    progress: &mut Progress,
    response: &(dyn Fn(Rights<'_>, &mut Progress) -> Option<Outcome> + Sync),
) -> Outcome {
    let permissions = requester.map(|requester| requester.rights(&node.authorizer)).unwrap_or_default();
    let mut round = 0;
    loop {
        let (outcome, mut denied) = {
            let _turn = lock_for_parsing(request).await;
            let denied = RefCell::<Vec<Need>>::default();
            let is_allowed = |access, subject: Option<&str>| {
                let (operation, kind, name) = need(access, subject);
                let is_allowed =
                    permissions.is_unrestricted() || permissions.would_allow(operation, kind, name);
                denied.borrow_mut().extend((!is_allowed).then(|| (operation, kind, name.to_owned())));
                is_allowed
            };
            (response(&is_allowed, progress), denied.into_inner())
        };
        let Some(outcome) = outcome else {
            yield_now().await;
            continue;
        };
        let last = denied.last().cloned();
        denied.retain(|(operation, kind, name)| permissions.needs_review(*operation, *kind, [name.as_str()]));
        round += 1;
        if denied.is_empty() || round == MAX_ROUNDS {
            if let Some((operation, kind, name)) = last.filter(|_| outcome.reply.status == 403) {
                // Repeat the check that was denied, this time with `allow`, which writes the denial to the
                // audit log.
                permissions.allow(operation, kind, &name);
            }
            return outcome;
        }
        while let Some(&(operation, kind, _)) = denied.first() {
            let alike = denied.iter().filter(|other| (other.0, other.1) == (operation, kind));
            let names: Vec<&str> = alike.map(|other| other.2.as_str()).collect();
            permissions.review_access(operation, kind, names).await;
            denied.retain(|other| (other.0, other.1) != (operation, kind));
        }
    }
}

fn need(access: Access, subject: Option<&str>) -> (AclOperation, AclResourceType, &str) {
    let Some(subject) = subject else {
        return (AclOperation::AlterConfigs, AclResourceType::Cluster, CLUSTER_NAME);
    };
    let operation = match access {
        Access::Read => AclOperation::Describe,
        Access::Register => AclOperation::Write,
        Access::Configure => AclOperation::AlterConfigs,
        Access::Delete => AclOperation::Delete,
    };
    (operation, AclResourceType::Topic, topic_of(subject))
}

/// Writes a registry change to the audit log.
pub(crate) fn audit_change(node: &Node, requester: &Requester, method: Method, target: &str) {
    let operation = match method {
        Method::Delete => AclOperation::Delete,
        Method::Put => AclOperation::AlterConfigs,
        Method::Get | Method::Post => AclOperation::Write,
    };
    let peer = &requester.peer;
    node.trail.changed(
        &peer.principal.load(),
        peer.remote,
        operation,
        format_args!("registry{target}"),
        None::<&str>,
    );
}
