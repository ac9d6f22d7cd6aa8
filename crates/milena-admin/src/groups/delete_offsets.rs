//! Deletes a group's offsets for one topic.

use kafka_protocol::messages::{
    DeleteShareGroupOffsetsRequest, GroupId, OffsetDeleteRequest, TopicName,
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic,
    offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
};

use crate::{Cluster, Error, Resource, Result};

impl Cluster {
    /// Deletes a group's offsets in `partitions` of `topic`.
    ///
    /// # Errors
    /// Fails if a member is subscribed to the topic. For a share group, fails if it has members or if
    /// `partitions` omits a partition with an offset.
    pub async fn delete_offsets(&self, group: &str, topic: &str, partitions: &[i32]) -> Result<()> {
        if let Some(share) = self.find_share_group(group).await? {
            let mut offsets = share.progress.iter().filter(|it| it.topic == topic && it.committed.is_some());
            if offsets.any(|it| !partitions.contains(&it.partition)) {
                return Err(Error::Setting(
                    "a share group's offsets can only be deleted for a whole topic".to_owned(),
                ));
            }
            return self.retry(|| self.delete_share_offsets(group, topic)).await;
        }
        let partition = |index: &i32| OffsetDeleteRequestPartition::default().with_partition_index(*index);
        let entry = OffsetDeleteRequestTopic::default()
            .with_name(TopicName(topic.to_owned().into()))
            .with_partitions(partitions.iter().map(partition).collect());
        let request = OffsetDeleteRequest::default()
            .with_group_id(GroupId(group.to_owned().into()))
            .with_topics(vec![entry]);
        self.retry(async || {
            let response = self.ask(self.find_coordinator(group).await?, &request, i16::MAX).await?;
            Error::check(response.error_code, None, || Resource::Group(group.to_string()))?;
            let mut results = response.topics.iter().flat_map(|it| &it.partitions);
            results
                .try_for_each(|it| Error::check(it.error_code, None, || Resource::Topic(topic.to_string())))
        })
        .await
    }

    async fn delete_share_offsets(&self, group: &str, topic: &str) -> Result<()> {
        let entry = DeleteShareGroupOffsetsRequestTopic::default()
            .with_topic_name(TopicName(topic.to_owned().into()));
        let request = DeleteShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(group.to_owned().into()))
            .with_topics(vec![entry]);
        let response = self.ask(self.find_coordinator(group).await?, &request, i16::MAX).await?;
        Error::check(response.error_code, None, || Resource::Group(group.to_string()))?;
        let mut results = response.responses.iter();
        results.try_for_each(|it| {
            Error::check(it.error_code, it.error_message.as_deref(), || Resource::Topic(topic.to_string()))
        })
    }
}
