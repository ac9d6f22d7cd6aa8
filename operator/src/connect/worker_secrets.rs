//! Maintains the Secret that collects all Secret keys that worker and connector configs refer to. It is
//! updated in place, so workers do not restart when a connector's password changes.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Api, Patch, PatchParams};
use kube::{Resource as _, ResourceExt as _};
use milena_crds::{KafkaConnect, names};
use serde_json::json;

use super::objects::{base_name, secret_name};
use super::references::{Reference, SecretValue, Values};
use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::delegates::CONNECTION_COMPONENT;
use crate::error::Error;
use crate::ownership::Owner;
use crate::secrets::{Component, Secrets, rbac};

/// Annotation of a worker pod with the Secret's version. The kubelet refreshes mounted files when the pod
/// changes, and otherwise only after a minute or two.
const SECRETS_VERSION: &str = "milena.dev/secrets-version";

/// Reads the Secret that workers mount. In a namespace without a KafkaCluster, the operator first grants
/// itself access to Secrets.
pub(crate) async fn read_mounted_secret(
    context: &Context,
    connect: &KafkaConnect,
) -> Result<Option<Secret>, Error> {
    let (namespace, name) = (connect.namespace().unwrap_or_default(), secret_name(connect));
    let secrets = Secrets::new(context, &namespace);
    match secrets.get(&name).await {
        Err(Error::Refused(_)) => {
            let reference = connect.controller_owner_ref(&()).unwrap_or_default();
            rbac::obtain(context, &Owner { namespace, cluster: base_name(connect), reference }).await?;
            secrets.get(&name).await
        }
        other => other,
    }
}

/// Reads the values of the `${secrets:NAME:KEY}` references, with one request per Secret.
pub(crate) async fn read_values(
    context: &Context,
    namespace: &str,
    named: &BTreeSet<Reference>,
) -> Result<Values, Error> {
    let (secrets, mut values) = (Secrets::new(context, namespace), Values::new());
    for name in named.iter().map(|reference| &reference.secret).collect::<BTreeSet<_>>() {
        let secret = secrets.get(name).await?;
        let keys = named.iter().filter(|reference| reference.secret == *name);
        values.extend(keys.map(|reference| (reference.clone(), value_of(secret.as_ref(), reference))));
    }
    Ok(values)
}

pub(crate) fn value_of(secret: Option<&Secret>, reference: &Reference) -> Result<SecretValue, String> {
    let Reference { secret: name, key } = reference;
    let secret = secret.ok_or_else(|| format!("there is no Secret {name}: create it with the key {key}"))?;
    let label = |name: &str| secret.labels().get(name).map(String::as_str);
    // A KafkaUser's Secret has the component label `user`, or `connection` if the user's cluster is in
    // another namespace.
    let is_of_user =
        [Some(Component::User.name()), Some(CONNECTION_COMPONENT)].contains(&label(names::COMPONENT));
    // Of the Secrets that the operator manages, only those of KafkaUsers may be passed to workers. The others
    // include the cluster CA's key, with which a connector could impersonate any user.
    if label(names::MANAGED_BY) == Some(MANAGER) && !is_of_user {
        return Err(format!("the Secret {name} is internal to the operator and cannot be passed to workers"));
    }
    let Some(value) = secret.data.as_ref().and_then(|data| data.get(key)) else {
        let keys: Vec<&str> = secret.data.iter().flatten().map(|(key, _)| key.as_str()).collect();
        return Err(format!("the Secret {name} has no key {key}; it has: {}", keys.join(", ")));
    };
    Ok(SecretValue::new(&secret.uid().unwrap_or_default(), &value.0))
}

/// Returns the content of the Secret that workers mount. A key of the previous Secret is kept while `is_used`
/// returns true for it, because a worker or connector that still has the old config reads the key on every
/// restart.
pub(crate) fn content(
    values: &Values,
    before: Option<&Secret>,
    is_used: impl Fn(&str) -> bool,
) -> BTreeMap<String, ByteString> {
    let mut all = before.and_then(|secret| secret.data.clone()).unwrap_or_default();
    all.retain(|file, _| !file.starts_with('_') && is_used(file));
    for (reference, found) in values {
        if let Ok(found) = found {
            all.insert(reference.file(), ByteString(found.value.clone()));
            all.insert(found.marker(), ByteString(b"0".to_vec()));
        }
    }
    all
}

/// Annotates the pods so that kubelets refresh the mounted Secret immediately.
pub(crate) async fn refresh_mounts(context: &Context, pods: &[Pod], secret: &Secret) -> Result<(), Error> {
    let Some(version) = secret.resource_version().filter(|_| secret.data.is_some()) else { return Ok(()) };
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &secret.namespace().unwrap_or_default());
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { SECRETS_VERSION: version } } }));
    for pod in pods.iter().filter(|pod| pod.annotations().get(SECRETS_VERSION) != Some(&version)) {
        context.may_write()?;
        with_timeout(api.patch_metadata(&pod.name_any(), &PatchParams::default(), &patch)).await?;
    }
    Ok(())
}
