//! Streams groups. Tasks are the same on both sides, so requests and answers pass as they are. No copy of the group is kept
//! here: its members join anew after the cut, and go on from its offsets.

use kafka_protocol::protocol::StrBytes;
use milena_admin::Connection;
use milena_coordinators::groups::{Error, consumer::LEAVING};
use milena_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    streams_group_describe_response::DescribedGroup,
};

use super::{
    Kind, NotPassed, Relay, UNAVAILABLE,
    link::check,
    members::{here_if_away, lacks_consumer_group},
    plan_of, text,
};

impl Relay {
    /// Whether a mirror's source coordinates a group.
    pub fn follows_group(&self, group_id: &str) -> bool {
        plan_of(&self.node.view().image, Kind::Group, group_id).is_some()
    }

    /// Whether a mirror names a group, before its cut or after it.
    pub fn has_named_group(&self, group_id: &str) -> bool {
        self.node.view().image.mirrors.values().any(|plan| plan.groups.matches(group_id))
    }

    /// StreamsGroupHeartbeat.
    pub async fn streams_heartbeat(
        &self,
        version: i16,
        asked: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, NotPassed> {
        let link = self.route(Kind::Group, &asked.group_id).await?;
        let mut call = link.call(Kind::Group, &asked.group_id).await?;
        if call.version::<StreamsGroupHeartbeatRequest>(version) < 0 {
            let message =
                "this cluster mirrors one without Streams groups: set group.protocol=classic until the cut";
            return Ok(StreamsGroupHeartbeatResponse {
                error_code: Error::UnsupportedVersion.code(),
                error_message: Some(text(message)),
                ..Default::default()
            });
        }
        let mut answer = call.ask(asked, version).await?;
        // The member gets the error with its message.
        let _ = call.check(answer.error_code);
        // A description would be sent here, where there is no such group.
        answer.topology_description_required = false;
        Ok(answer)
    }

    /// StreamsGroupDescribe, one group. This cluster describes one that the source lacks, and any while it is away.
    pub async fn describe_streams(
        &self,
        group_id: &StrBytes,
        include_topology_description: bool,
    ) -> Result<DescribedGroup, NotPassed> {
        let link = self.route(Kind::Group, group_id).await?;
        let mut call = link.call(Kind::Group, group_id).await.map_err(here_if_away)?;
        if call.version::<StreamsGroupDescribeRequest>(i16::MAX) < 0 {
            return Err(NotPassed::Here);
        }
        let group_ids = vec![group_id.clone()];
        let request =
            StreamsGroupDescribeRequest { group_ids, include_topology_description, ..Default::default() };
        let group = call.ask(&request, i16::MAX).await?.groups.pop().ok_or(UNAVAILABLE)?;
        if lacks_consumer_group(group.error_code) {
            return Err(NotPassed::Here);
        }
        call.check(group.error_code)?;
        Ok(group)
    }
}

/// Takes a member out of a Streams group at the source.
pub async fn leave_streams_group(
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
