//! Replaces a KafkaUser that a restore created with the user's own KafkaUser. Brokers combine the ACLs of all
//! KafkaUsers of a principal, so the restored one would keep granting what its owner has revoked.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_crds::{KafkaUser, names};
use milena_reasons::Reason;
use serde_json::{Map, Value, json};

use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::delegates::original_of;
use crate::error::Error;
use crate::ownership::Owner;

/// The spec fields that a restore sets.
const RESTORED_FIELDS: [&str; 3] = ["authorization", "quotas", "quotasByClient"];

/// Deletes each restored KafkaUser whose principal has a KafkaUser of its own.
pub(crate) async fn adopt(
    context: &Context,
    cluster: &Owner,
    users: &[&Arc<KafkaUser>],
    has_origin: bool,
) -> Result<(), Error> {
    let api: Api<KafkaUser> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let mut result = Ok(());
    for (restored, own) in find_duplicates(users, has_origin) {
        result = result.and(replace(context, &api, &restored, &own).await);
    }
    result
}

/// Copies the spec fields that none of the principal's own KafkaUsers sets, and deletes the restored one.
async fn replace(
    context: &Context,
    api: &Api<KafkaUser>,
    restored: &str,
    own_names: &[String],
) -> Result<(), Error> {
    // The operator's cache omits ACLs and quotas.
    let Some(restored) = with_timeout(api.get_opt(restored)).await? else { return Ok(()) };
    let mut own = Vec::new();
    for name in own_names {
        own.extend(with_timeout(api.get_opt(name)).await?);
    }
    own.retain(|user| {
        user.user_name() == restored.user_name() && user.cluster_name() == restored.cluster_name()
    });
    let Some(successor) = own.iter().min_by_key(|user| user.spec.authentication.is_none()) else {
        return Ok(());
    };
    let inherited = inherited_fields(&restored, &own);
    context.may_write()?;
    // A user from another namespace gets only the ACLs that its namespace may grant.
    if !inherited.is_empty() && original_of(successor).is_none() {
        let patch =
            json!({ "metadata": { "resourceVersion": successor.resource_version() }, "spec": inherited });
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        with_timeout(api.patch(&successor.name_any(), &parameters, &Patch::Merge(patch))).await?;
    }
    let unchanged = Preconditions { uid: restored.uid(), resource_version: restored.resource_version() };
    match with_timeout(api.delete(&restored.name_any(), &DeleteParams::default().preconditions(unchanged)))
        .await
    {
        Err(Error::NotFound) => return Ok(()),
        deleted => drop(deleted?),
    }
    let note = format!("Replaced the restored KafkaUser {}", restored.name_any());
    context
        .publish_event(&successor.object_ref(&()), EventType::Normal, Reason::Adopted, "AdoptKafkaUser", note)
        .await;
    Ok(())
}

fn inherited_fields(restored: &KafkaUser, own: &[KafkaUser]) -> Map<String, Value> {
    let field = |user: &KafkaUser, name: &str| json!(user.spec).get(name).cloned();
    let omitted =
        RESTORED_FIELDS.into_iter().filter(|name| own.iter().all(|user| field(user, name).is_none()));
    omitted.filter_map(|name| Some((name.to_owned(), field(restored, name)?))).collect()
}

/// Returns the name of each restored KafkaUser whose principal has its own KafkaUsers, with their names.
fn find_duplicates(users: &[&Arc<KafkaUser>], has_origin: bool) -> Vec<(String, Vec<String>)> {
    let (mut restored, mut own) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
    for user in users {
        if user.spec.authentication.is_some() || !user.annotations().contains_key(names::CREATED_BY) {
            own.entry(user.user_name()).or_default().push(user.name_any());
        } else if has_restored_name(user, has_origin) {
            restored.push(user);
        }
    }
    restored
        .into_iter()
        .filter_map(|user| Some((user.name_any(), own.get(&user.user_name())?.clone())))
        .collect()
}

/// Returns whether a KafkaUser that a broker created is named like a restored one. Earlier releases used the
/// same names as for Kafka clients, so those names count in a restored cluster.
fn has_restored_name(user: &KafkaUser, has_origin: bool) -> bool {
    let (name, cluster, principal) = (user.name_any(), user.cluster_name(), user.user_name());
    let earlier_names =
        [names::object_name(&principal), names::object_name_in(cluster, &principal), "everybody".to_owned()];
    name == names::restored_user(cluster, &principal) || (has_origin && earlier_names.contains(&name))
}
