//! Builds and writes the status of a KafkaUser.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use milena_auth::acl::is_matchable_host;
use milena_crds::KafkaUser;
use milena_crds::user::KafkaUserStatus;
use milena_reasons::Reason;
use milena_reasons::condition_type::{READY, SPEC_APPLIED};

use super::decide::{UserProblem, has_certificate, has_password};
use crate::conditions::publish_new_failures;
use crate::context::Context;
use crate::error::Error;

/// Writes a user's status if it changed, and returns the updated object.
pub(crate) async fn write(
    context: &Context,
    user: Arc<KafkaUser>,
    verdict: Result<(), UserProblem>,
) -> Result<Option<KafkaUser>, Error> {
    let wanted = status(&user, verdict);
    let Some(mut got) = context.update_status(&*user, &wanted).await? else { return Ok(None) };
    let before = user.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    publish_new_failures(context, &*user, before, &wanted.conditions).await;
    // If an older CRD is installed, the API server drops the status fields that it does not know. Return the
    // desired status instead of the stored one, so that the operator does not keep rewriting it.
    got.status = Some(wanted);
    Ok(Some(got))
}

/// Builds the desired status.
pub(crate) fn status(user: &KafkaUser, verdict: Result<(), UserProblem>) -> KafkaUserStatus {
    let has_secret = has_password(user) || has_certificate(user);
    let name = user.name_any();
    // `status.cluster` is cleared if the user's KafkaCluster no longer exists.
    let is_lost = verdict.as_ref().is_err_and(|problem| problem.reason == Reason::ClusterNotFound);
    let (value, reason, mut message) = match verdict {
        Err(problem) => ("False", problem.reason, problem.message),
        Ok(()) if has_secret => {
            ("True", Reason::Ready, format!("the Secret {name} contains the user's credentials"))
        }
        Ok(()) => {
            ("True", Reason::Ready, "the user's credentials are managed outside the operator".to_owned())
        }
    };
    if let Some(host) = unmatchable_host(user) {
        message.push_str(&format!(
            "; the ACL rule for host \"{host}\" matches no client: a host must be an IP address, a CIDR \
             range, or * for any host"
        ));
    }
    let ready = condition(user, READY, value, reason, message);
    let differs = user
        .unapplied_spec()
        .map(|message| condition(user, SPEC_APPLIED, "False", Reason::UserStaysAsItIs, message));
    let there = user.status.as_ref().and_then(|status| status.cluster.clone());
    KafkaUserStatus {
        conditions: std::iter::once(ready).chain(differs).collect(),
        observed_generation: user.metadata.generation,
        cluster: if value == "True" {
            Some(user.cluster_name().to_owned())
        } else {
            there.filter(|_| !is_lost)
        },
        username: Some(user.user_name()),
        secret: has_secret.then_some(name),
    }
}

/// Builds a condition, keeping `lastTransitionTime` if the status value is unchanged.
fn condition(user: &KafkaUser, type_: &str, value: &str, reason: Reason, message: String) -> Condition {
    let before =
        user.status.iter().flat_map(|status| &status.conditions).find(|before| before.type_ == type_);
    let since =
        before.filter(|before| before.status == value).map(|before| before.last_transition_time.clone());
    Condition {
        type_: type_.to_owned(),
        status: value.to_owned(),
        reason: reason.to_string(),
        message,
        observed_generation: user.metadata.generation,
        last_transition_time: since.unwrap_or_else(now),
    }
}

/// Returns the host of an ACL rule that can never match a client. As in Kafka, such a rule is not an error.
fn unmatchable_host(user: &KafkaUser) -> Option<&str> {
    let rules = user.spec.authorization.iter().flat_map(|authorization| &authorization.acls);
    let mut hosts = rules.map(|rule| rule.host.as_str());
    hosts.find(|host| !is_matchable_host(host))
}

/// Returns the current time in whole seconds, as the API server stores it.
fn now() -> Time {
    let now = Timestamp::now();
    Time(Timestamp::from_second(now.as_second()).unwrap_or(now))
}
