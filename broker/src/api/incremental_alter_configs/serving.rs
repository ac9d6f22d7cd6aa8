//! `milena.mirror.NAME.serving`: the cut and the way back, for users that may change brokers' settings. It is no setting that is
//! kept: it changes the KafkaMirror.

use kafka_protocol::{ResponseError, messages::incremental_alter_configs_request::AlterConfigsResource};
use milena_auth::acl::AclOperation;
use milena_control::Refusal;
use milena_crds::mirror::Serving;

use crate::api::{
    Call,
    describe_configs::{BROKER, check_rights},
};

/// The mirror and the value, where that setting is set and no other.
pub fn order(resource: &AlterConfigsResource) -> Option<(&str, &str)> {
    let [edit] = resource.configs.as_slice() else { return None };
    let mirror = edit.name.strip_prefix("milena.mirror.")?.strip_suffix(".serving")?;
    let is_set = resource.resource_type == BROKER && edit.config_operation == 0;
    is_set.then(|| (mirror, edit.value.as_deref().unwrap_or_default()))
}

/// Changes the KafkaMirror, and does not wait for its status.
pub async fn set(call: &Call, mirror: &str, value: &str, validate_only: bool) -> Result<(), Refusal> {
    check_rights(call, AclOperation::AlterConfigs, BROKER, "").await?;
    let (serving, without_source) = match value {
        "Source" => (Serving::Source, false),
        "Here" => (Serving::Here, false),
        "HereWithoutSource" => (Serving::Here, true),
        _ => {
            let message = "A mirror's serving is Source, Here or HereWithoutSource.";
            return Err(Refusal::new(ResponseError::InvalidConfig, message));
        }
    };
    if !validate_only {
        call.node.control.set_serving(mirror, serving, without_source).await?;
        call.changed(
            AclOperation::AlterConfigs,
            format_args!("mirror/{mirror}"),
            Some(format_args!("serving={value}")),
        );
    }
    Ok(())
}
