//! Backs up a namespace, and restores it like Velero (`pkg/restore` in its source) or like manifests applied
//! from Git.

use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, core::GroupVersionKind};
use serde_json::{Value, json};

/// API version, kind and plural name, in Velero's restore order: its priority kinds first, then the rest by
/// plural name.
const KINDS: [(&str, &str, &str); 17] = [
    ("v1", "PersistentVolumeClaim", "persistentvolumeclaims"),
    ("rbac.authorization.k8s.io/v1", "Role", "roles"),
    ("v1", "ServiceAccount", "serviceaccounts"),
    ("rbac.authorization.k8s.io/v1", "RoleBinding", "rolebindings"),
    ("v1", "Secret", "secrets"),
    ("v1", "ConfigMap", "configmaps"),
    ("v1", "Pod", "pods"),
    ("v1", "Service", "services"),
    ("apps/v1", "ControllerRevision", "controllerrevisions"),
    ("discovery.k8s.io/v1", "EndpointSlice", "endpointslices"),
    ("milena.dev/v1alpha1", "KafkaCluster", "kafkaclusters"),
    ("milena.dev/v1alpha1", "KafkaPartitions", "kafkapartitions"),
    ("milena.dev/v1alpha1", "KafkaTopic", "kafkatopics"),
    ("milena.dev/v1alpha1", "KafkaUser", "kafkausers"),
    ("coordination.k8s.io/v1", "Lease", "leases"),
    ("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets"),
    ("apps/v1", "StatefulSet", "statefulsets"),
];

/// The tool that restores the objects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tool {
    /// Drops owner references, adds its own labels, and restores the managed fields.
    Velero,
    /// A GitOps tool. It applies the output of `kubectl get -o yaml` without the owner references, and so
    /// becomes the field manager of every field.
    Git,
    /// Like `Git`, but keeps the references to owners that no longer exist.
    GitWithOwners,
}

/// Returns the resource of a kind in [`KINDS`].
pub(crate) fn resource(kind: &str) -> ApiResource {
    let (api_version, _, plural) = KINDS.into_iter().find(|one| one.1 == kind).unwrap();
    let (group, version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind), plural)
}

pub(crate) fn api(client: &Client, namespace: &str, kind: &str) -> Api<DynamicObject> {
    Api::namespaced_with(client.clone(), namespace, &resource(kind))
}

/// Returns every object of a namespace, in restore order.
pub(crate) async fn take(client: &Client, namespace: &str) -> Vec<Value> {
    let mut all = Vec::new();
    for (api_version, kind, _) in KINDS {
        for object in api(client, namespace, kind).list(&ListParams::default()).await.unwrap() {
            let mut object = json!(object);
            (object["apiVersion"], object["kind"]) = (json!(api_version), json!(kind));
            all.push(object);
        }
    }
    all
}

/// Creates the objects in a namespace. Existing objects are left unchanged.
pub(crate) async fn restore(client: &Client, namespace: &str, objects: &[Value], tool: Tool) {
    for object in objects {
        let api = api(client, namespace, object["kind"].as_str().unwrap());
        let parameters = PostParams { field_manager: Some("restore".to_owned()), ..PostParams::default() };
        let made = match api.create(&parameters, &prepare(object.clone(), namespace, tool)).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => continue,
            made => made.unwrap(),
        };
        if tool == Tool::Velero {
            let managers = json!({ "metadata": { "managedFields": object["metadata"]["managedFields"] } });
            match api.patch(&made.name_any(), &PatchParams::default(), &Patch::Merge(managers)).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => {}
                patched => drop(patched.unwrap()),
            }
        }
    }
}

fn prepare(mut object: Value, namespace: &str, tool: Tool) -> DynamicObject {
    let remove = |from: &mut Value, fields: &[&str]| {
        from.as_object_mut().unwrap().retain(|field, _| !fields.contains(&field.as_str()));
    };
    let before = std::mem::replace(&mut object["metadata"]["namespace"], json!(namespace));
    remove(&mut object, &["status"]);
    remove(
        &mut object["metadata"],
        &["generateName", "uid", "resourceVersion", "generation", "creationTimestamp"],
    );
    if tool != Tool::GitWithOwners {
        remove(&mut object["metadata"], &["ownerReferences"]);
    }
    if tool == Tool::Velero {
        object["metadata"]["labels"]["velero.io/backup-name"] = json!("nightly");
        object["metadata"]["labels"]["velero.io/restore-name"] = json!("nightly-1");
    } else {
        remove(&mut object["metadata"], &["managedFields"]);
    }
    match object["kind"].as_str().unwrap() {
        "Pod" => remove(&mut object["spec"], &["nodeName", "priority"]),
        "Service" if object["spec"]["clusterIP"] != "None" => {
            remove(&mut object["spec"], &["clusterIP", "clusterIPs"]);
            object["spec"]["ports"]
                .as_array_mut()
                .unwrap()
                .iter_mut()
                .for_each(|port| remove(port, &["nodePort"]));
        }
        "RoleBinding" if tool == Tool::Velero => {
            let subjects = object["subjects"].as_array_mut().unwrap().iter_mut();
            subjects
                .filter(|one| one["namespace"] == before)
                .for_each(|one| one["namespace"] = json!(namespace));
        }
        _ => {}
    }
    serde_json::from_value(object).unwrap()
}
