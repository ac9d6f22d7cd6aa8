//! The slow path of Produce, for batches that cannot be appended at once. Such a batch must be proxied to a
//! mirror's source cluster, or must wait for a mirror's cutover or failback or for a refresh of the schema
//! registry cache. To keep batches in order, the connection reads no further request until each such batch is
//! appended, rejected or proxied.

use std::{borrow::Cow, time::Duration};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_coordinators::Guard;
use milena_coordinators_io::{Codes, Coordinators, join};
use milena_mirror_io::{Admission, Mirrors, ProduceParams, ProduceProxy, ProxiedBatch, ProxyRoute};
use milena_records::{BatchHeader, ProduceRules, RecordsError, validate_produce};
use milena_replicas::{Deferral, PartitionError, ProduceVersion, clock::now_ms};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Batch, Outcome, ProduceCall, append_batch, transactions};
use crate::{broker::Broker, schemas::Freshness};

/// Used for two limits on batches that cannot be appended at once:
///
/// - The minimum timeout of their Produce request, because an `acks=0` producer may send a timeout of 0.
/// - The maximum time that a batch waits to be proxied to a mirror's source cluster, for example while that
///   cluster is down.
const SHORT_WAIT: Duration = Duration::from_secs(5);
/// Time that a KafkaJS request waits for `_schemas` before it is rejected. Including the last refresh, it
/// must stay below the recommended socket timeout of 5 seconds, after which KafkaJS would retry.
const SCHEMAS_WAIT: Duration = Duration::from_secs(3);
/// Backoff before waiting batches are retried. A metadata change also triggers a retry.
const RETRY_DELAYS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(2))
    .with_max_delay(Duration::from_millis(50))
    .without_max_times();

/// The destination of a batch.
enum Route {
    Here(Guard),
    Source(ProxyRoute),
}

