//! Leader elections requested by Kafka clients. The broker writes them to an annotation of the KafkaTopic;
//! the operator runs and removes them.

use kafka_protocol::ResponseError;
use milena_control::Refusal;
use milena_crds::{
    KafkaTopic,
    elections::{ElectionRequest, MAX_ELECTIONS},
    names,
};
use serde_json::json;
use uuid::Uuid;

use super::topics::{Merge, Topics};

impl Topics {
    /// Adds elections to those that are pending for a topic.
    ///
    /// # Errors
    /// `POLICY_VIOLATION` if too many are pending, otherwise as for [`Topics::create`].
    pub(crate) async fn elect(&self, id: Uuid, requests: &[ElectionRequest]) -> Result<(), Refusal> {
        self.change(id, |topic| {
            let all = merge_with_pending(topic, requests);
            if all.len() > MAX_ELECTIONS {
                let message = format!(
                    "{} elections are requested for one topic; the limit is {MAX_ELECTIONS}",
                    all.len()
                );
                return Err(Refusal::new(ResponseError::PolicyViolation, message));
            }
            Ok(Some(Merge::Annotations(json!({ names::ELECT_LEADERS: all.join(",") }))))
        })
        .await
    }
}

/// Returns the new entries of the KafkaTopic's leader election annotation: the elections in `requests`,
/// followed by the existing entries for other partitions. Existing entries are copied verbatim, so that the
/// operator recognizes the elections that it has already run.
fn merge_with_pending(topic: &KafkaTopic, requests: &[ElectionRequest]) -> Vec<String> {
    let annotations = topic.metadata.annotations.as_ref();
    let before = annotations.and_then(|all| all.get(names::ELECT_LEADERS));
    let requested: std::collections::HashSet<i32> =
        requests.iter().map(|request| request.partition).collect();
    let is_other = |one: &&str| {
        one.parse::<ElectionRequest>().is_ok_and(|request| !requested.contains(&request.partition))
    };
    let others = before.into_iter().flat_map(|text| text.split(',')).filter(is_other).map(str::to_owned);
    requests.iter().map(ElectionRequest::to_string).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use milena_crds::{KafkaTopicSpec, elections};

    use super::*;

    #[test]
    fn pending_elections_of_other_partitions_are_kept() {
        let spec = KafkaTopicSpec {
            cluster: "demo".to_owned(),
            topic_name: None,
            partitions: 3,
            replicas: Some(1),
            config: Default::default(),
        };
        let mut topic = KafkaTopic::new("t", spec);
        let requests = elections::parse("unclean:1@4").unwrap();
        assert_eq!(merge_with_pending(&topic, &requests), ["unclean:1@4"]);
        let before =
            [(names::ELECT_LEADERS.to_owned(), "preferred:1@3,preferred:2@3,unclean:0#2".to_owned())];
        topic.metadata.annotations = Some(before.into());
        assert_eq!(merge_with_pending(&topic, &requests), ["unclean:1@4", "preferred:2@3", "unclean:0#2"]);
    }
}
