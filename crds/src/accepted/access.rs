//! Compares the access that two specs of a KafkaCluster allow. A mix of both could lock out the old and the new
//! clients, so a spec that is not accepted changes either all access or none.

use kube::core::{Expression, Selector};

use super::is_subset;
use crate::KafkaClusterSpec;
use crate::listeners::{AuthenticationType, Listener, ListenerAuthentication};
use crate::namespaces::{NamespaceRights, Namespaces};
use crate::zones::AddressRange;

/// The broker config that decides access to resources without ACLs.
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

impl KafkaClusterSpec {
    /// Returns whether `other` allows all access that this spec allows. Returns false if that is unclear.
    #[must_use]
    pub fn allows_no_more_than(&self, other: &Self) -> bool {
        let listeners = match (&self.listeners, &other.listeners) {
            (Some(new), Some(old)) => new.iter().all(|new| old.iter().any(|old| listener_within(new, old))),
            (new, old) => new == old,
        };
        listeners
            && implies(&other.authorization, &self.authorization, |old, new| {
                is_subset(&new.super_users, &old.super_users)
                    && (other.allows_everyone() || !self.allows_everyone())
            })
            && implies(&self.namespaces, &other.namespaces, namespaces_within)
            && implies(&self.zookeeper, &other.zookeeper, |new, old| {
                new.port == old.port && (old.allow_anonymous || !new.allow_anonymous)
            })
            && implies(&self.rest_api, &other.rest_api, |new, old| {
                new.port == old.port && implies(&old.listener, &new.listener, String::eq)
            })
            && implies(&self.schema_registry, &other.schema_registry, |new, old| {
                new.port == old.port && implies(&old.listener, &new.listener, String::eq)
            })
    }

    /// Returns this spec with all the access of `requested`, or `None` if `requested` grants any.
    #[must_use]
    pub fn with_revocations(&self, requested: &Self) -> Option<Self> {
        // ZooKeeper clients would bypass authorization.
        let is_invalid = requested.zookeeper.is_some() && requested.authorization.is_some();
        if is_invalid || !requested.allows_no_more_than(self) {
            return None;
        }
        let restrict = |old: &Listener| {
            let new = requested.listeners.iter().flatten().find(|new| new.name == old.name)?;
            let mut listener = Listener { configuration: old.configuration.clone(), ..new.clone() };
            if source_ranges(new) != source_ranges(old) {
                listener.configuration.get_or_insert_default().load_balancer_source_ranges =
                    source_ranges(new).to_vec();
            }
            Some(listener)
        };
        let listeners = self.listeners.as_ref().map(|all| all.iter().filter_map(restrict).collect());
        let Self { authorization, namespaces, zookeeper, rest_api, schema_registry, .. } = requested.clone();
        let mut config = self.config.clone();
        if authorization.is_some() && requested.allows_everyone() != self.allows_everyone() {
            config.insert(ALLOW_EVERYONE.to_owned(), requested.allows_everyone().to_string().as_str().into());
        }
        Some(Self {
            config,
            listeners,
            authorization,
            namespaces,
            zookeeper,
            rest_api,
            schema_registry,
            ..self.clone()
        })
    }

    /// Returns [`Self::with_revocations`] if no Kubernetes object has to change for it. Such revocations also
    /// work during a pause, and without the operator.
    pub(super) fn with_immediate_revocations(&self, requested: &Self) -> Option<Self> {
        let revoked = self.with_revocations(requested)?;
        let Self { authorization, namespaces, config, .. } = revoked.clone();
        // The Role of an open cluster does not let brokers read ACLs.
        let needs_role = self.listeners.is_none() && self.authorization.is_none() && authorization.is_some();
        (!needs_role && revoked == Self { authorization, namespaces, config, ..self.clone() })
            .then_some(revoked)
    }

    fn allows_everyone(&self) -> bool {
        self.config
            .get(ALLOW_EVERYONE)
            .is_some_and(|value| value.as_str().trim().eq_ignore_ascii_case("true"))
    }
}

/// Returns whether `first` is unset, or both are set and pass `check`.
fn implies<T>(first: &Option<T>, second: &Option<T>, check: impl FnOnce(&T, &T) -> bool) -> bool {
    first.as_ref().is_none_or(|first| second.as_ref().is_some_and(|second| check(first, second)))
}

fn listener_within(new: &Listener, old: &Listener) -> bool {
    let certificate = |it: &Listener| it.configuration.clone().and_then(|it| it.broker_cert_chain_and_key);
    let is_secured = new.tls
        && old.authentication.is_none()
        && new.authentication.is_some()
        && certificate(new) == certificate(old);
    (&new.name, new.port, new.kind) == (&old.name, old.port, old.kind)
        && (new.tls == old.tls || is_secured)
        && implies(&old.authentication, &new.authentication, |old, new| authentication_within(new, old))
        && ranges_within(source_ranges(new), source_ranges(old))
}

fn authentication_within(new: &ListenerAuthentication, old: &ListenerAuthentication) -> bool {
    let (trusted, before) = (&new.tls_trusted_certificates, &old.tls_trusted_certificates);
    // For OAuth, an empty list selects the standard root CAs.
    (new.kind == AuthenticationType::Tls || trusted.is_empty() == before.is_empty())
        && is_subset(trusted, before)
        && *old == ListenerAuthentication { tls_trusted_certificates: before.clone(), ..new.clone() }
}

fn source_ranges(listener: &Listener) -> &[String] {
    listener.configuration.as_ref().map(|it| it.load_balancer_source_ranges.as_slice()).unwrap_or_default()
}

/// An empty list allows every address.
fn ranges_within(new: &[String], old: &[String]) -> bool {
    let parse = |text: &String| text.parse::<AddressRange>().ok();
    let was_allowed =
        |new: AddressRange| old.is_empty() || old.iter().filter_map(parse).any(|old| old.covers(new));
    new == old || !new.is_empty() && new.iter().all(|range| parse(range).is_some_and(was_allowed))
}

fn namespaces_within(new: &Namespaces, old: &Namespaces) -> bool {
    let parse = |it: &Namespaces| Selector::try_from(it.selector.clone()).ok().map(Vec::from_iter);
    let Some((required, before)) = parse(new).zip(parse(old)) else { return new == old };
    (new.rights == NamespaceRights::Own || new.rights == old.rights)
        && before.iter().all(|old| required.iter().any(|new| requirement_within(new, old)))
}

fn requirement_within(new: &Expression, old: &Expression) -> bool {
    use Expression::{Equal, Exists, In, NotIn};
    match (new, old) {
        (In(key, new), In(same, old)) => key == same && new.is_subset(old),
        (Equal(key, new), In(same, old)) => key == same && old.contains(new),
        (NotIn(key, new), NotIn(same, old)) => key == same && new.is_superset(old),
        (Equal(key, _) | In(key, _), Exists(same)) => key == same,
        _ => new == old,
    }
}
