//! `kafka-topics --replica-assignment`: creates topics and partitions on the brokers that the user names.

use kafka_protocol::{
    messages::{
        BrokerId, CreatePartitionsRequest, CreateTopicsRequest,
        create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic},
        create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
    },
    protocol::StrBytes,
};
use milena_admin::{Cluster, Error, KafkaError, NewTopic, Resource, Topic};

/// Broker-side timeout for a change, in milliseconds.
const CHANGE_TIMEOUT_MS: i32 = 30_000;

/// The replicas of each partition, with the preferred leader first.
pub(crate) struct Assignment(Vec<Vec<BrokerId>>);

impl Assignment {
    /// Parses `1:2,2:3`, in which commas separate partitions and colons separate replicas.
    pub(crate) fn parse(text: &str) -> Result<Assignment, String> {
        let mut partitions: Vec<Vec<BrokerId>> = Vec::new();
        for (partition, part) in text.trim_end_matches(',').split(',').enumerate() {
            let ids =
                part.split(':').map(|id| id.trim().parse().map(BrokerId)).collect::<Result<Vec<_>, _>>();
            let ids = ids.map_err(|_| {
                format!("--replica-assignment: '{part}' is not a list of broker IDs, such as 1:2")
            })?;
            if ids.iter().any(|id| ids.iter().filter(|other| *other == id).count() > 1) {
                return Err(format!("Partition replica lists may not contain duplicate entries: {part}"));
            }
            if partitions.first().is_some_and(|first| first.len() != ids.len()) {
                return Err(format!("Partition {partition} has different replication factor: {part}"));
            }
            partitions.push(ids);
        }
        Ok(Assignment(partitions))
    }

    /// Creates a topic with this assignment.
    pub(crate) async fn create_topic(&self, cluster: &Cluster, topic: &NewTopic) -> Result<(), Error> {
        let text = |text: &String| StrBytes::from_string(text.clone());
        let assignments = (0..).zip(&self.0).map(|(partition, ids)| {
            CreatableReplicaAssignment::default().with_partition_index(partition).with_broker_ids(ids.clone())
        });
        let configs = topic.config.iter().map(|(name, value)| {
            CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
        });
        let new = CreatableTopic::default()
            .with_name(text(&topic.name).into())
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect())
            .with_configs(configs.collect());
        let request =
            CreateTopicsRequest::default().with_topics(vec![new]).with_timeout_ms(CHANGE_TIMEOUT_MS);
        let results = cluster.ask_controller(&request, i16::MAX).await?.topics;
        results
            .iter()
            .try_for_each(|result| check(&topic.name, result.error_code, result.error_message.as_deref()))
    }

    /// Increases a topic's partitions to `count`. As in Kafka, the assignment also lists the existing
    /// partitions, whose entries are ignored.
    pub(crate) async fn grow_topic(&self, cluster: &Cluster, topic: &Topic, count: i32) -> Result<(), Error> {
        let added = self.0.iter().skip(topic.partitions.len());
        let added = added.map(|ids| CreatePartitionsAssignment::default().with_broker_ids(ids.clone()));
        let grown = CreatePartitionsTopic::default()
            .with_name(StrBytes::from_string(topic.name.clone()).into())
            .with_count(count)
            .with_assignments(Some(added.collect()));
        let request =
            CreatePartitionsRequest::default().with_topics(vec![grown]).with_timeout_ms(CHANGE_TIMEOUT_MS);
        let results = cluster.ask_controller(&request, i16::MAX).await?.results;
        results
            .iter()
            .try_for_each(|result| check(&topic.name, result.error_code, result.error_message.as_deref()))
    }
}

fn check(topic: &str, code: i16, message: Option<&str>) -> Result<(), Error> {
    KafkaError::new(code, message)
        .map_or(Ok(()), |error| Err(Error::Refused { resource: Resource::Topic(topic.to_string()), error }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_is_validated_as_in_kafka() {
        assert_eq!(Assignment::parse("1:2, 3 : 1").unwrap().0, [[1, 2].map(BrokerId), [3, 1].map(BrokerId)]);
        for (text, words) in [
            ("", "broker IDs"),
            ("1:a", "broker IDs"),
            ("1:1", "duplicate"),
            ("1:2,3", "Partition 1 has different"),
        ] {
            assert!(Assignment::parse(text).err().unwrap().contains(words), "{text}");
        }
    }
}
