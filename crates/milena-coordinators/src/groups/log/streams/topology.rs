use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{
    Pairs, VERSION, begin_value, end_struct, put_list, put_pairs, read_list, read_pairs, read_text,
    skip_tags, versioned_reader,
};
use crate::groups::log::codec::{DecodeError, EncodeError, Reader, put_compact_string, put_i16, put_i32};

/// The topics that an application reads and writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    /// The topology epoch, which distinguishes versions of the application.
    pub epoch: i32,
    /// The subtopologies, sorted by id.
    pub subtopologies: Vec<Subtopology>,
}

/// A part of a topology. It has a task for each partition of the topics that it reads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Subtopology {
    /// The subtopology id.
    pub id: Arc<str>,
    /// The topics that the subtopology reads, other than repartition topics.
    pub source_topics: Vec<String>,
    /// Regular expressions for source topics. As in Kafka 4.4, a heartbeat whose topology has any is
    /// rejected.
    pub source_patterns: Vec<String>,
    /// The changelog topics of its state stores.
    pub changelogs: Vec<InternalTopic>,
    /// The repartition topics that the subtopology writes.
    pub repartition_sinks: Vec<String>,
    /// The repartition topics that the subtopology reads.
    pub repartition_sources: Vec<InternalTopic>,
    /// Groups of joined topics, which must be copartitioned.
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A topic that the broker creates for an application.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct InternalTopic {
    /// The topic name.
    pub name: String,
    /// The partition count, or 0 to derive it from other topics.
    pub partitions: i32,
    /// The replication factor, or 0 or -1 for the cluster default.
    pub replication_factor: i16,
    /// The topic config.
    pub configs: Pairs,
}

/// Topics that need the same partition count, as indexes into the lists of a [`Subtopology`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopartitionGroup {
    /// Indexes into `source_topics`.
    pub source_topics: Vec<i16>,
    /// Indexes into `source_patterns`.
    pub source_patterns: Vec<i16>,
    /// Indexes into `repartition_sources`.
    pub repartition_sources: Vec<i16>,
}

impl Topology {
    /// Creates a topology and sorts its subtopologies by id.
    #[must_use]
    pub fn new(epoch: i32, mut subtopologies: Vec<Subtopology>) -> Self {
        subtopologies.sort_unstable_by(|one, other| one.id.cmp(&other.id));
        Self { epoch, subtopologies }
    }

    /// Returns every referenced topic, possibly with duplicates.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.subtopologies.iter().flat_map(|part| {
            let changelogs = part.changelogs.iter().map(|topic| topic.name.as_str());
            part.inputs().chain(part.repartition_sinks.iter().map(String::as_str)).chain(changelogs)
        })
    }

    /// Returns the subtopology with the given id.
    pub(crate) fn subtopology(&self, id: &str) -> Option<&Subtopology> {
        self.subtopologies.get(self.subtopologies.binary_search_by(|part| (*part.id).cmp(id)).ok()?)
    }

    /// Returns each input topic with the id of the first subtopology that reads it.
    pub(crate) fn readers(&self) -> BTreeMap<String, Arc<str>> {
        let mut readers = BTreeMap::new();
        for part in &self.subtopologies {
            for topic in part.inputs() {
                readers.entry(topic.to_owned()).or_insert_with(|| part.id.clone());
            }
        }
        readers
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = begin_value();
        put_i32(&mut out, self.epoch);
        put_list(&mut out, &self.subtopologies, put_subtopology)?;
        end_struct(&mut out);
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut versioned_reader(bytes, VERSION)?;
        let topology = Self::new(reader.i32()?, read_list(reader, read_subtopology)?);
        skip_tags(reader)?;
        Ok(topology)
    }
}

impl Subtopology {
    /// Returns this subtopology's source topics and the repartition topics that it reads.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &str> {
        let repartitioned = self.repartition_sources.iter().map(|topic| &topic.name);
        self.source_topics.iter().chain(repartitioned).map(String::as_str)
    }

    /// Returns [`Self::inputs`] without duplicates.
    pub(crate) fn distinct_inputs(&self) -> impl Iterator<Item = &str> {
        let mut seen = BTreeSet::new();
        self.inputs().filter(move |topic| seen.insert(*topic))
    }
}

fn put_subtopology(out: &mut Vec<u8>, part: &Subtopology) -> Result<(), EncodeError> {
    let put_names =
        |out: &mut Vec<u8>, names: &[String]| put_list(out, names, |out, name| put_compact_string(out, name));
    put_compact_string(out, &part.id)?;
    put_names(out, &part.source_topics)?;
    put_names(out, &part.source_patterns)?;
    put_list(out, &part.changelogs, put_topic)?;
    put_names(out, &part.repartition_sinks)?;
    put_list(out, &part.repartition_sources, put_topic)?;
    put_list(out, &part.copartition_groups, put_copartition_group)?;
    end_struct(out);
    Ok(())
}

fn read_subtopology(reader: &mut Reader<'_>) -> Result<Subtopology, DecodeError> {
    let part = Subtopology {
        id: reader.compact_string()?.into(),
        source_topics: read_list(reader, read_text)?,
        source_patterns: read_list(reader, read_text)?,
        changelogs: read_list(reader, read_topic)?,
        repartition_sinks: read_list(reader, read_text)?,
        repartition_sources: read_list(reader, read_topic)?,
        copartition_groups: read_list(reader, read_copartition_group)?,
    };
    skip_tags(reader)?;
    Ok(part)
}

fn put_topic(out: &mut Vec<u8>, topic: &InternalTopic) -> Result<(), EncodeError> {
    put_compact_string(out, &topic.name)?;
    put_i32(out, topic.partitions);
    put_i16(out, topic.replication_factor);
    put_pairs(out, &topic.configs)?;
    end_struct(out);
    Ok(())
}

fn read_topic(reader: &mut Reader<'_>) -> Result<InternalTopic, DecodeError> {
    let topic = InternalTopic {
        name: read_text(reader)?,
        partitions: reader.i32()?,
        replication_factor: reader.i16()?,
        configs: read_pairs(reader)?,
    };
    skip_tags(reader)?;
    Ok(topic)
}

fn put_copartition_group(out: &mut Vec<u8>, group: &CopartitionGroup) -> Result<(), EncodeError> {
    for places in [&group.source_topics, &group.source_patterns, &group.repartition_sources] {
        put_list(out, places, |out, place| {
            put_i16(out, *place);
            Ok(())
        })?;
    }
    end_struct(out);
    Ok(())
}

fn read_copartition_group(reader: &mut Reader<'_>) -> Result<CopartitionGroup, DecodeError> {
    let mut places = || read_list(reader, |reader| reader.i16());
    let group = CopartitionGroup {
        source_topics: places()?,
        source_patterns: places()?,
        repartition_sources: places()?,
    };
    skip_tags(reader)?;
    Ok(group)
}
