//! AlterClientQuotas (KIP-546). A user's quotas are stored in its KafkaUser, and all others in the
//! KafkaCluster.

mod ip;

use std::{collections::BTreeSet, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        AlterClientQuotasRequest, AlterClientQuotasResponse, alter_client_quotas_request,
        alter_client_quotas_response,
    },
};
use milena_auth::acl::AclOperation;
use milena_control::{
    Refusal, quotas,
    quotas::{Quota, QuotaChanges, QuotaEntity, QuotaSubject},
};
use milena_crds::user::GROUP_PREFIX;

use super::{
    Call,
    describe_client_quotas::{CLIENT_ID, IP, USER},
    strings::text,
};

/// Maximum time to wait for a stored change to take effect on this broker.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Handles AlterClientQuotas.
pub(crate) async fn handle(call: &Call, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let mut entries = Vec::with_capacity(request.entries.len());
    let mut seen = BTreeSet::new();
    for entry in request.entries {
        let parts = entry.entity.iter().map(|part| (part.entity_type.clone(), part.entity_name.clone()));
        let done = if seen.insert(parts.collect::<BTreeSet<_>>()) {
            alter(call, &entry, request.validate_only).await
        } else {
            Err(Refusal::new(ResponseError::InvalidRequest, "The entity is named more than once"))
        };
        let entity = entry.entity.into_iter().map(|entity| {
            alter_client_quotas_response::EntityData::default()
                .with_entity_type(entity.entity_type)
                .with_entity_name(entity.entity_name)
        });
        let response = alter_client_quotas_response::EntryData::default().with_entity(entity.collect());
        entries.push(match done {
            Ok(()) => response.with_error_message(None),
            Err(refusal) => {
                response.with_error_code(refusal.code.code()).with_error_message(Some(text(refusal.message)))
            }
        });
    }
    AlterClientQuotasResponse::default().with_entries(entries)
}

async fn alter(
    call: &Call,
    entry: &alter_client_quotas_request::EntryData,
    validate_only: bool,
) -> Result<(), Refusal> {
    if let [only] = entry.entity.as_slice()
        && &*only.entity_type == IP
    {
        return ip::alter(call, only.entity_name.as_deref(), &entry.ops, validate_only).await;
    }
    let (entity, changes) = parse_entry(entry)?;
    if validate_only {
        return Ok(());
    }
    call.node.control.alter_quotas(entity.clone(), changes.clone()).await?;
    let name = |whose: &Option<QuotaSubject>| match whose {
        None => String::new(),
        Some(QuotaSubject::Others) => "<default>".to_owned(),
        Some(QuotaSubject::Named(name)) => name.clone(),
    };
    let object = format!("quotas/{}/{}", name(&entity.user), name(&entity.client));
    let value = |(quota, value): (&Quota, &Option<f64>)| {
        format!("{}={}", quota.name(), value.map_or_else(String::new, |value| value.to_string()))
    };
    let change = changes.iter().map(value).collect::<Vec<_>>().join(", ");
    call.audit_change(AclOperation::AlterConfigs, object, Some(change));
    let in_force = call.node.wait_for(APPLY_TIMEOUT, |view| {
        let now = quotas::all(&view.image.users).remove(&entity).unwrap_or_default();
        changes.iter().all(|(quota, value)| quota.of(&now) == *value).then_some(())
    });
    in_force.await.ok_or_else(|| {
        let message = format!("the change was stored, but has not taken effect after {APPLY_TIMEOUT:?}");
        Refusal::new(ResponseError::RequestTimedOut, message)
    })
}

fn parse_entry(
    entry: &alter_client_quotas_request::EntryData,
) -> Result<(QuotaEntity, QuotaChanges), Refusal> {
    let invalid = |message: String| Err(Refusal::new(ResponseError::InvalidRequest, message));
    let mut entity = QuotaEntity::default();
    for part in &entry.entity {
        let whose = match &part.entity_name {
            None => QuotaSubject::Others,
            Some(name) if name.is_empty() => return invalid("Invalid empty name of an entity".to_owned()),
            Some(name) => QuotaSubject::Named(name.to_string()),
        };
        let twice = match &*part.entity_type {
            USER => entity.user.replace(whose),
            CLIENT_ID => entity.client.replace(whose),
            IP => return invalid(format!("Entity type {IP} cannot be combined with others")),
            other => return invalid(format!("Unknown entity type {other}")),
        };
        if twice.is_some() {
            return invalid(format!("Entity type {} is named more than once", &*part.entity_type));
        }
    }
    if entity == QuotaEntity::default() {
        return invalid("Invalid empty client quota entity".to_owned());
    }
    let mut changes = QuotaChanges::new();
    for op in &entry.ops {
        let Some(quota) = Quota::ALL.into_iter().find(|quota| quota.name() == &*op.key) else {
            return invalid(format!("Invalid configuration key {}", &*op.key));
        };
        if !op.remove {
            check(quota, op.value)?;
        }
        if changes.insert(quota, (!op.remove).then_some(op.value)).is_some() {
            return invalid(format!("Duplicate quota key {}", &*op.key));
        }
    }
    // Removing stays possible, because earlier releases accepted such quotas.
    let is_group = matches!(&entity.user, Some(QuotaSubject::Named(name)) if name.starts_with(GROUP_PREFIX));
    if is_group && changes.values().any(Option::is_some) {
        return invalid("A group can only have ACLs, not quotas".to_owned());
    }
    Ok((entity, changes))
}

fn check(quota: Quota, value: f64) -> Result<(), Refusal> {
    /// `i64::MAX` as a float.
    const MAX_INTEGER: f64 = 9_223_372_036_854_775_808.0;
    let wrong = match value {
        value if !value.is_finite() || value <= 0.0 => "must be greater than 0",
        value if quota.is_whole() && value > MAX_INTEGER => "is too large",
        value if quota.is_whole() && value.fract() != 0.0 => "cannot be a fractional value",
        _ => return Ok(()),
    };
    Err(Refusal::new(ResponseError::InvalidRequest, format!("Quota {} {wrong}", quota.name())))
}
