//! Finds the idle producers that a source before Kafka 3.0 has fenced, so that they stay fenced after a cutover.
//!
//! Such a source has no read-only request that checks a producer epoch. The *probe* is an EndTxn request that
//! aborts, which changes nothing if the producer is idle. If the producer has moved to the source and has a
//! transaction open there, the probe aborts it without the producer's knowledge. The producer must then be
//! fenced, or it could commit the rest of that transaction. Safety rule 15 lists the remaining risks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use kafka_protocol::{ResponseError, messages::InitProducerIdRequest};
use milena_admin::{Connection, OffsetSpec};
use milena_coordinators::transactions::Producer;
use milena_coordinators_io::{log_ends, new_producer_id};
use milena_mirror::{
    coordinators::Stage,
    transactions::{cutover::is_abort_unexpected, requests::adoption},
};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{
    CoordinatorKind, MAX_HOLD,
    after_cutover::fencing_request,
    follow::Unfinished,
    follow_groups::keep_first_error,
    follow_transactions::{IDS_AT_A_TIME, Producers},
    link::{CoordinatorLink, check},
    transactions::probe,
};

/// A version of EndTxn that every source supports.
const PROBE_VERSION: i16 = 0;
/// Interval between attempts to fence a producer while the source writes its abort markers.
const FENCING_INTERVAL: Duration = Duration::from_millis(2);
/// Interval between checks of whether the mirrored partitions have fetched the source's last markers.
const MARKERS_INTERVAL: Duration = Duration::from_millis(10);

fn still_ending(id: &str) -> Unfinished {
    Unfinished::because(format!("transactional id {id} is still committing or aborting at the source"))
}

impl CoordinatorLink {
    /// Probes these producers, and fences them in this cluster if they are fenced at the source.
    pub(crate) async fn probe_producers(self: &Arc<Self>, here: &Producers) -> Result<(), Unfinished> {
        let (here, mut outcome) = (here.iter().collect::<Vec<_>>(), Ok(()));
        for some in here.chunks(IDS_AT_A_TIME) {
            let probes: Vec<_> =
                some.iter().map(|(id, producer)| self.probe_producer(id, **producer)).collect();
            join_all(probes).await.into_iter().for_each(|probed| keep_first_error(&mut outcome, probed));
        }
        outcome?;
        if here.is_empty() { Ok(()) } else { self.wait_for_markers().await }
    }

    /// Waits until the mirrored partitions have everything that the source has now.
    ///
    /// The source confirms EndTxn before it writes the markers, and only a probe shows that it has written them.
    /// By then, a partition's leader may have read its final end offset. A cutover without the marker would
    /// make the logs differ, which stops write-back.
    async fn wait_for_markers(&self) -> Result<(), Unfinished> {
        let (image, source) = (self.image(), self.mirror.source().await?);
        let topics: Vec<_> = image.topics.values().filter(|topic| topic.follows(&self.mirror.name)).collect();
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        let there = source.offsets(&source.topics_named(&names).await?, OffsetSpec::Latest, false).await?;
        let mut awaited = BTreeMap::new();
        for topic in topics {
            for index in 0..topic.partition_count() {
                let end = there.get(&(topic.name.to_string(), index)).ok_or_else(|| {
                    Unfinished::because(format!("{}-{index} has no leader at the source", topic.name))
                })?;
                awaited.insert((topic.name.clone(), index), *end);
            }
        }
        // Wait here instead of failing, because the next try would send every probe again.
        loop {
            let here = log_ends(&self.relay.coordinators, awaited.keys()).await;
            awaited.retain(|partition, end| here.get(partition).is_none_or(|here| here < end));
            if awaited.is_empty() {
                return Ok(());
            }
            sleep(MARKERS_INTERVAL).await;
        }
    }

    async fn probe_producer(self: &Arc<Self>, id: &str, producer: Producer) -> Result<(), Unfinished> {
        let here =
            self.look_up(id).await.map_err(|_| Unfinished::because("coordinators are still loading"))?;
        let fencing = here.filter(is_abort_unexpected).map(|here| fencing_request(id, &here));
        let forget = || self.forget_coordinator(CoordinatorKind::Transaction, id);
        let broker = self.find_coordinator(CoordinatorKind::Transaction, id).await?;
        let connection = self.connect(broker).await.inspect_err(|_| forget())?;
        // Use a separate task, because the probe's abort marker can end the cutover attempt, which drops this
        // future.
        let (link, owned_id) = (self.clone(), id.to_owned());
        let task =
            tokio::spawn(
                async move { link.probe_and_fence(&connection, &owned_id, producer, fencing).await },
            );
        let is_fenced = task.await.map_err(|_| still_ending(id))?.inspect_err(|_| forget())?;
        if is_fenced {
            self.replace(adoption(id, Producer { id: new_producer_id(), epoch: 0 }), Some(producer)).await?;
        }
        Ok(())
    }

    /// Sends the probe, followed by `fencing` if the source confirms an abort. Returns whether the producer is
    /// now fenced at the source.
    async fn probe_and_fence(
        &self,
        connection: &Connection,
        id: &str,
        producer: Producer,
        fencing: Option<InitProducerIdRequest>,
    ) -> Result<bool, Unfinished> {
        // If the cutover attempt ends first, the id's proxied requests must still wait for this task.
        let _lock = self.lock_ending(id).map_err(|_| still_ending(id))?;
        if self.stage() != Stage::Holding {
            return Err(Unfinished::because("the cutover attempt has ended"));
        }
        let code = connection.ask(&probe(id, producer), PROBE_VERSION).await?.error_code;
        match ResponseError::try_from_code(code) {
            Some(ResponseError::InvalidTxnState | ResponseError::InvalidProducerIdMapping) => {
                return Ok(false);
            }
            Some(ResponseError::InvalidProducerEpoch) => return Ok(true),
            Some(ResponseError::ConcurrentTransactions) => return Err(still_ending(id)),
            _ => check(code, id)?,
        }
        let Some(fencing) = fencing else { return Ok(false) };
        let mirror = &*self.mirror.name;
        warn!(mirror, id, "cutover may have aborted a transaction at the source; fencing its producer");
        let deadline = Instant::now() + MAX_HOLD;
        while Instant::now() < deadline {
            let code = connection.ask(&fencing, i16::MAX).await?.error_code;
            if code != ResponseError::ConcurrentTransactions.code() {
                check(code, id)?;
                return Ok(true);
            }
            sleep(FENCING_INTERVAL).await;
        }
        Err(still_ending(id))
    }
}
