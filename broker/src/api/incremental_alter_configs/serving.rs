//! The virtual config `milena.mirror.NAME.serving`, which starts a cutover or failback. The value is written
//! to the KafkaMirror and is not stored as a config. It requires AlterConfigs on the cluster.

use kafka_protocol::{ResponseError, messages::incremental_alter_configs_request::AlterConfigsResource};
use milena_auth::acl::AclOperation;
use milena_control::Refusal;
use milena_crds::mirror::Serving;

use crate::api::{
    Call,
    describe_configs::{BROKER, check_permissions},
};

/// Returns the mirror's name and the value, if the request sets `milena.mirror.NAME.serving` and no other
/// key.
pub(crate) fn order(resource: &AlterConfigsResource) -> Option<(&str, &str)> {
    let [edit] = resource.configs.as_slice() else { return None };
    let mirror = edit.name.strip_prefix("milena.mirror.")?.strip_suffix(".serving")?;
    let is_set = resource.resource_type == BROKER && edit.config_operation == 0;
    is_set.then(|| (mirror, edit.value.as_deref().unwrap_or_default()))
}

/// Sets which cluster serves a mirror's topics in the KafkaMirror. Does not wait for the cutover or failback.
pub(crate) async fn set(call: &Call, mirror: &str, value: &str, validate_only: bool) -> Result<(), Refusal> {
    check_permissions(call, AclOperation::AlterConfigs, BROKER, "").await?;
    let (serving, without_source) = match value {
        "Source" => (Serving::Source, false),
        "Here" => (Serving::Here, false),
        "HereWithoutSource" => (Serving::Here, true),
        _ => {
            let message = "A mirror's serving must be Source, Here or HereWithoutSource.";
            return Err(Refusal::new(ResponseError::InvalidConfig, message));
        }
    };
    if !validate_only {
        call.node.control.set_serving(mirror, serving, without_source).await?;
        call.audit_change(
            AclOperation::AlterConfigs,
            format_args!("mirror/{mirror}"),
            Some(format_args!("serving={value}")),
        );
    }
    Ok(())
}
