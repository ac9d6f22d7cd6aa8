//! Records of all partitions in the order of time. Of each partition some are in memory: no more is asked for before they are handed
//! out.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
};

use futures::future::try_join_all;

use super::Reader;
use crate::{Record, Result};

/// Reads several topics, which have an end, the oldest record first.
pub struct InOrder(Vec<TopicQueues>);

struct TopicQueues {
    reader: Reader,
    partitions: BTreeMap<i32, PartitionQueue>,
}

#[derive(Default)]
struct PartitionQueue {
    records: VecDeque<Record>,
    /// The latest time of those handed out: a later record may have an earlier one, and stays behind them.
    latest: Option<i64>,
}

impl InOrder {
    /// Of these readers, none of which follows.
    #[must_use]
    pub fn new(readers: Vec<Reader>) -> InOrder {
        let topic = |reader| TopicQueues { reader, partitions: BTreeMap::new() };
        InOrder(readers.into_iter().map(topic).collect())
    }

    /// Once all is read: gives up its readers, which go on with the records that come.
    pub fn take_followers(&mut self) -> Vec<Reader> {
        self.0.iter_mut().for_each(|topic| topic.reader.follow());
        self.0.drain(..).map(|topic| topic.reader).collect()
    }

    /// The next records, each with the place of its reader; none where all is read. It may be dropped while it waits, and called
    /// again.
    ///
    /// # Errors
    /// As [`Reader::next`].
    pub async fn next(&mut self) -> Result<Option<Vec<(usize, Record)>>> {
        try_join_all(self.0.iter_mut().map(TopicQueues::fill)).await?;
        // The first record of each partition that has one: its time, the topic's place and the partition.
        let mut first = BinaryHeap::new();
        for (place, topic) in self.0.iter().enumerate() {
            let times = topic.partitions.iter().filter_map(|(number, it)| Some((it.time()?, place, *number)));
            first.extend(times.map(Reverse));
        }
        let mut records = Vec::new();
        while let Some(Reverse((time, place, number))) = first.pop() {
            let Some(topic) = self.0.get_mut(place) else { continue };
            let Some(partition) = topic.partitions.get_mut(&number) else { continue };
            partition.latest = time;
            records.extend(partition.records.pop_front().map(|record| (place, record)));
            match partition.time() {
                Some(time) => first.push(Reverse((time, place, number))),
                // What comes next there may be older than all others.
                None if topic.reader.has_more(number) => break,
                None => {}
            }
        }
        Ok((!records.is_empty()).then_some(records))
    }
}

impl TopicQueues {
    /// Reads until every partition has a record here, or has ended.
    async fn fill(&mut self) -> Result<()> {
        loop {
            let full = self.partitions.iter().filter(|(_, it)| !it.records.is_empty());
            self.reader.hold(full.map(|(number, _)| *number).collect());
            if !self.reader.wants_more() {
                return Ok(());
            }
            for record in self.reader.next().await?.into_iter().flatten() {
                self.partitions.entry(record.partition).or_default().records.push_back(record);
            }
        }
    }
}

impl PartitionQueue {
    /// The time at which its first record here stands; none where there is no record.
    fn time(&self) -> Option<Option<i64>> {
        self.records.front().map(|record| self.latest.max(record.timestamp))
    }
}
