//! UpdateFeatures (KIP-584). A cluster moves on by itself once every broker has a feature's next level: there is nothing to
//! set. Who asks for what is there gets it, and all others are told.

use kafka_protocol::{
    ResponseError,
    messages::{
        UpdateFeaturesRequest, UpdateFeaturesResponse, update_features_request::FeatureUpdateKey,
        update_features_response::UpdatableFeatureResult,
    },
    protocol::StrBytes,
};
use milena_control::cluster::Features;

use super::Call;

/// From this version on there is one error for all features.
const ONE_ERROR: i16 = 2;

/// Answers one request.
pub async fn handle(call: &Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let features = call.node.view().image.features();
    let refused = request.feature_updates.iter().find_map(|update| refusal(&features, update));
    let code = refused.as_ref().map_or(0, |_| ResponseError::InvalidUpdateVersion.code());
    let message = refused.map(StrBytes::from_string);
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

/// Why a feature cannot have that level, unless it has.
fn refusal(features: &Features, update: &FeatureUpdateKey) -> Option<String> {
    let (name, wanted) = (update.feature.as_str(), update.max_version_level);
    let level = features.level(name);
    if Features::own().level(name) == 0 {
        return Some(format!("this cluster has no feature {name}: it needs none, leave it out"));
    }
    (level != wanted).then(|| {
        format!("{name} is at level {level}, and moves on by itself once every broker has the next one: it cannot be set")
    })
}
