//! Finds what uses a subject: topics, the groups that consume them, and other schemas.

use std::collections::{BTreeMap, BTreeSet};

use milena_schemas::Schema;
use serde::{Deserialize, Serialize};

use super::{
    Part, Registry, SchemaId, SubjectVersion,
    client::percent_encoded,
    subjects::{split_context, version_route},
};
use crate::{Cluster, GroupDetails, OffsetSpec, Record, Result, Span, Topic};

/// Number of a topic's newest records that are sampled to find out which schema versions are in use.
const SAMPLED_RECORDS: usize = 100;

/// A subject's versions, and what uses them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SubjectUses {
    /// The versions, oldest first.
    pub versions: Vec<SubjectVersion>,
    /// The schemas that reference one of the versions.
    pub referrers: Vec<Referrer>,
    /// The topics whose name the subject's name is derived from, such as `orders` for `orders-value`.
    pub topics: Vec<TopicUse>,
}

/// A schema that references a version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Referrer {
    /// The subject of the referencing schema.
    pub subject: String,
    /// The version of the referencing schema.
    pub version: i32,
    /// The version that this schema references, of the subject whose uses are being listed.
    #[serde(default)]
    pub refers_to: i32,
}

/// A topic whose records use a subject's schemas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicUse {
    /// The topic name.
    pub topic: String,
    /// The number of sampled records, or `None` if the topic cannot be read.
    pub sampled: Option<usize>,
    /// The number of sampled records that use each version.
    pub records_by_version: BTreeMap<i32, usize>,
    /// The groups that consume the topic.
    pub groups: Vec<String>,
}

impl Registry {
    /// Returns the subjects and versions under which the schema with this id is registered.
    pub async fn versions_with_id(&self, id: i32) -> Result<Vec<Referrer>> {
        self.get(&format!("/schemas/ids/{id}/versions")).await
    }

    /// Returns the newest `most` versions of a subject, and the schemas that reference them.
    pub async fn uses(&self, subject: &str, most: usize) -> Result<SubjectUses> {
        let mut uses = SubjectUses::default();
        let numbers = self.version_numbers(subject, false).await?;
        let left_out = numbers.len().saturating_sub(most);
        for number in numbers.into_iter().skip(left_out) {
            uses.versions.extend(self.find_version(subject, Some(number)).await?);
            // Ignore errors: not every registry has these endpoints, and the client may not have access to
            // every subject.
            let ids: Result<Vec<i32>> =
                self.get(&format!("{}/referencedby", version_route(subject, Some(number)))).await;
            for id in ids.unwrap_or_default() {
                let context = percent_encoded(split_context(subject).0);
                let query = if context.is_empty() { context } else { format!("?subject={context}") };
                let found: Result<Vec<Referrer>> =
                    self.get(&format!("/schemas/ids/{id}/versions{query}")).await;
                uses.referrers.extend(
                    found.unwrap_or_default().into_iter().map(|it| Referrer { refers_to: number, ..it }),
                );
            }
        }
        Ok(uses)
    }
}

impl SubjectVersion {
    fn has_id(&self, id: SchemaId) -> bool {
        match id {
            SchemaId::Id(id) => id == self.id,
            SchemaId::Guid(guid) => self.guid == Some(guid.to_string()),
        }
    }
}

impl SubjectUses {
    /// Adds the topics that the subject is named after, as `TOPIC-value`, `TOPIC-key` or `TOPIC-RECORD`.
    pub async fn add_topics(
        &mut self,
        cluster: &Cluster,
        registry: &Registry,
        topics: &[Topic],
        groups: &[GroupDetails],
    ) {
        let Some(latest) = self.versions.last() else { return };
        let (context, plain) = split_context(&latest.subject);
        // If the subject is in a named schema context and the default context has a subject of the same name,
        // do not attribute the topic to it. Each context has its own schema ids, and deserializers look up a
        // record's id in the default context first.
        if !context.is_empty() && matches!(registry.find_version(plain, None).await, Ok(Some(_))) {
            return;
        }
        let parsed = registry.parse(&latest.subject, &latest.text, &[]).await.ok();
        let record_name = parsed.as_ref().and_then(Schema::name);
        let Some((name, parts)) = topic_of(&latest.subject, record_name) else { return };
        let Some(topic) = topics.iter().find(|topic| topic.name == name) else { return };
        let (mut seen, mut records_by_version) = (0, BTreeMap::new());
        let versions = &self.versions;
        let count = |record: Record| {
            seen += 1;
            let is_named = |it: &&SubjectVersion| {
                parts.iter().filter_map(|part| part.schema_of(&record)).any(|id| it.has_id(id))
            };
            if let Some(found) = versions.iter().rfind(is_named) {
                *records_by_version.entry(found.version).or_default() += 1;
            }
        };
        let sampled = sample_newest_records(cluster, topic, count).await.ok().map(|()| seen);
        let reads = |group: &&GroupDetails| group.progress.iter().any(|progress| progress.topic == name);
        let groups: BTreeSet<String> = groups.iter().filter(reads).map(|group| group.name.clone()).collect();
        let groups = groups.into_iter().collect();
        self.topics.push(TopicUse { topic: name.to_owned(), sampled, records_by_version, groups });
    }
}

/// Returns the topic in a subject's name, and whether keys, values or both can use the subject's schemas.
fn topic_of<'a>(subject: &'a str, record_name: Option<&str>) -> Option<(&'a str, &'static [Part])> {
    let (topic, ending) = split_context(subject).1.rsplit_once('-')?;
    match ending {
        "key" => Some((topic, &[Part::Key])),
        "value" => Some((topic, &[Part::Value])),
        _ => (Some(ending) == record_name).then_some((topic, &[Part::Key, Part::Value])),
    }
}

async fn sample_newest_records(cluster: &Cluster, topic: &Topic, see: impl FnMut(Record)) -> Result<()> {
    let mut topic = topic.clone();
    topic.partitions.retain(|partition| partition.leader.is_some());
    topic.partitions.truncate(SAMPLED_RECORDS);
    let each = i64::try_from(SAMPLED_RECORDS / topic.partitions.len().max(1)).unwrap_or(1);
    let ends = cluster.offsets(std::slice::from_ref(&topic), OffsetSpec::Latest, true).await?;
    let spans = ends
        .into_iter()
        .map(|((_, partition), to)| Span { partition, from: (to - each).max(0), to })
        .collect();
    cluster.scan(&topic, spans, see).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_is_derived_from_subject_name() {
        for (subject, expected) in [
            ("new-orders-value", Some("new-orders")),
            (":.test:orders-key", Some("orders")),
            ("orders-shop.Order", Some("orders")),
            ("shop.Order", None),
            ("orders-other", None),
        ] {
            assert_eq!(topic_of(subject, Some("shop.Order")).map(|(topic, _)| topic), expected, "{subject}");
        }
    }
}
