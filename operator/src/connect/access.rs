//! Chooses how workers connect to their KafkaCluster: listener, user and ACLs. Does no I/O.

use kube::ResourceExt as _;
use milena_crds::listeners::{AuthenticationType, Listener, ListenerType};
use milena_crds::user::UserAuthenticationType;
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaConnect, KafkaUser};
use milena_reasons::Reason;
use serde_json::{Value, json};

use super::NotReady;
use super::objects::{account_name, base_name};
use super::properties::{CONFIG_FOLDER, Storage};
use super::references::Settings;
use crate::watch::ObjectName;

/// Name of the file with the CA certificates for verifying brokers.
pub(crate) const AUTHORITIES_FILE: &str = "ca.crt";
/// Directory and URL of the workers' ServiceAccount token.
pub(crate) const TOKEN_FOLDER: &str = "/mnt/milena/token";
pub(crate) const TOKEN_URL: &str = "file:///mnt/milena/token/token";

/// What workers need to connect to brokers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    /// Kafka client config, including `bootstrap.servers`.
    pub settings: Settings,
    /// The content of [`AUTHORITIES_FILE`].
    pub authorities: Option<String>,
    /// Audience of the token that workers authenticate with.
    pub audience: Option<String>,
    /// Spec of the KafkaUser that the operator creates for the workers.
    pub own_user: Option<Value>,
}

/// Returns the namespace and name of the KafkaCluster, if the spec refers to one.
pub(crate) fn cluster_name(connect: &KafkaConnect) -> Option<ObjectName> {
    let name = connect.spec.cluster.as_deref()?;
    Some(match name.split_once('/') {
        Some((namespace, name)) => (namespace.to_owned(), name.to_owned()),
        None => (connect.namespace().unwrap_or_default(), name.to_owned()),
    })
}

/// Chooses how to connect to a cluster. `user` is the KafkaUser in `spec.user`.
///
/// # Errors
/// Fails if no listener is suitable, or if it has no address yet.
pub(crate) fn choose(
    connect: &KafkaConnect,
    cluster: &KafkaCluster,
    user: Option<&KafkaUser>,
) -> Result<Access, NotReady> {
    let listener = choose_listener(connect, cluster, user)?;
    let mut reported = cluster.status.iter().flat_map(|status| &status.listeners);
    let Some(reported) =
        reported.find(|reported| listener.is_none_or(|listener| listener.name == reported.name))
    else {
        let message = "the KafkaCluster has no bootstrap address yet: see its conditions";
        return Err(NotReady::new(Reason::AddressUnknown, message));
    };
    let authentication = listener.and_then(|listener| listener.authentication.as_ref());
    let way = authentication.map(|authentication| authentication.kind);
    let mut settings = auth_config(way, &connect.spec.user.clone().unwrap_or_else(|| base_name(connect)));
    let sasl = if settings.iter().any(|(name, _)| *name == "sasl.mechanism") { "SASL_" } else { "" };
    let transport = if listener.is_some_and(|listener| listener.tls) { "SSL" } else { "PLAINTEXT" };
    settings.push(("security.protocol", format!("{sasl}{transport}")));
    settings.push(("bootstrap.servers", reported.bootstrap_servers.clone()));
    let authorities = (!reported.certificates.is_empty()).then(|| reported.certificates.concat());
    if authorities.is_some() {
        settings.push(("ssl.truststore.type", "PEM".to_owned()));
        settings.push(("ssl.truststore.location", format!("{CONFIG_FOLDER}/{AUTHORITIES_FILE}")));
    }
    let by_account =
        authentication.filter(|authentication| authentication.kind == AuthenticationType::ServiceAccount);
    Ok(Access {
        settings: settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        authorities,
        audience: by_account
            .map(|authentication| authentication.audience.clone().unwrap_or_else(|| "milena".to_owned())),
        own_user: way.filter(|_| user.is_none()).and_then(|way| own_user(connect, way)),
    })
}

