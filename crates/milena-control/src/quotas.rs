//! Maps Kafka's quota entities to storage: a user's own quotas are in its KafkaUser, and all others in the
//! KafkaCluster.

use std::collections::BTreeMap;

use milena_crds::{
    KafkaUserSpec,
    user::{Quotas, SharedQuotas},
};

use crate::cluster::Users;

/// In a map of quotas by client id, the key of the default quotas for all other client ids.
const OTHERS: &str = "<default>";

/// The user and client id that a quota applies to.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity {
    /// The user, or `None` if the quota does not depend on it.
    pub user: Option<QuotaSubject>,
    /// The client id, or `None` if the quota does not depend on it.
    pub client: Option<QuotaSubject>,
}

/// A specific user or client id, or the default entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaSubject {
    /// The default for all users or client ids that have no quota of their own.
    Others,
    /// A specific name.
    Named(String),
}

/// A quota type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Quota {
    /// Produced bytes per second.
    ProducerByteRate,
    /// Fetched bytes per second.
    ConsumerByteRate,
    /// Percent of a thread's time.
    RequestPercentage,
    /// Partitions created or deleted per second.
    ControllerMutationRate,
}

/// Quotas to set or, if the value is `None`, to remove.
pub type QuotaChanges = BTreeMap<Quota, Option<f64>>;

impl Quota {
    /// All quota types.
    pub const ALL: [Quota; 4] = [
        Quota::ProducerByteRate,
        Quota::ConsumerByteRate,
        Quota::RequestPercentage,
        Quota::ControllerMutationRate,
    ];

    /// Returns Kafka's config key.
    pub fn name(self) -> &'static str {
        match self {
            Quota::ProducerByteRate => "producer_byte_rate",
            Quota::ConsumerByteRate => "consumer_byte_rate",
            Quota::RequestPercentage => "request_percentage",
            Quota::ControllerMutationRate => "controller_mutation_rate",
        }
    }

    /// Returns whether the value must be an integer.
    pub fn is_whole(self) -> bool {
        matches!(self, Quota::ProducerByteRate | Quota::ConsumerByteRate)
    }

    /// Returns this quota's value in `quotas`.
    pub fn of(self, quotas: &Quotas) -> Option<f64> {
        // Byte rates are stored as integers, but Kafka's protocol carries them as floats. Very large values
        // lose precision in this conversion.
        let whole = |value: Option<i64>| value.and_then(|value| value.to_string().parse().ok());
        match self {
            Quota::ProducerByteRate => whole(quotas.producer_byte_rate),
            Quota::ConsumerByteRate => whole(quotas.consumer_byte_rate),
            Quota::RequestPercentage => quotas.request_percentage,
            Quota::ControllerMutationRate => quotas.controller_mutation_rate,
        }
    }

    fn set(self, quotas: &mut Quotas, value: Option<f64>) {
        // `i64::MAX`, which tools use for "unlimited", is rounded up when it is sent as a float.
        let whole = || value.map(|value| format!("{value:.0}").parse().unwrap_or(i64::MAX));
        match self {
            Quota::ProducerByteRate => quotas.producer_byte_rate = whole(),
            Quota::ConsumerByteRate => quotas.consumer_byte_rate = whole(),
            Quota::RequestPercentage => quotas.request_percentage = value,
            Quota::ControllerMutationRate => quotas.controller_mutation_rate = value,
        }
    }
}

fn change(quotas: &mut Quotas, changes: &QuotaChanges) {
    changes.iter().for_each(|(quota, value)| quota.set(quotas, *value));
}

fn key(client: &QuotaSubject) -> &str {
    match client {
        QuotaSubject::Others => OTHERS,
        QuotaSubject::Named(id) => id,
    }
}

fn parse_subject(key: &str) -> QuotaSubject {
    if key == OTHERS { QuotaSubject::Others } else { QuotaSubject::Named(key.to_owned()) }
}

/// Changes a client id's quotas, removing the entry if it becomes empty.
fn change_clients(clients: &mut BTreeMap<String, Quotas>, client: &QuotaSubject, changes: &QuotaChanges) {
    change(clients.entry(key(client).to_owned()).or_default(), changes);
    clients.retain(|_, quotas| *quotas != Quotas::default());
}

