//! Where records come from: the readers of one topic or several.

use futures::future::select_all;
use milena_admin::{Cluster, InOrder, Query, Reader, Record, Result};

/// Records, each with the place of its topic among those that were asked for.
pub type Records = Vec<(usize, Record)>;

/// Reads topics.
pub enum RecordSource {
    /// The oldest record first, up to where the topics end now.
    InOrder { reader: InOrder, then_follows: bool },
    /// As they come: that is quicker, and has no end where it follows.
    AsTheyCome(Vec<(usize, Reader)>),
}

impl RecordSource {
    /// Begins where the queries say. What follows comes in no order of time: it is not known what others are about to write.
    pub async fn open(cluster: &Cluster, queries: Vec<Query>, in_order: bool) -> Result<RecordSource> {
        let follows = queries.iter().any(|query| query.follow);
        let mut readers = Vec::with_capacity(queries.len());
        for query in queries {
            readers.push(Reader::new(cluster, Query { follow: follows && !in_order, ..query }).await?);
        }
        Ok(match in_order {
            true => RecordSource::InOrder { reader: InOrder::new(readers), then_follows: follows },
            false => RecordSource::AsTheyCome(readers.into_iter().enumerate().collect()),
        })
    }

    /// The newest records of all, and what comes behind them.
    pub async fn behind_newest(
        cluster: &Cluster,
        queries: Vec<Query>,
        limit: usize,
    ) -> Result<(Records, RecordSource)> {
        let (mut newest, mut readers) = (Vec::new(), Vec::with_capacity(queries.len()));
        for (place, query) in queries.into_iter().enumerate() {
            let (records, reader) = cluster.newest(&query).await?;
            // The latest time so far: a record with an earlier one stays behind its predecessors.
            let mut latest = None;
            for record in records {
                latest = latest.max(record.timestamp);
                newest.push((latest, (place, record)));
            }
            readers.push((place, reader));
        }
        newest.sort_by_key(|(time, _)| *time);
        let too_many = newest.len().saturating_sub(limit);
        let newest = newest.into_iter().skip(too_many).map(|(_, record)| record).collect();
        Ok((newest, RecordSource::AsTheyCome(readers)))
    }

    /// The next records; none where all is read. It may be dropped while it waits, and called again.
    pub async fn next(&mut self) -> Result<Option<Records>> {
        let readers = match self {
            RecordSource::InOrder { reader, then_follows } => {
                let records = reader.next().await?;
                if records.is_some() || !*then_follows {
                    return Ok(records);
                }
                *self = RecordSource::AsTheyCome(reader.take_followers().into_iter().enumerate().collect());
                return Ok(Some(Records::new()));
            }
            RecordSource::AsTheyCome(readers) => readers,
        };
        while !readers.is_empty() {
            let next = readers
                .iter_mut()
                .map(|(place, reader)| Box::pin(async move { (*place, reader.next().await) }));
            let ((place, records), ended, _) = select_all(next).await;
            match records? {
                Some(records) => {
                    // A busy topic is not to keep the others from their turn.
                    readers.rotate_left(1);
                    return Ok(Some(records.into_iter().map(|record| (place, record)).collect()));
                }
                None => drop(readers.remove(ended)),
            }
        }
        Ok(None)
    }
}