/// Chooses the listener that the Connect workers use: the one in `spec.listener`, or else the most suitable
/// one. Returns None if the KafkaCluster defines no listeners and so has only the default plaintext port.
fn choose_listener<'a>(
    connect: &KafkaConnect,
    cluster: &'a KafkaCluster,
    user: Option<&KafkaUser>,
) -> Result<Option<&'a Listener>, NotReady> {
    use AuthenticationType::{Plain, ScramSha256, ScramSha512, ServiceAccount, Tls};
    let Some(listeners) = &cluster.spec.listeners else { return Ok(None) };
    let ways: &[AuthenticationType] =
        match user.map(|user| user.spec.authentication.as_ref().map(|how| how.kind)) {
            None => &[ScramSha512, ScramSha256, Tls, ServiceAccount, Plain],
            Some(Some(UserAuthenticationType::ScramSha512 | UserAuthenticationType::ScramSha256)) => {
                &[ScramSha512, ScramSha256, Plain]
            }
            Some(Some(UserAuthenticationType::Tls)) => &[Tls],
            Some(Some(UserAuthenticationType::TlsExternal)) => &[],
            Some(None) => &[ServiceAccount],
        };
    let names = || listeners.iter().map(|one| one.name.as_str()).collect::<Vec<_>>().join(", ");
    if let Some(name) = &connect.spec.listener {
        let missing = || {
            let message = format!(
                "spec.listener is {name}, but the KafkaCluster only has these listeners: {}",
                names()
            );
            NotReady::new(Reason::ListenerNotFound, message)
        };
        return listeners.iter().find(|listener| listener.name == *name).map(Some).ok_or_else(missing);
    }
    let ranked = listeners.iter().filter_map(|listener| {
        let way = match &listener.authentication {
            Some(authentication) => Some(ways.iter().position(|way| *way == authentication.kind)?),
            None => None,
        };
        // If the cluster has authorization enabled, rank listeners without authentication last, because the
        // workers would be anonymous on them.
        let is_nobody = way.is_none() && cluster.spec.authorization.is_some();
        let is_outside = listener.kind != ListenerType::Internal;
        Some(((is_nobody, is_outside, way.is_none(), !listener.tls, way), listener))
    });
    let none_fits = || {
        let message = format!(
            "no listener has an authentication type that the operator can configure: set spec.listener to \
             one of {}, and configure authentication in spec.config",
            names()
        );
        NotReady::new(Reason::ListenerNotFound, message)
    };
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, listener)| Some(listener)).ok_or_else(none_fits)
}

/// Returns the client config for an authentication type. `secret` is the name of the KafkaUser's Secret.
fn auth_config(way: Option<AuthenticationType>, secret: &str) -> Vec<(&'static str, String)> {
    const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer";
    let key = |key: &str| format!("${{secrets:{secret}:{key}}}");
    let password = |mechanism: &str| {
        vec![("sasl.mechanism", mechanism.to_owned()), ("sasl.jaas.config", key("sasl.jaas.config"))]
    };
    let token = || {
        vec![
            ("sasl.mechanism", "OAUTHBEARER".to_owned()),
            ("sasl.jaas.config", format!("{OAUTH}.OAuthBearerLoginModule required;")),
            ("sasl.login.callback.handler.class", format!("{OAUTH}.OAuthBearerLoginCallbackHandler")),
        ]
    };
    match way {
        None => Vec::new(),
        Some(AuthenticationType::ScramSha512) => password("SCRAM-SHA-512"),
        Some(AuthenticationType::ScramSha256) => password("SCRAM-SHA-256"),
        Some(AuthenticationType::Plain) => password("PLAIN"),
        Some(AuthenticationType::OAuth) => token(),
        Some(AuthenticationType::ServiceAccount) => {
            [token(), vec![("sasl.oauthbearer.token.endpoint.url", TOKEN_URL.to_owned())]].concat()
        }
        Some(AuthenticationType::Tls) => vec![
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.certificate.chain", key("user.crt")),
            ("ssl.keystore.key", key("user.key")),
        ],
    }
}

/// Returns the spec of the KafkaUser that the operator creates for the Connect workers. Returns None for
/// OAuth, because the operator does not know which principal the workers' token has.
fn own_user(connect: &KafkaConnect, way: AuthenticationType) -> Option<Value> {
    let (field, authentication) = match way {
        AuthenticationType::OAuth => return None,
        AuthenticationType::ServiceAccount => {
            let name = format!("system:serviceaccount:{}:{}", connect.namespace()?, account_name(connect));
            ("userName", json!(name))
        }
        AuthenticationType::Tls => ("authentication", json!({ "type": "tls" })),
        _ => ("authentication", json!({ "type": "scram-sha-512" })),
    };
    Some(
        json!({ "cluster": connect.spec.cluster, field: authentication, "authorization": { "acls": acls(connect) } }),
    )
}

fn acls(connect: &KafkaConnect) -> Vec<Value> {
    const USE_TOPIC: &[&str] = &["Read", "Write", "Create", "Describe", "DescribeConfigs"];
    const USE_GROUP: &[&str] = &["Read", "Describe", "Delete"];
    let rule = |kind: &str, name: &str, pattern: &str, operations: &[&str]| {
        let resource = json!({ "type": kind, "name": name, "patternType": pattern });
        json!({ "resource": resource, "operations": operations })
    };
    let Storage { group, topics } = Storage::of(connect);
    let mut all: Vec<Value> =
        topics.iter().map(|(_, topic)| rule("topic", topic, "literal", USE_TOPIC)).collect();
    all.extend([
        rule("group", &group, "literal", &["Read"]),
        // Access to the consumer groups of sink connectors. It includes deleting them, which is how Connect
        // resets a sink's offsets.
        rule("group", "connect-", "prefix", USE_GROUP),
        // Access to the transactional ids that the Connect cluster's leader and the source tasks use.
        rule("transactionalId", &format!("connect-cluster-{group}"), "literal", &["Write", "Describe"]),
        rule("transactionalId", &format!("{group}-"), "prefix", &["Write", "Describe"]),
    ]);
    match &connect.spec.acls {
        Some(given) => all.extend(given.iter().map(|rule| json!(rule))),
        None => {
            all.extend([rule("topic", "*", "literal", USE_TOPIC), rule("group", "*", "literal", USE_GROUP)])
        }
    }
    all
}