/// Changes the quotas in a KafkaUser's spec: those for `client` if it is given, or else those for the user as
/// a whole.
pub(crate) fn change_own(spec: &mut KafkaUserSpec, client: Option<&QuotaSubject>, changes: &QuotaChanges) {
    match client {
        Some(client) => change_clients(&mut spec.quotas_by_client, client, changes),
        None => {
            change(spec.quotas.get_or_insert_default(), changes);
            spec.quotas = spec.quotas.take().filter(|quotas| *quotas != Quotas::default());
        }
    }
}

/// Changes quotas that belong to no named user. If `of_users` is true, these are the default user's quotas,
/// which apply to each user separately. Otherwise they are the quotas of a client id, regardless of the user.
pub fn change_shared(
    shared: &mut SharedQuotas,
    of_users: bool,
    client: Option<&QuotaSubject>,
    changes: &QuotaChanges,
) {
    match (of_users, client) {
        (true, Some(client)) => change_clients(&mut shared.clients_of_users, client, changes),
        (false, Some(client)) => change_clients(&mut shared.clients, client, changes),
        (_, None) => {
            change(shared.users.get_or_insert_default(), changes);
            shared.users = shared.users.take().filter(|quotas| *quotas != Quotas::default());
        }
    }
}

/// Returns all quotas by entity.
pub fn all(users: &Users) -> BTreeMap<QuotaEntity, Quotas> {
    let mut all = BTreeMap::new();
    let mut add = |user: Option<QuotaSubject>, client: Option<&String>, quotas: &Quotas| {
        let client = client.map(|client| parse_subject(client));
        if *quotas != Quotas::default() {
            all.insert(QuotaEntity { user, client }, quotas.clone());
        }
    };
    let shared = &users.quotas;
    shared.users.iter().for_each(|quotas| add(Some(QuotaSubject::Others), None, quotas));
    shared.clients.iter().for_each(|(client, quotas)| add(None, Some(client), quotas));
    for (client, quotas) in &shared.clients_of_users {
        add(Some(QuotaSubject::Others), Some(client), quotas);
    }
    for user in users.objects.values() {
        let named = || Some(QuotaSubject::Named(user.name.to_string()));
        user.spec.quotas.iter().for_each(|quotas| add(named(), None, quotas));
        user.spec.quotas_by_client.iter().for_each(|(client, quotas)| add(named(), Some(client), quotas));
    }
    all
}

/// The quota that applies to a client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limit {
    /// The quota's value.
    pub value: f64,
    /// Whether the quota applies to each user separately, instead of being shared among users.
    pub by_user: bool,
    /// Whether the quota applies to each client id separately, instead of being shared among client ids.
    pub by_client: bool,
}

