//! StreamsGroupTopologyDescriptionUpdate (KIP-1331): a member uploads a description of its topology for tools
//! to display.

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Encodable};
use milena_coordinators::groups::{Error, consumer::Refusal};
use milena_coordinators_io::Coordinators;
use milena_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request,
    StreamsGroupTopologyDescriptionUpdateResponse as Response, streams_group_describe_response as shown,
    streams_group_topology_description_update_request as response_types,
};

use super::{Call, streams_group_heartbeat::check_member, strings::text};

/// A topology description is stored as an encoded StreamsGroupTopologyDescriptionUpdate request. This is the
/// version of that encoding.
const STORAGE_VERSION: i16 = 0;
const MAX_BYTES: usize = 1024 * 1024;

const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;
const SINK: i8 = 3;

/// Handles StreamsGroupTopologyDescriptionUpdate.
pub(crate) async fn handle(call: &Call, coordinators: &Coordinators, request: Request) -> Response {
    let Err(refusal) = keep(call, coordinators, &request).await else { return Response::default() };
    let error_message = Some(text(refusal.message)).filter(|message| !message.is_empty());
    Response { error_code: refusal.error.code(), error_message, ..Default::default() }
}

async fn keep(call: &Call, coordinators: &Coordinators, request: &Request) -> Result<(), Refusal> {
    let Request { group_id, member_id, topology_epoch, .. } = request;
    check_member(call, group_id).await?;
    if call.node.config().streams_description_plugin.is_empty() {
        let message = "The broker has no streams group topology description plugin configured.";
        return Err(Refusal { error: Error::UnsupportedVersion, message: message.to_owned() });
    }
    let description = check(request).map_err(|message| Refusal { error: Error::InvalidRequest, message })?;
    let kept = coordinators.groups.with(group_id, |coordinator, _, _| {
        coordinator.keep_topology_description(group_id, member_id, *topology_epoch, description)
    });
    kept.await?
}

/// Validates a topology description update, and returns the encoded request for the group coordinator to
/// store.
fn check(request: &Request) -> Result<Bytes, String> {
    for (id, name) in [(&request.member_id, "MemberId"), (&request.group_id, "GroupId")] {
        if id.trim().is_empty() {
            return Err(format!("{name} can't be empty."));
        }
    }
    let response_types::TopologyDescription { subtopologies, global_stores } = &request.topology_description;
    let mut nodes = subtopologies.iter().flat_map(|part| &part.nodes);
    if let Some(node) = nodes.find(|node| !(SOURCE..=SINK).contains(&node.node_type)) {
        return Err(format!("Unknown topology node type: {}", node.node_type));
    }
    if global_stores
        .iter()
        .any(|store| (store.source.node_type, store.processor.node_type) != (SOURCE, PROCESSOR))
    {
        return Err("Global store must be composed of a source and a processor node.".to_owned());
    }
    let mut bytes = Vec::<u8>::new();
    if request.encode(&mut bytes, STORAGE_VERSION).is_err() || bytes.len() > MAX_BYTES {
        return Err(format!("The topology description is larger than {MAX_BYTES} bytes."));
    }
    Ok(bytes.into())
}

/// Decodes a stored topology description into the type of the StreamsGroupDescribe response.
pub(crate) fn read(mut kept: Bytes) -> Option<shown::TopologyDescription> {
    let description = Request::decode(&mut kept, STORAGE_VERSION).ok()?.topology_description;
    let parts = description.subtopologies.into_iter().map(|part| shown::TopologyDescriptionSubtopology {
        subtopology_id: part.subtopology_id,
        nodes: part.nodes.into_iter().map(node).collect(),
    });
    let stores = description.global_stores.into_iter().map(|store| shown::TopologyDescriptionGlobalStore {
        source: node(store.source),
        processor: node(store.processor),
    });
    Some(shown::TopologyDescription { subtopologies: parts.collect(), global_stores: stores.collect() })
}

fn node(node: response_types::TopologyDescriptionNode) -> shown::TopologyDescriptionNode {
    let response_types::TopologyDescriptionNode {
        name,
        node_type,
        source_topics,
        sink_topic,
        stores,
        successors,
    } = node;
    shown::TopologyDescriptionNode { name, node_type, source_topics, sink_topic, stores, successors }
}
