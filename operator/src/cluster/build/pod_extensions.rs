//! Merges the user's additions from `spec.pod` into the pod template. The API server validates their schema.

use milena_crds::cluster::{PodOptions, PodPart};
use serde_json::{Value, json};

use super::pod::{CONFIG, is_log_volume};
use crate::brokers::CONTAINER;

/// Environment variables that identify a broker and locate its data. Users may override all other variables.
const RESERVED_VARIABLES: [&str; 8] = [
    "MILENA_CLUSTER",
    "MILENA_NAMESPACE",
    "MILENA_POD_NAME",
    "MILENA_POD_IP",
    "MILENA_DATA_DIR",
    "MILENA_CONFIG_FILE",
    "MILENA_LISTEN",
    "MILENA_HTTP_LISTEN",
];

/// Checks that nothing that the user adds in `spec.pod` uses a name that the operator relies on.
///
/// # Errors
/// A message with the field and the name.
pub(crate) fn check_additions(options: &PodOptions) -> Result<(), String> {
    type IsTaken = fn(&str) -> bool;
    let lists: [(&str, &[PodPart], IsTaken); 4] = [
        ("env", &options.env, |name| RESERVED_VARIABLES.contains(&name)),
        ("volumes", &options.volumes, |name| name == CONFIG || is_log_volume(name)),
        ("sidecars", &options.sidecars, |name| name == CONTAINER),
        ("initContainers", &options.init_containers, |name| name == CONTAINER),
    ];
    for (field, parts, is_taken) in lists {
        for part in parts {
            match name_of(&part.0) {
                None => return Err(format!("{field}: each entry needs a name")),
                Some(name) if is_taken(name) => {
                    return Err(format!(
                        "{field}: the name {name} is reserved by the operator; use a different name"
                    ));
                }
                Some(_) => {}
            }
        }
    }
    Ok(())
}

/// Merges the user's additions from `spec.pod` into the operator's pod template.
pub(crate) fn add(template: &mut Value, options: &PodOptions) {
    const BROKER: &str = "/spec/containers/0";
    if let Some(Value::Array(own)) = template.pointer_mut("/spec/containers/0/env") {
        own.retain(|one| options.env.iter().all(|given| name_of(&given.0) != name_of(one)));
    }
    for (parent, field, parts) in [
        (BROKER, "env", &options.env),
        (BROKER, "volumeMounts", &options.volume_mounts),
        ("/spec", "volumes", &options.volumes),
        ("/spec", "containers", &options.sidecars),
        ("/spec", "initContainers", &options.init_containers),
    ] {
        if let Some(parent) =
            template.pointer_mut(parent).and_then(Value::as_object_mut).filter(|_| !parts.is_empty())
            && let Value::Array(list) = parent.entry(field).or_insert_with(|| json!([]))
        {
            list.extend(parts.iter().map(|part| part.0.clone()));
        }
    }
    for (location, given) in [
        ("/spec/securityContext", &options.security_context),
        ("/spec/containers/0/securityContext", &options.container_security_context),
    ] {
        if let (Some(Value::Object(own)), Some(PodPart(Value::Object(given)))) =
            (template.pointer_mut(location), given)
        {
            own.extend(given.clone());
        }
    }
}

/// Returns whether `spec.pod` has an empty `securityContext: {}`, which means that the Kubernetes platform,
/// not the operator, chooses the pod's user and group IDs.
pub(crate) fn leaves_user_to_platform(options: &PodOptions) -> bool {
    options.security_context.as_ref().is_some_and(|given| given.0 == json!({}))
}

fn name_of(part: &Value) -> Option<&str> {
    part.get("name")?.as_str()
}
