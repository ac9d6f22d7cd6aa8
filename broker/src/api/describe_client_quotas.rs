//! DescribeClientQuotas (KIP-546): quotas of users, client IDs and IP addresses.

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
use milena_crds::configs::connection_rates::{self, DEFAULT_ADDRESS};

use super::{Call, strings::text};

/// Entity type of user quotas.
pub(crate) const USER: &str = "user";
/// Entity type of client ID quotas.
pub(crate) const CLIENT_ID: &str = "client-id";
/// Entity type of IP quotas.
pub(crate) const IP: &str = "ip";
/// The key of an IP quota.
pub(crate) const CONNECTION_RATE: &str = "connection_creation_rate";

/// Match types of a filter component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// A quota filter. For each entity type, `None` means unspecified and `Some(None)` matches any name.
#[derive(Default)]
struct QuotaFilter {
    user: Option<Option<QuotaSubject>>,
    client: Option<Option<QuotaSubject>>,
    ip: Option<Option<QuotaSubject>>,
}

/// Handles DescribeClientQuotas.
pub(crate) async fn handle(
    call: &Call,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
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
    let found = all.into_iter().filter(|(entity, _)| wanted.fits(entity, None, request.strict));
    let entries = found.map(|(entity, quotas)| {
        let values = Quota::ALL.into_iter().filter_map(|quota| {
            let key = StrBytes::from_static_str(quota.name());
            Some(ValueData::default().with_key(key).with_value(quota.of(&quotas)?))
        });
        EntryData::default().with_entity(described(entity)).with_values(values.collect())
    });
    let config = call.node.config();
    let rates = connection_rates::parse(&config.connection_rates_per_ip);
    let ip_entries = rates.filter_map(|(address, rate)| {
        let name = (address != DEFAULT_ADDRESS).then(|| address.to_owned());
        let subject = name.clone().map_or(QuotaSubject::Others, QuotaSubject::Named);
        wanted.fits(&QuotaEntity::default(), Some(subject), request.strict).then(|| {
            let entity = EntityData::default().with_entity_type(text(IP)).with_entity_name(name.map(text));
            let value = ValueData::default().with_key(text(CONNECTION_RATE)).with_value(f64::from(rate));
            EntryData::default().with_entity(vec![entity]).with_values(vec![value])
        })
    });
    let entries = entries.chain(ip_entries).collect();
    DescribeClientQuotasResponse::default().with_error_message(None).with_entries(Some(entries))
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
            IP => wanted.ip.replace(whose).is_some(),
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
    if wanted.ip.is_some() && components.len() > 1 {
        return invalid(format!("Entity type {IP} cannot be combined with {USER} or {CLIENT_ID}."));
    }
    Ok(wanted)
}

impl QuotaFilter {
    /// Returns whether the filter matches `entity`. If `strict`, the entity must not have types that the
    /// filter omits.
    fn fits(&self, entity: &QuotaEntity, ip: Option<QuotaSubject>, strict: bool) -> bool {
        let one = |wanted: &Option<Option<QuotaSubject>>, is: &Option<QuotaSubject>| match (wanted, is) {
            (None, is) => !strict || is.is_none(),
            (Some(None), is) => is.is_some(),
            (Some(wanted), is) => wanted == is,
        };
        one(&self.ip, &ip) && one(&self.user, &entity.user) && one(&self.client, &entity.client)
    }
}
