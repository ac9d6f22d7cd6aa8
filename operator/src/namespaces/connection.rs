//! Builds the connection settings that a user's Secret has in addition to the credentials. Does no I/O.

use milena_crds::KafkaUser;
use milena_crds::listeners::{AuthenticationType, Listener, ListenerType};
use milena_crds::user::UserAuthenticationType;
use milena_crds::v1alpha1::KafkaCluster;
use milena_reasons::Reason;

use super::plan::Rejection;

/// Secret keys and their values.
pub(crate) type Settings = Vec<(&'static str, String)>;

/// Returns the connection settings for a user's Secret, based on the listener that suits the user best. If no
/// listener supports the user's authentication type, returns only the user name.
pub(crate) fn settings(cluster: &KafkaCluster, user: &KafkaUser) -> Result<Settings, Rejection> {
    let mut settings = vec![("username", user.user_name())];
    let listener = match &cluster.spec.listeners {
        None => None,
        Some(listeners) => match choose(listeners, user) {
            None => return Ok(settings),
            chosen => chosen,
        },
    };
    let mut reported = cluster.status.iter().flat_map(|status| &status.listeners);
    let Some(reported) =
        reported.find(|reported| listener.is_none_or(|listener| listener.name == reported.name))
    else {
        let message = "the KafkaCluster has no bootstrap address yet: see its conditions";
        return Err(Rejection::new(Reason::AddressUnknown, message.to_owned()));
    };
    let mechanism = match listener.and_then(authentication) {
        Some(AuthenticationType::ScramSha512) => Some("SCRAM-SHA-512"),
        Some(AuthenticationType::ScramSha256) => Some("SCRAM-SHA-256"),
        Some(AuthenticationType::Plain) => Some("PLAIN"),
        Some(AuthenticationType::ServiceAccount | AuthenticationType::OAuth) => Some("OAUTHBEARER"),
        Some(AuthenticationType::Tls) | None => None,
    };
    let transport = if listener.is_some_and(|listener| listener.tls) { "SSL" } else { "PLAINTEXT" };
    let sasl = if mechanism.is_some() { "SASL_" } else { "" };
    settings.push(("bootstrap.servers", reported.bootstrap_servers.clone()));
    settings.push(("security.protocol", format!("{sasl}{transport}")));
    settings.extend(mechanism.map(|mechanism| ("sasl.mechanism", mechanism.to_owned())));
    settings.extend(reported.token_endpoint.clone().map(|url| ("sasl.oauthbearer.token.endpoint.url", url)));
    settings.extend((!reported.certificates.is_empty()).then(|| ("ca.crt", reported.certificates.concat())));
    let registry = cluster.status.as_ref().and_then(|status| status.schema_registry_url.clone());
    settings.extend(registry.map(|url| ("schema.registry.url", url)));
    Ok(settings)
}

fn authentication(listener: &Listener) -> Option<AuthenticationType> {
    listener.authentication.as_ref().map(|how| how.kind)
}

/// Chooses a listener that supports the user's authentication type, preferably an internal one. Falls back to
/// a listener without authentication.
fn choose<'a>(listeners: &'a [Listener], user: &KafkaUser) -> Option<&'a Listener> {
    use AuthenticationType::{OAuth, Plain, ScramSha256, ScramSha512, ServiceAccount, Tls};
    let ways: &[AuthenticationType] = match user.spec.authentication.as_ref().map(|how| how.kind) {
        Some(UserAuthenticationType::ScramSha512) => &[ScramSha512, ScramSha256, Plain],
        Some(UserAuthenticationType::ScramSha256) => &[ScramSha256, ScramSha512, Plain],
        Some(UserAuthenticationType::Tls | UserAuthenticationType::TlsExternal) => &[Tls],
        None if user.user_name().starts_with("system:serviceaccount:") => &[ServiceAccount],
        None => &[OAuth],
    };
    let ranked = listeners.iter().filter_map(|listener| {
        let way = match authentication(listener) {
            Some(kind) => Some(ways.iter().position(|way| *way == kind)?),
            None => None,
        };
        Some(((way.is_none(), listener.kind != ListenerType::Internal, way, !listener.tls), listener))
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, listener)| listener)
}