impl ProduceCall {
    /// Waits until each batch is appended, rejected, sent to the mirror's source, or caught in a leader change.
    pub(super) async fn resolve_deferred(&mut self, broker: &Broker, proxy: &mut ProduceProxy) {
        let Broker { mirrors, coordinators, schemas, .. } = broker;
        let begun = Instant::now();
        self.deadline = self.deadline.max(begun + SHORT_WAIT);
        let id = String::from_utf8_lossy(&self.request.transactional_id).into_owned();
        let params = ProduceParams {
            transactional_id: &id,
            version: self.call.head.api_version,
            deadline: self.deadline,
        };
        let (mut changes, mut delays) = (self.call.node.view_changes(), RETRY_DELAYS.build());
        let (mut waiting, mut unheld_since) = (self.deferred_batches(), begun);
        while !waiting.is_empty() {
            changes.mark_unchanged();
            let demands_schemas = |batch: &ProxiedBatch| {
                !batch.replica.is_mirrored() && batch.replica.config().schemas.is_some()
            };
            let registry = match waiting.iter().any(demands_schemas) {
                true => schemas.refresh_for_producer().await,
                false => Freshness::Unchecked,
            };
            if registry == Freshness::Old
                && let Some(error) = self.find_schema_error(registry)
            {
                if Instant::now() >= self.deadline.min(begun + SCHEMAS_WAIT) {
                    self.reject_together(&error);
                    return;
                }
                let _ = timeout(delays.next().unwrap_or_default(), changes.changed()).await;
                continue;
            }
            let left = self.try_deferred(waiting, proxy, mirrors, coordinators, &params, registry).await;
            let now = Instant::now();
            if left.iter().any(|(_, admission)| matches!(admission, Admission::Hold)) {
                unheld_since = now;
            }
            waiting = Vec::new();
            for (batch, admission) in left {
                let error = |code, message: Cow<'static, str>| {
                    PartitionError::new(batch.replica.index, code, message)
                };
                let error = match admission {
                    Admission::Refuse(refusal) => {
                        PartitionError { partition: batch.replica.index, ..refusal }
                    }
                    Admission::Wait(reason) if now >= unheld_since + SHORT_WAIT => {
                        error(ResponseError::NotEnoughReplicas, reason)
                    }
                    _ if now >= self.deadline => error(
                        ResponseError::RequestTimedOut,
                        "writes are paused for the cutover or failback of a KafkaMirror".into(),
                    ),
                    _ => {
                        waiting.push(batch);
                        continue;
                    }
                };
                self.outcomes.set(batch.place, Outcome::Rejected(error));
            }
            if !waiting.is_empty() {
                let _ = timeout(delays.next().unwrap_or_default(), changes.changed()).await;
            }
        }
    }

    /// Collects the batches that were not appended because they must wait, or be proxied to a mirror's source
    /// cluster. A malformed batch is left out, and its partition gets an error.
    fn deferred_batches(&mut self) -> Vec<ProxiedBatch> {
        let (version, mut batches) = (ProduceVersion(self.call.head.api_version), Vec::new());
        for (place, outcome) in self.outcomes.0.iter_mut().enumerate() {
            let Outcome::Routed(Batch { replica, records }, _) = outcome else { continue };
            match checked(records.clone(), version) {
                Ok((records, header)) => {
                    batches.push(ProxiedBatch { place, replica: replica.clone(), records, header })
                }
                Err(fault) => *outcome = Outcome::Rejected(PartitionError::records(replica.index, &fault)),
            }
        }
        batches
    }

    /// Appends each batch locally or proxies it to the mirror's source cluster, if that is possible now.
    /// Returns the remaining batches, each with the reason why it must wait or is rejected.
    async fn try_deferred(
        &mut self,
        batches: Vec<ProxiedBatch>,
        proxy: &mut ProduceProxy,
        mirrors: &Mirrors,
        coordinators: &Coordinators,
        params: &ProduceParams<'_>,
        registry: Freshness,
    ) -> Vec<(ProxiedBatch, Admission)> {
        let (mut left, mut going, mut verification) =
            (Vec::new(), Vec::new(), transactions::VerificationBuilder::default());
        for batch in batches {
            let replica = &batch.replica;
            if replica.is_mirrored() && replica.is_leader() {
                match proxy.admit(mirrors, &batch, params) {
                    Admission::Go(proxy_route) => {
                        verification.record_proxied_batch(&self.call, replica, &batch.header);
                        going.push((batch, Route::Source(proxy_route)));
                    }
                    otherwise => left.push((batch, otherwise)),
                }
            } else if replica.is_leader() && replica.holds(&batch.header) {
                left.push((batch, Admission::Hold));
            } else {
                let guard = verification.note(&self.call, &self.request, replica, &batch.header);
                going.push((batch, Route::Here(guard)));
            }
        }
        let refused = match verification.membership(&self.call, &self.request) {
            Some(membership) => join(coordinators, &membership).await,
            None => Codes::default(),
        };
        let mut requests: Vec<Vec<(ProxiedBatch, ProxyRoute)>> = Vec::new();
        for (batch, route) in going {
            match (transactions::coordinator_error(&self.call, &refused, &batch.replica), route) {
                // NOT_ENOUGH_REPLICAS here stands for a temporary error of the transaction coordinator (see
                // `coordinator_error`). The coordinator may be delaying new transactions, or may not have seen the
                // mirror's cutover yet. So keep the batch and retry.
                (Some(error), _) if error.code == ResponseError::NotEnoughReplicas => {
                    left.push((batch, Admission::Hold))
                }
                (Some(error), _) => left.push((batch, Admission::Refuse(error))),
                (None, Route::Here(guard)) => {
                    let (call, replica, records) = (&self.call, &*batch.replica, &batch.records);
                    let admitted = call.admit_batches((!self.is_admitted).then_some((replica, &**records)));
                    match admitted.and_then(|()| {
                        append_batch(call, replica, records, self.request.acks, guard, registry)
                    }) {
                        Err(PartitionError {
                            deferral: Some(Deferral::Mirror | Deferral::Schemas), ..
                        }) => left.push((batch, Admission::Hold)),
                        Err(error) => {
                            if let Some(outcome) = self.outcomes.0.get_mut(batch.place) {
                                outcome.handle_append_error(self.request.acks, error);
                            }
                        }
                        Ok(produced) => {
                            self.outcomes.set(batch.place, Outcome::Appended(batch.replica, produced))
                        }
                    }
                }
                (None, Route::Source(proxy_route)) => {
                    match requests
                        .iter_mut()
                        .find(|request| request.iter().all(|(_, other)| other.has_same_leader(&proxy_route)))
                    {
                        Some(request) => request.push((batch, proxy_route)),
                        None => requests.push(vec![(batch, proxy_route)]),
                    }
                }
            }
        }
        for request in requests {
            let batches: Vec<ProxiedBatch> = request.iter().map(|(batch, _)| batch.clone()).collect();
            match proxy.send(request, params).await {
                Ok(proxied) => {
                    self.proxied.push(proxied);
                    for ProxiedBatch { place, replica, .. } in batches {
                        self.outcomes.set(place, Outcome::Proxied(replica.index));
                    }
                }
                Err(instead) => left.extend(batches.into_iter().map(|batch| (batch, instead.clone()))),
            }
        }
        left
    }

    /// Waits for the results of the proxied batches. This method is cancel safe.
    pub(super) async fn await_proxied(&mut self) {
        while let Some(proxied) = self.proxied.last_mut() {
            if let Ok(Ok(outcomes)) = timeout_at(self.deadline, proxied).await {
                for (place, result) in outcomes {
                    let appended = result.map(|(replica, produced)| Outcome::Appended(replica, produced));
                    self.outcomes.set(place, appended.unwrap_or_else(Outcome::Rejected));
                }
            }
            self.proxied.pop();
        }
    }
}

/// Validates the format of a batch, and up-converts a legacy message set. The cluster that appends the batch
/// enforces the topic's limits.
fn checked(records: Bytes, version: ProduceVersion) -> Result<(Bytes, BatchHeader), RecordsError> {
    let records = version.up_convert(records)?;
    let rules = ProduceRules {
        max_message_bytes: usize::MAX,
        allow_zstd: version.takes_zstd(),
        timestamp_after_max_ms: i64::MAX,
        ..ProduceRules::defaults(now_ms())
    };
    let header = validate_produce(&records, &rules)?.header;
    Ok((records, header))
}
