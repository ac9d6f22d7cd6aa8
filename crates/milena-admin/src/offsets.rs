//! Looks up partition offsets with ListOffsets.

use std::collections::{BTreeMap, HashMap};

use crate::{Cluster, Error, Resource, Result, Topic};
use futures::future::join_all;
use milena_protocol::client::{EARLIEST, LATEST, list_offsets_request, offset_at};

/// The offset to look up in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The offset that the next record will get.
    Latest,
    /// The first offset with at least this timestamp, in milliseconds since the Unix epoch. If no record is
    /// that recent, the result is the latest offset.
    Time(i64),
}

/// Offsets by topic and partition.
pub type Offsets = BTreeMap<(String, i32), i64>;

/// A topic, a partition, and the offset to look up.
type OffsetLookup = (String, i32, OffsetSpec);

impl Cluster {
    /// Looks up one offset in every partition of `topics`, and omits partitions without a leader. If
    /// `committed` is true, the latest offset is the last stable offset.
    ///
    /// # Errors
    /// Fails if a leader does not respond, or rejects the request.
    pub async fn offsets(&self, topics: &[Topic], place: OffsetSpec, committed: bool) -> Result<Offsets> {
        let every = topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |partition| (topic.name.clone(), partition.partition, place))
        });
        self.offsets_at(topics, every.collect(), committed).await
    }

    /// Like [`Cluster::offsets`], but with a separate lookup for each listed partition.
    ///
    /// # Errors
    /// See [`Cluster::offsets`].
    pub(crate) async fn offsets_at(
        &self,
        topics: &[Topic],
        wanted: Vec<(String, i32, OffsetSpec)>,
        committed: bool,
    ) -> Result<Offsets> {
        let mut leaders = leaders(topics);
        let (mut found, mut wanted, mut backoff) = (Offsets::new(), wanted, self.backoff());
        loop {
            let mut shares: BTreeMap<i32, Vec<OffsetLookup>> = BTreeMap::new();
            for (topic, partition, place) in wanted.drain(..) {
                let leader = leaders.get(&topic).and_then(|leaders| leaders.get(&partition));
                if let Some(leader) = leader {
                    shares.entry(*leader).or_default().push((topic, partition, place));
                }
            }
            let query = |(leader, share)| self.list_offsets(leader, share, committed);
            let mut failed = None;
            for (place, outcome) in join_all(shares.into_iter().map(query)).await.into_iter().flatten() {
                match outcome {
                    // No record is at or after the requested timestamp, so look up the latest offset instead.
                    Ok(offset) if offset < 0 => wanted.push((place.0, place.1, OffsetSpec::Latest)),
                    Ok(offset) => {
                        found.insert((place.0, place.1), offset);
                    }
                    Err(error) if error.is_transient() => {
                        wanted.push(place);
                        failed = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
            if wanted.is_empty() {
                return Ok(found);
            }
            if let Some(error) = failed {
                backoff.pause(error).await?;
                let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
                leaders = self::leaders(&self.topics_named(&names).await?);
            }
        }
    }

    /// Queries one leader, and returns an offset or an error for each partition.
    async fn list_offsets(
        &self,
        leader: i32,
        wanted: Vec<OffsetLookup>,
        committed: bool,
    ) -> Vec<(OffsetLookup, Result<i64>)> {
        let entries = wanted.iter().map(|(topic, partition, spec)| {
            let timestamp = match spec {
                OffsetSpec::Earliest => EARLIEST,
                OffsetSpec::Latest => LATEST,
                OffsetSpec::Time(time) => (*time).max(0),
            };
            (topic.as_str(), offset_at(*partition, timestamp))
        });
        let request = list_offsets_request(entries).with_isolation_level(i8::from(committed));
        let response = match self.ask(leader, &request, i16::MAX).await {
            Ok(response) => response,
            Err(error) => return wanted.into_iter().map(|place| (place, Err(error.clone()))).collect(),
        };
        let mut responses = HashMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                responses.insert((topic.name.as_str(), partition.partition_index), partition);
            }
        }
        let outcome = |place: OffsetLookup| {
            let what = || Resource::Partition(place.0.to_string(), place.1);
            let outcome = match responses.get(&(place.0.as_str(), place.1)) {
                Some(reply) => Error::check(reply.error_code, None, what).map(|()| reply.offset),
                None => Err(Error::Missing(what())),
            };
            (place, outcome)
        };
        wanted.into_iter().map(outcome).collect()
    }
}

/// Returns the leader of each partition that has one.
fn leaders(topics: &[Topic]) -> HashMap<String, HashMap<i32, i32>> {
    let of = |topic: &Topic| {
        let leaders = topic.partitions.iter().filter_map(|it| Some((it.partition, it.leader?))).collect();
        (topic.name.clone(), leaders)
    };
    topics.iter().map(of).collect()
}
