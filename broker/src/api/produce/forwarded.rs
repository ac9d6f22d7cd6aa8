//! Produce at a leader, for requests that an ingress forwarded. The ingress has checked permissions and quotas.
//! All other checks are the same as for a client's request.

use std::sync::Arc;

use bytes::Bytes;
use milena_mirror_io::ProduceProxy;
use milena_node::{
    auth::Requester, memory::Reservation, peers::transport::wire::PRODUCE_VERSION,
    transport_state::BatchResult,
};
use milena_protocol::{ApiKey, ProduceRequest, RequestHead};
use milena_replicas::ObjectBytes;

use super::{Appended, Call, CallError, Outcome, Outcomes, record_errors};
use crate::{api::Forwarded, broker::Broker};

/// First version that allows zstd. The ingress may have recompressed the records of an older client.
const ALLOWS_ZSTD: i16 = 7;

impl Appended {
    /// Appends the records of a forwarded request. `version` is the client's API version, and `source` is the
    /// part of a transport object that contains `body`, if any.
    ///
    /// # Errors
    /// The request is malformed.
    pub(crate) async fn from_ingress(
        broker: &Broker,
        ingress: &Arc<Requester>,
        version: i16,
        body: Bytes,
        source: Option<ObjectBytes>,
    ) -> Result<Appended, CallError> {
        let (api_key, api_version) = (ApiKey::Produce as i16, version.max(ALLOWS_ZSTD));
        let call = Call {
            node: broker.node.clone(),
            requester: ingress.clone(),
            head: RequestHead { api_key, api_version, correlation_id: 0, client_id: None },
            rights: ingress.rights(&broker.node.authorizer),
            memory: Reservation::unlimited(),
            forwarded: Some(Box::new(Forwarded { source })),
        };
        let mut appended =
            Appended::new(call, ProduceRequest::read(PRODUCE_VERSION, body)?, Outcomes::default())?;
        appended.join_transaction(&broker.coordinators).await;
        if appended.is_diverted {
            let mut proxy = ProduceProxy::default();
            Box::pin(appended.divert(&mut proxy, &broker.mirrors, &broker.coordinators, &broker.schemas))
                .await;
            // The session's next request gets another proxy, and could overtake these batches.
            appended.await_proxied().await;
        }
        // Free the transport object now, because replication can stall for as long as the request's timeout.
        appended.call.forwarded = None;
        appended.request.release_frame();
        Ok(appended)
    }

    /// Waits for the acknowledgment of a forwarded request, and returns the result of each batch.
    pub(crate) async fn into_results(mut self) -> Vec<BatchResult> {
        self.acknowledged(&Arc::default()).await;
        self.outcomes.0.into_iter().map(to_result).collect()
    }
}

fn to_result(outcome: Outcome) -> BatchResult {
    match outcome {
        Ok((_, produced)) => BatchResult {
            error_code: 0,
            log_start_offset: produced.log_start_offset,
            base_offset: produced.base_offset,
            log_append_time_ms: produced.log_append_time_ms,
            error_message: None,
            record_errors: Vec::new(),
        },
        Err(error) => BatchResult {
            error_code: error.code.code(),
            log_start_offset: error.log_start_offset,
            base_offset: -1,
            log_append_time_ms: -1,
            record_errors: record_errors(&error),
            error_message: Some(error.message.into_owned()),
        },
    }
}
