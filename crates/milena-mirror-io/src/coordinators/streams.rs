//! Proxies the requests of Kafka Streams groups to the source. Streams task ids are the same in both
//! clusters, so requests and responses need no translation. This cluster keeps no copy of the group's
//! membership: the members rejoin after cutover and resume from the mirrored offsets.

use kafka_protocol::protocol::StrBytes;
use milena_admin::Connection;
use milena_coordinators::groups::{Error, consumer::LEAVING};
use milena_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    streams_group_describe_response::DescribedGroup,
};

use super::{
    CoordinatorKind, CoordinatorProxy, NotProxied, UNAVAILABLE,
    link::check,
    members::{lacks_consumer_group, local_if_unavailable},
    plan_of, text,
};

impl CoordinatorProxy {
    /// Returns whether a mirror's source coordinates a group.
    pub fn follows_group(&self, group_id: &str) -> bool {
        plan_of(&self.node.view().image, CoordinatorKind::Group, group_id).is_some()
    }

    /// Returns whether `spec.groups` of any mirror matches the group id, whether or not that mirror has been
    /// cut over.
    pub fn has_named_group(&self, group_id: &str) -> bool {
        self.node.view().image.mirrors.values().any(|plan| plan.groups.matches(group_id))
    }

    /// Proxies StreamsGroupHeartbeat.
    pub async fn streams_heartbeat(
        &self,
        version: i16,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, NotProxied> {
        let link = self.route(CoordinatorKind::Group, &request.group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, &request.group_id).await?;
        if call.version::<StreamsGroupHeartbeatRequest>(version) < 0 {
            let message = "the mirror's source does not support Streams groups: set group.protocol=classic until cutover";
            return Ok(StreamsGroupHeartbeatResponse {
                error_code: Error::UnsupportedVersion.code(),
                error_message: Some(text(message)),
                ..Default::default()
            });
        }
        let mut response = call.ask(request, version).await?;
        // Call `check` only for its side effects. Even a response with an error is forwarded to the member,
        // so that the member gets the source's error message.
        let _ = call.check(response.error_code);
        // Clear the source's request for the topology description. The member would send the description to
        // this cluster, which does not have the group.
        response.topology_description_required = false;
        Ok(response)
    }

    /// Proxies StreamsGroupDescribe for one group. This cluster describes the group itself if the source
    /// lacks it or is unavailable.
    pub async fn describe_streams(
        &self,
        group_id: &StrBytes,
        include_topology_description: bool,
    ) -> Result<DescribedGroup, NotProxied> {
        let link = self.route(CoordinatorKind::Group, group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, group_id).await.map_err(local_if_unavailable)?;
        if call.version::<StreamsGroupDescribeRequest>(i16::MAX) < 0 {
            return Err(NotProxied::Here);
        }
        let group_ids = vec![group_id.clone()];
        let request =
            StreamsGroupDescribeRequest { group_ids, include_topology_description, ..Default::default() };
        let group = call.ask(&request, i16::MAX).await?.groups.pop().ok_or(UNAVAILABLE)?;
        if lacks_consumer_group(group.error_code) {
            return Err(NotProxied::Here);
        }
        call.check(group.error_code)?;
        Ok(group)
    }
}

/// Removes a member from a Streams group at the source.
pub(crate) async fn leave_streams_group(
    connection: &Connection,
    group_id: &str,
    member_id: &str,
) -> milena_admin::Result<()> {
    let request = StreamsGroupHeartbeatRequest {
        group_id: text(group_id),
        member_id: text(member_id),
        member_epoch: LEAVING,
        ..Default::default()
    };
    check(connection.ask(&request, i16::MAX).await?.error_code, group_id)
}
