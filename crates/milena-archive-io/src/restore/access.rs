//! Restores ACLs and quotas.

use std::{collections::BTreeMap, sync::Arc};

use milena_archive::catalog::Catalog;
use milena_auth::acl::bindings;
use milena_control::{
    Refusal,
    cluster::Users,
    quotas::{self, Quota, QuotaSubject},
    users::{AclChanges, UserEdit, new_spec},
};
use milena_crds::{KafkaUser, names};
use milena_node::node::Node;
use tracing::warn;

const WITHOUT_AUTHORIZATION: &str = "milena.restore.without.authorization";

/// Fails if the restore would open protected records to every client, unless the config asks for that.
pub(crate) fn check_authorization(node: &Node, catalog: &Catalog) -> Result<(), String> {
    // The broker's config does not follow the metadata image before the logs are open.
    let (image, config) = (node.control.image().borrow().clone(), node.config());
    let allowed = image.settings.all.get(WITHOUT_AUTHORIZATION).map(|value| value.as_str());
    let allowed = allowed.unwrap_or_else(|| config.layers.start.text(WITHOUT_AUTHORIZATION));
    if !catalog.checks_rights
        || image.users.authorization.is_some()
        || allowed.trim().eq_ignore_ascii_case("true")
    {
        return Ok(());
    }
    Err(format!(
        "the original cluster enforced ACLs, but this cluster would let every client read everything. Set \
         spec.authorization in the KafkaCluster, or accept that with the broker config {WITHOUT_AUTHORIZATION}=true"
    ))
}

/// Restores ACLs and quotas, except for users that already have their own in this cluster.
pub(super) async fn restore_acls_and_quotas(
    node: &Node,
    cluster: &str,
    catalog: &Catalog,
) -> Result<(), String> {
    let current = node.view().image.users.clone();
    let mut saved = Users { quotas: Arc::new(catalog.quotas.clone()), ..Users::default() };
    for (number, spec) in catalog.users.iter().enumerate() {
        saved.apply(&KafkaUser::new(&number.to_string(), spec.clone()));
    }
    match write_users(node, cluster, &saved, &current).await {
        // If this cluster has authorization disabled, its brokers may lack the RBAC permission to write
        // KafkaUsers. Skip the ACLs and quotas instead of failing the restore.
        Err(refusal) if current.authorization.is_none() && !refusal.code.is_retriable() => {
            warn!(%refusal, "cannot restore ACLs and quotas; skipping them because authorization is disabled");
            Ok(())
        }
        written => written.map_err(|refusal| format!("failed to restore ACLs and quotas: {refusal}")),
    }
}

/// Completes the existing KafkaUsers. Every other user gets a KafkaUser whose name marks it as restored, so
/// that the user's own KafkaUser can take over from it.
async fn write_users(node: &Node, cluster: &str, saved: &Users, current: &Users) -> Result<(), Refusal> {
    let is_new = |user: &str| !current.by_user.contains_key(user);
    let mut new_users = BTreeMap::new();
    let mut edit_new_user = |user: &str, edit: UserEdit| {
        let entry = new_users.entry(names::restored_user(cluster, user));
        edit.apply(entry.or_insert_with_key(|object| new_spec(cluster, object, user)));
    };
    for name in saved.by_user.keys() {
        let rules = saved.of_user(name).filter_map(|(_, user)| user.spec.authorization.as_ref());
        let add: Vec<_> = rules.flat_map(|rules| bindings(name, &rules.acls)).collect();
        if add.is_empty() || current.of_user(name).any(|(_, user)| user.spec.authorization.is_some()) {
            continue;
        }
        let changes = AclChanges { add, remove: Vec::new() };
        match is_new(name) {
            true => edit_new_user(name, UserEdit::Acls(changes)),
            false => node.control.alter_acls(name, changes).await?,
        }
    }
    let limited = quotas::all(current);
    for (entity, values) in quotas::all(saved).into_iter().filter(|(entity, _)| !limited.contains_key(entity))
    {
        let changes = Quota::ALL.map(|quota| (quota, quota.of(&values))).into();
        match &entity.user {
            Some(QuotaSubject::Named(name)) if is_new(name) => {
                edit_new_user(name, UserEdit::Quotas(entity.client, changes))
            }
            _ => node.control.alter_quotas(entity, changes).await?,
        }
    }
    for (object, spec) in new_users {
        node.control.put_user(&object, Some(spec)).await?;
    }
    Ok(())
}
