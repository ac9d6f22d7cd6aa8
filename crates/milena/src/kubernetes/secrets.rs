//! Exports the Secrets that a KafkaCluster needs after a restore, because they are not in its bucket.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, ResourceExt as _,
    api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, ObjectMeta},
};
use serde_json::{Value, json};

use super::{Metadata, access, cause, select};
use crate::{CommandError, args::Connect};

/// Returns the selected cluster's Secrets as a `List` that can be applied in any namespace.
pub(crate) async fn export(flags: &Connect) -> Result<Value, CommandError> {
    let (client, cluster) = select(&access(flags)?, flags).await?;
    let Metadata { name, namespace } = &cluster.metadata;
    let failed = |error| CommandError::new(cause(&error));
    let resources = |kind| {
        let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("milena.dev", "v1alpha1", kind));
        Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &kind)
    };
    let mut referenced = BTreeSet::new();
    collect_references(&resources("KafkaCluster").get(name).await.map_err(failed)?.data, &mut referenced);
    for user in resources("KafkaUser").list(&ListParams::default()).await.map_err(failed)? {
        let cluster = user.data.pointer("/spec/cluster").and_then(Value::as_str).unwrap_or_default();
        if cluster == name || cluster == format!("{namespace}/{name}") {
            collect_references(&user.data, &mut referenced);
        }
    }

    let api = Api::<Secret>::namespaced(client.clone(), namespace);
    let generated = format!("milena.dev/cluster={name},app.kubernetes.io/component in (credentials,user)");
    let mut secrets = api.list(&ListParams::default().labels(&generated)).await.map_err(failed)?.items;
    // A CA that the user provides has no labels.
    secrets.extend(api.get_opt(&format!("{name}-ca")).await.map_err(failed)?);
    for name in referenced {
        match api.get_opt(&name).await.map_err(failed)? {
            Some(secret) => secrets.push(secret),
            None => eprintln!("warning: the Secret {name:?} is referenced but does not exist"),
        }
    }
    let by_name: BTreeMap<_, _> =
        secrets.into_iter().map(|secret| (secret.name_any(), portable(secret))).collect();
    Ok(json!({ "apiVersion": "v1", "kind": "List", "items": Vec::from_iter(by_name.into_values()) }))
}

/// Adds the names of the Secrets that a resource refers to, including those in pod templates.
fn collect_references(value: &Value, names: &mut BTreeSet<String>) {
    for item in value.as_array().into_iter().flatten() {
        collect_references(item, names);
    }
    for (key, field) in value.as_object().into_iter().flatten() {
        let found = match (key.as_str(), field) {
            ("secretName" | "credentialsSecret", _) => vec![field],
            ("secret" | "secretKeyRef" | "secretRef", _) => field.get("name").into_iter().collect(),
            ("imagePullSecrets", Value::Array(all)) => all.iter().filter_map(|one| one.get("name")).collect(),
            _ => Vec::new(),
        };
        names.extend(found.into_iter().filter_map(Value::as_str).map(str::to_owned));
        collect_references(field, names);
    }
}

/// Removes the metadata that ties a Secret to this Kubernetes cluster. Kubernetes would delete a Secret whose
/// owners do not exist.
fn portable(mut secret: Secret) -> Secret {
    secret.annotations_mut().remove("kubectl.kubernetes.io/last-applied-configuration");
    let ObjectMeta { name, labels, annotations, .. } = secret.metadata;
    Secret { metadata: ObjectMeta { name, labels, annotations, ..ObjectMeta::default() }, ..secret }
}
