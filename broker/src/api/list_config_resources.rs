//! ListConfigResources (KIP-1142): lists the resources that have configs.

use kafka_protocol::{
    ResponseError,
    messages::{
        ListConfigResourcesRequest, ListConfigResourcesResponse,
        list_config_resources_response::ConfigResource,
    },
    protocol::StrBytes,
};

use super::{
    Call,
    describe_configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC},
};

/// The resource types that a request may ask for. `CLIENT_METRICS` is accepted but always lists nothing,
/// because Milena has no client metrics subscriptions.
const KINDS: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

/// Handles ListConfigResources. Version 0 lists only client metrics subscriptions, so its response is empty.
pub(crate) async fn handle(call: &Call, request: ListConfigResourcesRequest) -> ListConfigResourcesResponse {
    let requested = &request.resource_types;
    if requested.iter().any(|kind| !KINDS.contains(kind)) {
        return ListConfigResourcesResponse::default()
            .with_error_code(ResponseError::UnsupportedVersion.code());
    }
    let is_requested =
        |kind| call.head.api_version > 0 && (requested.is_empty() || requested.contains(&kind));
    let image = &call.node.view().image;
    let topics =
        image.topics.keys().filter(|_| is_requested(TOPIC)).map(|name| resource(TOPIC, name.to_string()));
    let live = image.brokers.iter().filter(|(_, broker)| broker.alive);
    let brokers = live.flat_map(|(id, _)| {
        let kinds = [BROKER, BROKER_LOGGER].into_iter().filter(|kind| is_requested(*kind));
        kinds.map(|kind| resource(kind, id.to_string()))
    });
    let layers = call.node.config().layers.clone();
    let groups = layers.groups.keys().filter(|_| is_requested(GROUP)).map(|id| resource(GROUP, id.clone()));
    let all = topics.chain(brokers).chain(groups).collect();
    ListConfigResourcesResponse::default().with_config_resources(all)
}

fn resource(kind: i8, name: String) -> ConfigResource {
    ConfigResource::default().with_resource_type(kind).with_resource_name(StrBytes::from_string(name))
}
