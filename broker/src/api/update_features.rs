//! UpdateFeatures (KIP-584). Feature levels rise automatically once every broker supports the next level.
//! Only share groups and Streams groups can be held at a lower level, through a cluster-wide config.

use kafka_protocol::{
    ResponseError,
    messages::{
        UpdateFeaturesRequest, UpdateFeaturesResponse, update_features_request::FeatureUpdateKey,
        update_features_response::UpdatableFeatureResult,
    },
    protocol::StrBytes,
};
use milena_control::{ConfigChanges, Refusal};
use milena_node::node::Node;

use super::{
    Call,
    api_versions::{METADATA_LEVEL, METADATA_VERSION},
    config_changes::apply_to_brokers,
};

/// First version without a result for each feature.
const ONE_ERROR: i16 = 2;
/// The `UpgradeType` that may raise a level.
const UPGRADE: i8 = 1;
/// The `UpgradeType`s that may lower a level.
const DOWNGRADES: [i8; 2] = [2, 3];

/// Handles UpdateFeatures.
pub(crate) async fn handle(call: &Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let refused = update(call, &request).await.err();
    let code = refused.as_ref().map_or(0, |refusal| refusal.code.code());
    let message = refused.map(|refusal| StrBytes::from_string(refusal.message));
    if code != 0 || call.head.api_version >= ONE_ERROR {
        return UpdateFeaturesResponse::default().with_error_code(code).with_error_message(message);
    }
    let results = request.feature_updates.into_iter().map(|update| {
        UpdatableFeatureResult::default().with_feature(update.feature).with_error_message(None)
    });
    UpdateFeaturesResponse::default().with_error_message(None).with_results(results.collect())
}

/// Changes the levels of all requested features, or of none if one of the updates is invalid.
async fn update(call: &Call, request: &UpdateFeaturesRequest) -> Result<(), Refusal> {
    let mut changes = ConfigChanges::new();
    for update in &request.feature_updates {
        let refused = |message| Refusal::new(ResponseError::InvalidUpdateVersion, message);
        changes.extend(setting_for(&call.node, update).map_err(refused)?);
    }
    apply_to_brokers(call, "", request.validate_only, |_| Ok(changes)).await
}

/// Returns the config change that sets a feature to the requested level, or `None` if it is already at that
/// level.
fn setting_for(node: &Node, update: &FeatureUpdateKey) -> Result<Option<(String, Option<String>)>, String> {
    let (name, wanted) = (update.feature.as_str(), update.max_version_level);
    let is_downgrade = update.allow_downgrade || DOWNGRADES.contains(&update.upgrade_type);
    if !is_downgrade && update.upgrade_type != UPGRADE {
        return Err(format!("unknown upgrade type {}", update.upgrade_type));
    }
    if name == METADATA_VERSION {
        return match wanted {
            METADATA_LEVEL => Ok(None),
            _ => Err(format!(
                "{name} is fixed at level {METADATA_LEVEL}, because Milena has no metadata log; omit it from the request"
            )),
        };
    }
    let (level, highest) = (node.feature_level(name), node.supported_features().level(name));
    if highest == 0 {
        return Err(format!("this cluster has no feature {name}; omit it from the request"));
    }
    if wanted == level {
        return Ok(None);
    }
    if node.feature_limit(name).is_none() {
        return Err(format!(
            "{name} is at level {level} and cannot be set; it rises automatically once every broker supports the next level"
        ));
    }
    let common = node.view().image.features().level(name);
    if !(0..=common).contains(&wanted) {
        return Err(format!(
            "only levels 0 to {common} of {name} are supported by all brokers of this cluster"
        ));
    }
    if wanted > level && DOWNGRADES.contains(&update.upgrade_type) {
        return Err(format!("{name} is at level {level}; to raise it, request an upgrade"));
    }
    if wanted < level && !is_downgrade {
        return Err(format!("{name} is at level {level}; to lower it, request a downgrade"));
    }
    // The config `milena.max.<feature>` caps the feature's level. Remove it if no cap is needed, so that
    // later releases can raise the level automatically again.
    let setting = format!("milena.max.{name}");
    let is_needed = wanted < highest || node.config().layers.start.all().contains_key(&setting);
    Ok(Some((setting, is_needed.then(|| wanted.to_string()))))
}
