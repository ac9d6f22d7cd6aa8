//! UpdateFeatures (KIP-584). A cluster moves on by itself once every broker has a feature's next level. Share groups and
//! Streams groups can be held below that, by a setting of all brokers.

use kafka_protocol::{
    ResponseError,
    messages::{
        UpdateFeaturesRequest, UpdateFeaturesResponse, update_features_request::FeatureUpdateKey,
        update_features_response::UpdatableFeatureResult,
    },
    protocol::StrBytes,
};
use milena_control::{ConfigChanges, Refusal, cluster::Features};
use milena_node::node::Node;

use super::{Call, config_changes::apply_to_brokers};

/// From this version on there is one error for all features.
const ONE_ERROR: i16 = 2;
/// The `UpgradeType`s that may lower a level.
const DOWNGRADES: [i8; 2] = [2, 3];

/// Answers one request.
pub async fn handle(call: &Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let refused = update(call, &request).await.err();
    let code = refused.as_ref().map_or(0, |refusal| refusal.code.code());
    let message = refused.map(|refusal| StrBytes::from_string(refusal.message));
    if call.head.api_version >= ONE_ERROR {
        return UpdateFeaturesResponse::default().with_error_code(code).with_error_message(message);
    }
    let results = request.feature_updates.into_iter().map(|update| {
        UpdatableFeatureResult::default()
            .with_feature(update.feature)
            .with_error_code(code)
            .with_error_message(message.clone())
    });
    UpdateFeaturesResponse::default().with_error_message(None).with_results(results.collect())
}

/// Changes all levels or none.
async fn update(call: &Call, request: &UpdateFeaturesRequest) -> Result<(), Refusal> {
    let mut changes = ConfigChanges::new();
    for update in &request.feature_updates {
        let refused = |message| Refusal::new(ResponseError::InvalidUpdateVersion, message);
        changes.extend(setting_for(&call.node, update).map_err(refused)?);
    }
    apply_to_brokers(call, "", request.validate_only, |_| Ok(changes)).await
}

/// The change of a setting that gives a feature this level; nothing if it has that level.
fn setting_for(node: &Node, update: &FeatureUpdateKey) -> Result<Option<(String, Option<String>)>, String> {
    let (name, wanted) = (update.feature.as_str(), update.max_version_level);
    let (level, highest) = (node.feature_level(name), Features::own().level(name));
    if highest == 0 {
        return Err(format!("this cluster has no feature {name}: it needs none, leave it out"));
    }
    if wanted == level {
        return Ok(None);
    }
    if node.feature_limit(name).is_none() {
        return Err(format!(
            "{name} is at level {level}, and moves on by itself once every broker has the next one: it cannot be set"
        ));
    }
    let common = node.view().image.features().level(name);
    if !(0..=common).contains(&wanted) {
        return Err(format!("the brokers of this cluster have levels 0 to {common} of {name} in common"));
    }
    if wanted < level && !update.allow_downgrade && !DOWNGRADES.contains(&update.upgrade_type) {
        return Err(format!("{name} is at level {level}: a lower one takes a downgrade"));
    }
    // Without the setting, the levels of later releases come by themselves again.
    let setting = format!("milena.max.{name}");
    let is_needed = wanted < highest || node.config().layers.start.all().contains_key(&setting);
    Ok(Some((setting, is_needed.then(|| wanted.to_string()))))
}
