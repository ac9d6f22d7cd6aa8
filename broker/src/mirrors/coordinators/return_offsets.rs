//! The way back: what groups have committed here since the cut is committed at the source.

use milena_coordinators::groups::{
    classic::LeavingMember,
    offsets::{CommitPartition, CommitRequest, CommitTopic},
};
use milena_mirror::coordinators::{Theirs, offsets_to_return};

use super::{
    follow::Unfinished,
    follow_groups::{Group, Protocol, keep_first},
    link::{Link, check},
    members::{leave, leave_consumer_group},
    offsets::commit,
    streams::leave_streams_group,
};

impl Link {
    /// Returns the groups that keep the source's offsets, for they have members there.
    pub async fn return_offsets(&self) -> Result<Vec<String>, Unfinished> {
        let groups = self.locate_groups().await?;
        let (mut outcome, mut left_behind) = (Ok(()), Vec::new());
        for (broker, group, theirs) in self.fetch_offsets(&groups, false, &mut outcome).await {
            if group.has_undecided_offsets {
                let reason = format!("a transaction with offsets of group {} is open", group.id);
                keep_first(&mut outcome, Err(Unfinished::because(reason)));
                continue;
            }
            match self.return_group(broker, group, &theirs).await {
                Ok(is_returned) => left_behind.extend((!is_returned).then(|| group.id.clone())),
                Err(why) => keep_first(&mut outcome, Err(why)),
            }
        }
        outcome.and(groups.complete).map(|()| left_behind)
    }

    async fn return_group(&self, broker: i32, group: &Group, theirs: &Theirs) -> Result<bool, Unfinished> {
        let mut topics: Vec<CommitTopic> = Vec::new();
        for ((name, partition), value) in offsets_to_return(&group.offsets, theirs) {
            if topics.last().is_none_or(|last| *last.name != **name) {
                topics.push(CommitTopic { name: name.to_string(), topic_id: None, partitions: Vec::new() });
            }
            let offset = CommitPartition {
                partition: *partition,
                offset: value.offset,
                leader_epoch: -1,
                metadata: Some(value.metadata.clone()),
                commit_timestamp_ms: None,
            };
            topics.last_mut().into_iter().for_each(|topic| topic.partitions.push(offset.clone()));
        }
        if topics.is_empty() {
            return Ok(true);
        }
        let unknown = || Unfinished::because(format!("the source does not describe group {}", group.id));
        let members =
            self.describe_members(broker, vec![&group.id]).await?.remove(&group.id).ok_or_else(unknown)?;
        if members.iter().any(|member| !member.is_passed_on) {
            return Ok(false);
        }
        // Members from before the cut whose sessions there have not ended yet. Only an empty group takes offsets from outside.
        let connection = self.connect(broker).await?;
        for member in members {
            match member.protocol {
                Protocol::Classic => {
                    let member = LeavingMember { member_id: member.id, group_instance_id: None };
                    leave(&connection, &group.id, &member).await?;
                }
                Protocol::Consumer => {
                    leave_consumer_group(&connection, &group.id, &member.id).await.map_err(|_| unknown())?;
                }
                Protocol::Streams => {
                    leave_streams_group(&connection, &group.id, &member.id).await.map_err(|_| unknown())?;
                }
            }
        }
        let request = CommitRequest {
            group_id: group.id.clone(),
            generation_id: -1,
            member_id: String::new(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_group_id_not_found: false,
            topics,
        };
        let code = commit(&connection, &request).await?.into_values().find(|code| *code != 0);
        check(code.unwrap_or(0), &format!("group {}", group.id))?;
        Ok(true)
    }
}
