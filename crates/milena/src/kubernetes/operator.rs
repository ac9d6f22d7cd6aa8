//! Reads and changes the operator's log levels, which are stored in an annotation on its Lease.

use std::collections::BTreeMap;

use kube::{
    Client,
    api::{ListParams, ObjectMeta, Patch, PatchParams},
    core::Request,
};
use serde::Deserialize;
use serde_json::json;

use crate::CommandError;

const LEVELS_ANNOTATION: &str = "milena.dev/log-levels";
/// Label selector for the operator's Deployment. Finding the Deployment also gives the name of the operator's
/// Lease, because the Helm chart names them the same.
pub(crate) const OPERATOR_LABEL: &str = "app.kubernetes.io/name=milena-operator";

#[derive(Deserialize)]
struct Objects {
    items: Vec<Object>,
}

#[derive(Deserialize)]
struct Object {
    metadata: ObjectMeta,
}

/// Sets the level of each module in `changes`, removes those that map to `None`, and returns the resulting
/// levels.
pub(crate) async fn change_levels(
    client: &Client,
    namespace: Option<&str>,
    changes: BTreeMap<String, Option<String>>,
) -> Result<BTreeMap<String, String>, CommandError> {
    let (namespace, name) = find_operator(client, namespace).await?;
    let leases = Request::new(format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"));
    let failed = |error| {
        CommandError::new(format!(
            "cannot access the operator's Lease {name} in namespace {namespace}: {}",
            super::cause(&error)
        ))
    };
    let request = leases.get(&name, &Default::default()).map_err(CommandError::new)?;
    let lease: Object = client.request(request).await.map_err(failed)?;
    let annotations = lease.metadata.annotations.unwrap_or_default();
    let mut levels = read_levels(annotations.get(LEVELS_ANNOTATION).map_or("", String::as_str));
    if changes.is_empty() {
        return Ok(levels);
    }
    for (module, level) in changes {
        let module = module.replace('.', "::");
        match level {
            Some(level) => levels.insert(module, level.replace("FATAL", "OFF")),
            None => levels.remove(&module),
        };
    }
    let patch =
        Patch::Merge(json!({ "metadata": { "annotations": { LEVELS_ANNOTATION: write_levels(&levels) } } }));
    let request = leases.patch(&name, &PatchParams::default(), &patch).map_err(CommandError::new)?;
    client.request::<Object>(request).await.map_err(failed)?;
    Ok(levels)
}

/// Returns the namespace and name of the operator's Deployment. Fails unless there is exactly one.
async fn find_operator(client: &Client, namespace: Option<&str>) -> Result<(String, String), CommandError> {
    let advice = "Pass the namespace of the Helm release, such as -n milena-system.";
    let place = namespace.map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
    let request = Request::new(format!("/apis/apps/v1{place}/deployments"))
        .list(&ListParams::default().labels(OPERATOR_LABEL));
    let found: Objects =
        client.request(request.map_err(CommandError::new)?).await.map_err(|error| match &error {
            kube::Error::Api(status) if status.code != 401 => {
                CommandError::new_with_advice(super::cause(&error), advice)
            }
            _ => CommandError::new(super::cause(&error)),
        })?;
    match <[Object; 1]>::try_from(found.items) {
        Ok([Object { metadata }]) => {
            Ok((metadata.namespace.unwrap_or_default(), metadata.name.unwrap_or_default()))
        }
        Err(all) => Err(CommandError::new_with_advice(
            format!("expected one operator Deployment, but found {}", all.len()),
            advice,
        )),
    }
}

fn read_levels(text: &str) -> BTreeMap<String, String> {
    let each = text
        .split(',')
        .filter(|one| !one.trim().is_empty())
        .map(|one| one.split_once('=').unwrap_or(("root", one)));
    each.map(|(module, level)| (module.trim().to_owned(), level.trim().to_uppercase())).collect()
}

fn write_levels(levels: &BTreeMap<String, String>) -> Option<String> {
    let each = levels
        .iter()
        .map(|(module, level)| if module == "root" { level.clone() } else { format!("{module}={level}") });
    (!levels.is_empty()).then(|| each.collect::<Vec<_>>().join(","))
}