/// Returns the quota for a user and client id, following Kafka's order of precedence.
pub fn limit(users: &Users, user: &str, client: &str, quota: Quota) -> Option<Limit> {
    let shared = &users.quotas;
    let own = |find: fn(&KafkaUserSpec, &str) -> Option<Quotas>, client: &str| {
        users.of_user(user).find_map(|(_, user)| quota.of(&find(&user.spec, client)?))
    };
    let of_client = |spec: &KafkaUserSpec, client: &str| spec.quotas_by_client.get(client).cloned();
    let named = |clients: &BTreeMap<String, Quotas>, client| quota.of(clients.get(client)?);
    let limit = |by_user, by_client| move |value| Limit { value, by_user, by_client };
    let of_users = &shared.clients_of_users;
    None.or_else(|| own(of_client, client).map(limit(true, true)))
        .or_else(|| own(of_client, OTHERS).map(limit(true, true)))
        .or_else(|| own(|spec, _| spec.quotas.clone(), client).map(limit(true, false)))
        .or_else(|| named(of_users, client).map(limit(true, true)))
        .or_else(|| named(of_users, OTHERS).map(limit(true, true)))
        .or_else(|| quota.of(shared.users.as_ref()?).map(limit(true, false)))
        .or_else(|| named(&shared.clients, client).map(limit(false, true)))
        .or_else(|| named(&shared.clients, OTHERS).map(limit(false, true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_are_kept_where_they_belong() {
        let set = |value| QuotaChanges::from([(Quota::ProducerByteRate, value)]);
        let named = QuotaSubject::Named("app".to_owned());
        let mut spec = KafkaUserSpec {
            cluster: "demo".to_owned(),
            user_name: None,
            authentication: None,
            authorization: None,
            quotas: None,
            quotas_by_client: BTreeMap::new(),
        };
        change_own(&mut spec, None, &set(Some(1024.0)));
        change_own(&mut spec, Some(&named), &set(Some(5e12)));
        assert_eq!(spec.quotas.as_ref().unwrap().producer_byte_rate, Some(1024));
        assert_eq!(spec.quotas_by_client["app"].producer_byte_rate, Some(5_000_000_000_000));
        change_own(&mut spec, None, &set(None));
        change_own(&mut spec, Some(&named), &set(None));
        assert_eq!((spec.quotas, spec.quotas_by_client.len()), (None, 0));

        let mut shared = SharedQuotas::default();
        change_shared(&mut shared, true, None, &set(Some(1.0)));
        change_shared(&mut shared, true, Some(&QuotaSubject::Others), &set(Some(2.0)));
        change_shared(&mut shared, false, Some(&named), &set(Some(3.0)));
        let users = Users { quotas: std::sync::Arc::new(shared), ..Users::default() };
        let found: Vec<_> = all(&users)
            .into_iter()
            .map(|(entity, quotas)| (entity.user, entity.client, Quota::ProducerByteRate.of(&quotas)))
            .collect();
        let expected = [
            (None, Some(named), Some(3.0)),
            (Some(QuotaSubject::Others), None, Some(1.0)),
            (Some(QuotaSubject::Others), Some(QuotaSubject::Others), Some(2.0)),
        ];
        assert_eq!(found, expected);
    }

    /// Kafka's precedence: the named user, then the default user, then client ids.
    #[test]
    fn most_specific_quota_applies() {
        let bytes = |rate| Quotas { producer_byte_rate: Some(rate), ..Quotas::default() };
        let clients = |first, rest| {
            BTreeMap::from([("app".to_owned(), bytes(first)), (OTHERS.to_owned(), bytes(rest))])
        };
        let mut users = Users::default();
        let found = |users: &Users, user, client| {
            let limit = limit(users, user, client, Quota::ProducerByteRate)?;
            Some((limit.value, limit.by_user, limit.by_client))
        };
        assert_eq!(found(&users, "alice", "app"), None);
        let mut shared = SharedQuotas { clients: clients(8, 9), ..SharedQuotas::default() };
        users.set_shared(None, &shared);
        assert_eq!(found(&users, "alice", "app"), Some((8.0, false, true)));
        assert_eq!(found(&users, "alice", "other"), Some((9.0, false, true)));
        shared.users = Some(bytes(7));
        users.set_shared(None, &shared);
        assert_eq!(found(&users, "alice", "app"), Some((7.0, true, false)));
        shared.clients_of_users = clients(5, 6);
        users.set_shared(None, &shared);
        assert_eq!(found(&users, "alice", "app"), Some((5.0, true, true)));
        let mut alice = milena_crds::KafkaUser::new(
            "alice",
            KafkaUserSpec {
                cluster: "demo".to_owned(),
                user_name: None,
                authentication: None,
                authorization: None,
                quotas: Some(bytes(3)),
                quotas_by_client: BTreeMap::new(),
            },
        );
        users.apply(&alice);
        assert_eq!(found(&users, "alice", "app"), Some((3.0, true, false)));
        assert_eq!(found(&users, "bob", "other"), Some((6.0, true, true)));
        alice.spec.quotas_by_client = clients(1, 2);
        users.apply(&alice);
        assert_eq!(found(&users, "alice", "app"), Some((1.0, true, true)));
        assert_eq!(found(&users, "alice", "other"), Some((2.0, true, true)));
        assert_eq!(limit(&users, "alice", "app", Quota::RequestPercentage), None);
        users.set_shared(None, &SharedQuotas::default());
        assert!(users.has_quotas());
        users.remove("alice");
        assert!(!users.has_quotas());
    }
}
