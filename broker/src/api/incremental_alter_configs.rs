//! IncrementalAlterConfigs (KIP-339): sets or deletes keys, or edits lists. Keys that the request omits are
//! unchanged.

mod integrity;
mod serving;

use kafka_protocol::{
    ResponseError,
    messages::{
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        incremental_alter_configs_request::AlterableConfig,
        incremental_alter_configs_response::AlterConfigsResourceResponse,
    },
    protocol::StrBytes,
};
use milena_control::{ConfigChanges, Refusal};
use milena_crds::configs::SettingType;
use milena_mirror_io::Mirrors;

use super::{
    Call, config_changes,
    config_changes::{CurrentConfig, RepeatedResources},
};

/// Handles IncrementalAlterConfigs.
pub(crate) async fn handle(
    call: &Call,
    mirrors: &Mirrors,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let repeated = RepeatedResources::among(
        request.resources.iter().map(|resource| (resource.resource_type, &*resource.resource_name)),
    );
    let jobs = request.resources.iter().map(|resource| async {
        let (kind, name) = (resource.resource_type, &*resource.resource_name);
        let changed = match repeated.check(kind, name).map(|()| serving::order(resource)) {
            Err(refusal) => Err(refusal),
            Ok(Some((mirror, value))) => serving::set(call, mirror, value, request.validate_only).await,
            Ok(None) => {
                if let Some(command) = integrity::command(resource) {
                    integrity::start(call, name, command, request.validate_only).await
                } else {
                    let changes = |subject: &CurrentConfig<'_>| changes(subject, &resource.configs);
                    config_changes::apply(call, mirrors, kind, name, request.validate_only, changes).await
                }
            }
        };
        let response = AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        match changed {
            Ok(()) => response.with_error_message(None),
            Err(refusal) => response
                .with_error_code(refusal.code.code())
                .with_error_message(Some(StrBytes::from_string(refusal.message))),
        }
    });
    IncrementalAlterConfigsResponse::default().with_responses(call.join_all(jobs).await)
}

fn changes(subject: &CurrentConfig<'_>, edits: &[AlterableConfig]) -> Result<ConfigChanges, Refusal> {
    let mut changes = ConfigChanges::new();
    for edit in edits {
        let name = edit.name.to_string();
        let value = edited(subject, edit)?;
        if changes.insert(name, value).is_some() {
            let message = format!("Config '{}' is named more than once.", &*edit.name);
            return Err(Refusal::new(ResponseError::InvalidRequest, message));
        }
    }
    Ok(changes)
}

/// Returns the value after an edit, or `None` if the key is reset to its default.
fn edited(subject: &CurrentConfig<'_>, edit: &AlterableConfig) -> Result<Option<String>, Refusal> {
    let given = || {
        let missing = || {
            let message = format!("Null value not supported for : {}", &*edit.name);
            Refusal::new(ResponseError::InvalidRequest, message)
        };
        edit.value.as_deref().ok_or_else(missing)
    };
    match edit.config_operation {
        0 => given().map(|value| Some(value.to_owned())),
        1 => Ok(None),
        2 => edit_list(subject, &edit.name, given()?, true).map(Some),
        3 => edit_list(subject, &edit.name, given()?, false).map(Some),
        other => {
            let message =
                format!("Unknown operation {other}. Use 0 (set), 1 (delete), 2 (append) or 3 (subtract).");
            Err(Refusal::new(ResponseError::InvalidRequest, message))
        }
    }
}

/// Appends items to a list without duplicates, or removes them. A list that is not set starts from its
/// default.
fn edit_list(subject: &CurrentConfig<'_>, name: &str, items: &str, append: bool) -> Result<String, Refusal> {
    let is_list = |kind| matches!(kind, SettingType::List(_) | SettingType::ThrottledReplicas);
    let Some(setting) = (subject.find)(name).filter(|setting| is_list(setting.kind)) else {
        let operation = if append { "APPEND" } else { "SUBTRACT" };
        let message = format!("Can't {operation} to key {name} because its type is not LIST.");
        return Err(Refusal::new(ResponseError::InvalidConfig, message));
    };
    let now = subject.set.get(name).map_or(setting.default.unwrap_or(""), |value| value.as_str());
    let split = |text: &str| -> Vec<String> {
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    let (mut list, items) = (split(now), split(items));
    if append {
        for item in items {
            if !list.contains(&item) {
                list.push(item);
            }
        }
    } else {
        list.retain(|item| !items.contains(item));
    }
    Ok(list.join(","))
}
