//! Records a resource's accepted spec in its annotation, and reports it in the `Accepted` condition.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::{Resource, ResourceExt as _};
use milena_crds::accepted::{ACCEPTED_CONFIG, ACCEPTED_SPEC, Accepted, Recorded};
use milena_crds::names::PAUSED;
use milena_reasons::Reason;
use milena_reasons::condition_type::RECORDED;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::watch::{name_of, trim};

/// Sets or removes the annotation, and returns the resource if it changed. The status gets the annotation's
/// digest first, and later status writes must keep [`Recorded::digests`].
///
/// # Errors
/// [`Error::Conflict`] if the resource has changed since it was read. A refusal is an error only if it leaves an
/// outdated annotation, so that a resource that the operator may not annotate still works.
pub(crate) async fn record<K>(
    context: &Context,
    object: &K,
    value: Option<String>,
) -> Result<Option<K>, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Recorded
        + Clone
        + DeserializeOwned
        + Debug,
{
    let before = object.annotations().get(ACCEPTED_SPEC);
    let is_listed = value.as_ref().is_none_or(|value| object.lists_digest_of(value) == Some(true));
    if is_listed && before == value.as_ref() && !object.annotations().contains_key(ACCEPTED_CONFIG) {
        return Ok(None);
    }
    context.may_write()?;
    let (namespace, name) = name_of(object);
    let api: Api<K> = Api::namespaced(context.client.clone(), &namespace);
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let (mut version, mut conditions) = (object.resource_version(), object.reported().1.to_vec());
    conditions.retain(|condition| condition.type_ != RECORDED);
    conditions.push(recorded_condition(object.digests(value.as_deref())));
    let write = async {
        if !is_listed {
            let patch =
                json!({ "metadata": { "resourceVersion": version }, "status": { "conditions": conditions } });
            version = with_timeout(api.patch_status(&name, &parameters, &Patch::Merge(patch)))
                .await?
                .resource_version();
        }
        let annotations = json!({ ACCEPTED_SPEC: value, ACCEPTED_CONFIG: null });
        let patch = json!({ "metadata": { "resourceVersion": version, "annotations": annotations } });
        with_timeout(api.patch(&name, &parameters, &Patch::Merge(patch))).await
    };
    match write.await {
        Err(Error::Refused(reason)) if before.is_none() => {
            tracing::warn!(reason, "cannot record the accepted spec; it will not survive a restart");
            Ok(None)
        }
        response => Ok(Some(trim(response?))),
    }
}

/// Builds a new `Recorded` condition.
pub(crate) fn recorded_condition(digests: String) -> Condition {
    Condition {
        type_: RECORDED.to_owned(),
        status: "True".to_owned(),
        reason: Reason::Digest.to_string(),
        message: digests,
        observed_generation: None,
        last_transition_time: Time(Timestamp::now()),
    }
}

/// Returns the status, reason and message of the `Accepted` condition, or None if the resource's current
/// generation is accepted.
pub(crate) fn condition<K: Recorded<Settings: PartialEq>>(
    requested: &K,
    accepted: Option<&Accepted<K::Settings>>,
    is_paused: bool,
    has_waiting_revocation: bool,
) -> Option<(bool, Reason, String)> {
    let kept = accepted.map_or_else(
        || "no accepted spec is on record, so the pods stay as they are".to_owned(),
        |accepted| format!("the spec of generation {} stays in effect", accepted.generation),
    );
    if let Some(accepted) = accepted.filter(|it| it.spec == requested.requested_settings()) {
        return (Some(accepted.generation) != requested.meta().generation).then_some((
            true,
            Reason::Unchanged,
            kept,
        ));
    }
    let (reason, mut message) = match is_paused {
        true => (
            Reason::Paused,
            format!(
                "{kept} while reconciliation is paused. To apply this spec, including access that it grants or \
                 restores, end the pause: remove the annotation {PAUSED}"
            ),
        ),
        false => (Reason::SpecRefused, format!("{kept}: see the Ready condition")),
    };
    if has_waiting_revocation {
        message.push_str(
            ". A revocation has to wait: the access that this spec removes is not revoked until all its changes \
             to access can be applied",
        );
    }
    Some((false, reason, message))
}
