//! Writes to `_schemas`. Records are appended only at the offset and leader epoch at which the request was
//! evaluated, so no schema ID is assigned twice, whichever broker leads and whatever else writes to the
//! topic.

use std::time::Duration;

use bytes::Bytes;
use milena_cluster_protocol::schemas::{Request as SchemaRequest, Response as SchemaResponse};
use milena_isolation::aside;
use milena_node::topics;
use milena_peers::PeerRequestError;
use milena_records::BatchBuilder;
use milena_registry::{Error, Outcome, Progress, Record, Reply, Request, TOPIC};
use milena_replicas::{Partition, clock::now_ms};
use tokio::{task::yield_now, time::timeout};

use super::{SchemaSnapshot, Schemas, evaluate, lock_for_parsing, source::Source, unavailable};

/// Timeout for acquiring the write lock. The same timeout applies separately to replicating the written
/// records.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a write forwarded to the leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(12);

impl Schemas {
    /// Carries out a request that changes the registry. `outcome` is the result of evaluating it on
    /// `snapshot`. If this broker leads `_schemas`, it commits the change. Otherwise it forwards the request
    /// to the leader, which evaluates it again.
    pub(super) async fn write(
        &self,
        question: &SchemaRequest,
        request: &Request,
        snapshot: &SchemaSnapshot,
        outcome: Outcome,
        progress: &mut Progress,
    ) -> Result<Reply, Error> {
        topics::ensure(&self.node, TOPIC).await.map_err(|refusal| unavailable(refusal.message))?;
        let source = Source::find(&self.archiver)?.ok_or_else(|| unavailable("it was deleted"))?;
        if source.topic.partition(0).is_some_and(|state| state.mirror.is_some()) {
            let message = format!(
                "The topic {TOPIC} is mirrored from another cluster by a KafkaMirror: until the cutover, change schemas at the registry \
                 of that cluster"
            );
            return Err(Error::new(Error::NOT_PERMITTED, message));
        }
        if source.replica.is_some() {
            return self.write_in_turns(request, Some((snapshot, outcome)), progress).await;
        }
        let frame = Bytes::from(question.encode()).slice(4..);
        let frame =
            self.peers.ask_frame(source.leader, frame, FORWARD_TIMEOUT).await.map_err(|why| match why {
                PeerRequestError::NotSent(_) => source.failed(&why),
                PeerRequestError::Lost(_) => {
                    undecided(&format!("no response from its leader, broker {}: {why}", source.leader))
                }
            })?;
        let SchemaResponse { status, body } =
            SchemaResponse::decode(&frame).map_err(|error| undecided(&error))?;
        if status < 500 {
            return Ok(Reply { status, body });
        }
        // Convert the leader's response back to an error, whose code tells the caller whether to retry.
        let refusal: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let code = refusal.get("error_code").and_then(|code| u32::try_from(code.as_u64()?).ok());
        let message = refusal.get("message").and_then(|message| message.as_str());
        Err(Error::new(code.unwrap_or(Error::TIMEOUT), message.unwrap_or(&body)))
    }

    /// Evaluates a write request and commits its records, as the leader of `_schemas`.
    pub(super) async fn write_here(&self, request: &Request) -> Result<Reply, Error> {
        self.write_in_turns(request, None, &mut Progress::default()).await
    }

    async fn write_in_turns(
        &self,
        request: &Request,
        mut decided: Option<(&SchemaSnapshot, Outcome)>,
        progress: &mut Progress,
    ) -> Result<Reply, Error> {
        let turn = timeout(COMMIT_TIMEOUT, self.writing.lock()).await;
        let mut turn = turn.map_err(|_| unavailable("timed out waiting for other writes to finish"))?;
        loop {
            if let Some(reply) = self.write_under_lock(request, decided.take(), progress).await? {
                return Ok(reply);
            }
            drop(turn);
            yield_now().await;
            // A timeout would discard the earlier turns. The lock is fair, so the wait ends.
            turn = self.writing.lock().await;
        }
    }

    /// Returns `None` if the evaluation needs another turn.
    async fn write_under_lock(
        &self,
        request: &Request,
        decided: Option<(&SchemaSnapshot, Outcome)>,
        progress: &mut Progress,
    ) -> Result<Option<Reply>, Error> {
        let now = self.catch_up().await?;
        let source = Source::find(&self.archiver)?.filter(|source| source.topic.id == now.topic);
        let replica =
            source.and_then(|source| source.replica).ok_or_else(|| unavailable("its leader has changed"))?;
        let place = |snapshot: &SchemaSnapshot| (snapshot.topic, snapshot.leader_epoch, snapshot.end);
        let outcome = match decided {
            Some((then, outcome)) if place(then) == place(&now) => Some(outcome),
            _ => {
                let _turn = lock_for_parsing(request).await;
                aside(true, || evaluate(&now, request, &|_, _| true, progress))
            }
        };
        let Some(Outcome { reply, records }) = outcome else { return Ok(None) };
        if !records.is_empty() {
            let batch = build_batch(&replica, &records)?;
            let produced = replica.append_behind(&batch, now.leader_epoch, now.end).map_err(unavailable)?;
            let committed = timeout(COMMIT_TIMEOUT, replica.replicated(&produced)).await;
            committed
                .map_err(|_| undecided(&"timed out waiting for replication to the followers"))?
                .map_err(|error| undecided(&error))?;
            // Refresh the cached schemas, against which produced records are validated. If this fails, the
            // next request refreshes them.
            let _ = self.catch_up().await;
        }
        Ok(Some(reply))
    }
}

fn build_batch(replica: &Partition, records: &[Record]) -> Result<Bytes, Error> {
    let (mut batch, limit) = (BatchBuilder::new(0), replica.config().max_message_bytes);
    for Record { key, value } in records {
        let bytes = key.len() + value.as_ref().map_or(0, String::len);
        if bytes > limit {
            let message = format!(
                "Register operation failed because schema is too large: it takes {bytes} bytes, and max.message.bytes of the \
                 topic {TOPIC} is {limit}"
            );
            return Err(Error::new(Error::TOO_LARGE, message));
        }
        batch
            .append(now_ms(), Some(key.as_bytes()), value.as_deref().map(str::as_bytes), &[])
            .map_err(unavailable)?;
    }
    batch.build().map_err(unavailable)
}

fn undecided(why: &dyn std::fmt::Display) -> Error {
    Error::new(Error::TIMEOUT, format!("The change may or may not have reached the topic {TOPIC}: {why}"))
}
