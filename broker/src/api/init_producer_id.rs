//! InitProducerId (KIP-98, KIP-360, KIP-939): assigns an ID and epoch to an idempotent or transactional
//! producer.

use kafka_protocol::{
    ResponseError,
    messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId},
};
use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use milena_coordinators::transactions::{Init, Producer};
use milena_coordinators_io::{Coordinators, new_producer_id};
use milena_mirror_io::{Mirrors, coordinators::proxied_response};

use super::{Call, transactions::code};

/// First version whose clients understand PRODUCER_FENCED.
const KNOWS_FENCED: i16 = 4;

/// Handles InitProducerId.
///
/// An idempotent producer that asks for an epoch bump gets a new ID with epoch 0 instead. That has the same
/// effect, because sequence numbers belong to the old ID.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let reply = |producer: Producer, code: i16| {
        InitProducerIdResponse::default()
            .with_error_code(code)
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_ongoing_txn_producer_id(ProducerId(-1))
            .with_ongoing_txn_producer_epoch(-1)
    };
    let nobody = Producer { id: -1, epoch: -1 };
    let known = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
    let new_id = new_producer_id();
    let in_two_phases = request.enable_2_pc;
    if let Err(code) =
        check_permissions(call, request.transactional_id.as_deref().map(|id| &**id), in_two_phases).await
    {
        return reply(nobody, code.code());
    }
    if (known.id == -1) != (known.epoch == -1) {
        return reply(nobody, ResponseError::InvalidRequest.code());
    }
    let Some(id) = request.transactional_id.map(|id| id.to_string()) else {
        return reply(Producer { id: new_id, epoch: 0 }, 0);
    };
    if in_two_phases && !call.node.config().two_phase_commit {
        return reply(nobody, ResponseError::TransactionalIdAuthorizationFailed.code());
    }
    if request.keep_prepared_txn {
        // As in Kafka, `keep_prepared_txn` is not supported: a restarted producer cannot resume a transaction
        // that was prepared for two-phase commit (KIP-939).
        return reply(nobody, ResponseError::UnsupportedVersion.code());
    }
    let producer = Some(known).filter(|known| *known != nobody);
    let timeout_ms = if in_two_phases { None } else { Some(request.transaction_timeout_ms) };
    let init = Init { id, timeout_ms, producer, new_id };
    let passed = mirrors.relay.init(call.head.api_version, &init).await.map(|producer| reply(producer, 0));
    if let Some(response) = proxied_response(passed, |error| reply(nobody, code(call, error, KNOWS_FENCED))) {
        return response;
    }
    let id = init.id.clone();
    match coordinators.transactions.with(&id, |here, _, _| call.admit_transactional_id(here, &id)).await {
        Ok(true) => {}
        Ok(false) => return reply(nobody, ResponseError::CoordinatorNotAvailable.code()),
        Err(error) => return reply(nobody, code(call, error.code(), KNOWS_FENCED)),
    }
    let pending = coordinators.transactions.ask(&id, |coordinator, token, now_ms, effects| {
        coordinator.init(init, token, now_ms, effects);
    });
    match pending.await.and_then(|response| response) {
        Ok(producer) => reply(producer, 0),
        Err(error) => reply(nobody, code(call, error.code(), KNOWS_FENCED)),
    }
}

/// Authorizes the request. As in Kafka, Write on any topic is enough for an idempotent producer.
async fn check_permissions(
    call: &Call,
    transactional_id: Option<&str>,
    in_two_phases: bool,
) -> Result<(), ResponseError> {
    let (write, topic) = (AclOperation::Write, AclResourceType::Topic);
    let kind = AclResourceType::TransactionalId;
    match transactional_id {
        Some(id)
            if call.authorize(write, kind, id).await
                && (!in_two_phases || call.authorize(AclOperation::TwoPhaseCommit, kind, id).await) =>
        {
            Ok(())
        }
        Some(_) => Err(ResponseError::TransactionalIdAuthorizationFailed),
        None if call.permissions.allow_on_any(write, topic) => Ok(()),
        None if call
            .authorize(AclOperation::IdempotentWrite, AclResourceType::Cluster, CLUSTER_NAME)
            .await =>
        {
            Ok(())
        }
        None => Err(ResponseError::ClusterAuthorizationFailed),
    }
}
