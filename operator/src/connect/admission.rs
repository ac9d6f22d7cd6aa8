//! Accepts or refuses a KafkaConnect's spec as a whole, before any object is changed.

use k8s_openapi::ByteString;
use milena_crds::{KafkaConnect, KafkaConnectSpec};
use serde_json::json;

use super::objects::{self, DesiredObject};
use super::pod::{self, TemplateInputs};
use super::workers::resolve_access;
use super::{Shared, apply, properties, references, worker_secrets};
use crate::cluster::failures::{Failure, Failures};
use crate::context::Context;
use crate::hash::fnv1a;
use crate::watch::name_of;

/// Returns whether the `requested` spec removes a network peer or an ACL that is still in effect.
pub(crate) fn has_waiting_revocation(effective: &KafkaConnectSpec, requested: &KafkaConnectSpec) -> bool {
    let keeps_acls = requested.acls.as_ref().is_none_or(|wanted| {
        effective.acls.as_ref().is_some_and(|acls| acls.iter().all(|acl| wanted.contains(acl)))
    });
    !keeps_acls
        || effective.network_policy_peers.iter().any(|peer| !requested.network_policy_peers.contains(peer))
}

/// The inputs of a review other than the specs.
pub(crate) struct Review<'a> {
    pub shared: &'a Shared,
    pub context: &'a Context,
    pub assigns_users: bool,
}

impl Review<'_> {
    /// Validates the `requested` spec, and dry-runs the objects in which it differs from the `accepted` spec.
    /// Returns whether it is acceptable, and adds the reasons to `failures` if not.
    pub(crate) async fn run(
        &self,
        requested: &KafkaConnect,
        accepted: Option<&KafkaConnect>,
        failures: &mut Failures,
    ) -> bool {
        let Some(desired) = failures.check("spec", self.preview(requested).await) else { return false };
        let before = match accepted {
            Some(accepted) => self.preview(accepted).await.unwrap_or_default(),
            // Workers run, but the record of their spec is lost.
            None if requested.status.as_ref().is_some_and(|status| status.replicas > 0) => Vec::new(),
            None => return true,
        };
        let mut is_acceptable = true;
        for changed in desired.iter().filter(|new| before.iter().all(|old| old.object != new.object)) {
            let result = apply::dry_run(self.context, changed).await;
            is_acceptable &= failures.check(&apply::title(changed), result).is_some();
        }
        is_acceptable
    }

    /// Builds the objects of a spec, without the values of Secrets.
    async fn preview(&self, connect: &KafkaConnect) -> Result<Vec<DesiredObject>, Failure> {
        let Self { shared, context, assigns_users } = *self;
        let access = resolve_access(shared, context, connect).await?;
        let (settings, mut named) = properties::settings(connect, &access)?;
        let files = properties::files(connect, &access, &settings)?;
        let keys = named.iter().map(|reference| (reference.file(), ByteString::default())).collect();
        // The workers' own KafkaUser gets its Secret only after the spec is accepted.
        named
            .retain(|reference| access.own_user.is_none() || reference.secret != objects::base_name(connect));
        if !named.is_empty() {
            // This obtains access to the namespace's Secrets.
            worker_secrets::read_mounted_secret(context, connect).await?;
            references::look_up(
                &named,
                &worker_secrets::read_values(context, &name_of(connect).0, &named).await?,
            )?;
        }
        let version = format!("{:016x}", fnv1a(json!(files).to_string().as_bytes()));
        let inputs = TemplateInputs { access: &access, settings_version: &version, assigns_users };
        let mut all = objects::supporting_objects(connect, &files, &context.lease.0);
        all.extend(access.own_user.as_ref().map(|spec| objects::user(connect, spec)));
        all.push(objects::secret(connect, &keys));
        all.push(objects::stateful_set(connect, &pod::template(connect, &inputs)));
        Ok(all)
    }
}
