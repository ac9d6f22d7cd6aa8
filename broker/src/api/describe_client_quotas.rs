//! DescribeClientQuotas (KIP-546): quotas of users and client IDs.

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeClientQuotasRequest, DescribeClientQuotasResponse,
        describe_client_quotas_request::ComponentData,
        describe_client_quotas_response::{EntityData, EntryData, ValueData},
    },
    protocol::StrBytes,
};
use milena_control::{
    Refusal, quotas,
    quotas::{Quota, QuotaEntity, QuotaSubject},
};

use super::{Call, strings::text};

/// Entity type of user quotas.
pub const USER: &str = "user";
/// Entity type of client ID quotas.
pub const CLIENT_ID: &str = "client-id";
/// Entity type of IP quotas, which Milena does not have.
const IP: &str = "ip";

/// Match types of a filter component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// A quota filter. For each entity type, `None` means unspecified and `Some(None)` matches any name.
#[derive(Default)]
struct QuotaFilter {
    user: Option<Option<QuotaSubject>>,
    client: Option<Option<QuotaSubject>>,
    ip: bool,
}

/// Handles DescribeClientQuotas.
pub async fn handle(call: &Call, request: DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
    let wanted = match wanted(&request.components) {
        Ok(wanted) => wanted,
        Err(refusal) => {
            return DescribeClientQuotasResponse::default()
                .with_error_code(refusal.code.code())
                .with_error_message(Some(text(refusal.message)))
                .with_entries(None);
        }
    };
    let all = quotas::all(&call.node.view().image.users);
    let found = all.into_iter().filter(|(entity, _)| wanted.fits(entity, request.strict));
    let entries = found.map(|(entity, quotas)| {
        let values = Quota::ALL.into_iter().filter_map(|quota| {
            let key = StrBytes::from_static_str(quota.name());
            Some(ValueData::default().with_key(key).with_value(quota.of(&quotas)?))
        });
        EntryData::default().with_entity(described(entity)).with_values(values.collect())
    });
    DescribeClientQuotasResponse::default().with_error_message(None).with_entries(Some(entries.collect()))
}

fn described(entity: QuotaEntity) -> Vec<EntityData> {
    let one = |kind, whose: Option<QuotaSubject>| {
        let name = match whose? {
            QuotaSubject::Others => None,
            QuotaSubject::Named(name) => Some(text(name)),
        };
        Some(EntityData::default().with_entity_type(StrBytes::from_static_str(kind)).with_entity_name(name))
    };
    one(USER, entity.user).into_iter().chain(one(CLIENT_ID, entity.client)).collect()
}

fn wanted(components: &[ComponentData]) -> Result<QuotaFilter, Refusal> {
    let invalid = |message: String| Err(Refusal::new(ResponseError::InvalidRequest, message));
    let mut wanted = QuotaFilter::default();
    for component in components {
        let kind = &*component.entity_type;
        let whose = match (component.match_type, &component._match) {
            (EXACT, Some(name)) => Some(QuotaSubject::Named(name.to_string())),
            (DEFAULT, None) => Some(QuotaSubject::Others),
            (SPECIFIED, None) => None,
            (EXACT | DEFAULT | SPECIFIED, _) => {
                return invalid(format!(
                    "The name given for entity type {kind} is not valid for its match type"
                ));
            }
            (other, _) => return invalid(format!("Unknown match type {other}")),
        };
        let twice = match kind {
            USER => wanted.user.replace(whose).is_some(),
            CLIENT_ID => wanted.client.replace(whose).is_some(),
            IP => std::mem::replace(&mut wanted.ip, true),
            "" => return invalid("Invalid empty entity type.".to_owned()),
            other => {
                let message = format!("Unsupported entity type {other}");
                return Err(Refusal::new(ResponseError::UnsupportedVersion, message));
            }
        };
        if twice {
            return invalid(format!("Entity type {kind} cannot appear more than once in the filter."));
        }
    }
    if wanted.ip && components.len() > 1 {
        return invalid(format!("Entity type {IP} cannot be combined with {USER} or {CLIENT_ID}."));
    }
    Ok(wanted)
}

impl QuotaFilter {
    /// Returns whether the filter matches `entity`. If `strict`, the entity must not have types that the
    /// filter omits.
    fn fits(&self, entity: &QuotaEntity, strict: bool) -> bool {
        let one = |wanted: &Option<Option<QuotaSubject>>, is: &Option<QuotaSubject>| match (wanted, is) {
            (None, is) => !strict || is.is_none(),
            (Some(None), is) => is.is_some(),
            (Some(wanted), is) => wanted == is,
        };
        !self.ip && one(&self.user, &entity.user) && one(&self.client, &entity.client)
    }
}
