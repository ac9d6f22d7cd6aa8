//! What brokers are to serve: pure, but for random numbers where a certificate is made.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use milena_certificates::{Authority, judge, judge_authorities};
use milena_crds::cluster::ListenerStatus;
use milena_crds::listeners::{
    AuthenticationType, CertificateAndKeySecret, CertificateSecret, HostPort, Listener,
    ListenerAuthentication, ListenerType, ServedListener, ServedListeners, ServerCertificate,
};
use milena_crds::names;

use super::addresses::{Found, Outside};
use crate::cluster::validate::Resolved;
use crate::secrets::text;

/// Brokers that a certificate names one by one; of more it names the whole namespace, for clients take no endless certificate.
const NAMED: usize = 200;
/// So long before the end of a certificate that it does not renew itself the operator says that somebody has to.
const WARNING: i64 = 10 * 24 * 3600;

/// What is known when listeners are planned.
pub struct Material<'a> {
    /// The cluster's authority.
    pub authority: Option<&'a Authority>,
    /// Why there is none that can be used.
    pub broken: Option<&'a str>,
    /// The Secrets that listeners name; none: there is no such Secret.
    pub secrets: &'a BTreeMap<String, Option<Secret>>,
    /// What brokers serve now.
    pub before: Option<&'a ServedListeners>,
    /// Addresses for clients from outside, by listener.
    pub outside: &'a BTreeMap<String, Outside>,
    /// Seconds since 1970.
    pub now: i64,
}

/// What brokers are to serve.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The document for brokers.
    pub served: ServedListeners,
    /// What clients are told in the status.
    pub statuses: Vec<ListenerStatus>,
    /// What is not as the KafkaCluster asks.
    pub troubles: Vec<Trouble>,
    /// When a certificate is to be looked at again, in seconds since 1970.
    pub renewal: i64,
}

/// Something that is not as the KafkaCluster asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// The reason, as a condition names it.
    pub reason: &'static str,
    /// What is wrong, and what to do.
    pub message: String,
    /// Whether a listener is not served at all.
    pub is_unserved: bool,
}

/// A certificate with what is known of it.
struct Shown {
    certificate: String,
    key: String,
    /// What clients trust it by, where that is known.
    authorities: Option<String>,
}

/// Names of the Secrets that a listener takes certificates from.
pub fn secrets_of(listener: &Listener) -> Vec<&str> {
    let own = own_secret(listener).map(|own| own.secret_name.as_str());
    let trusted = listener.authentication.iter().flat_map(|how| &how.tls_trusted_certificates);
    own.into_iter().chain(trusted.map(|one| one.secret_name.as_str())).collect()
}

fn own_secret(listener: &Listener) -> Option<&CertificateAndKeySecret> {
    listener.configuration.as_ref()?.broker_cert_chain_and_key.as_ref()
}

/// Plans every listener; one that is in trouble keeps what it has of what cannot be had anew.
pub fn plan(cluster: &Resolved, material: &Material<'_>) -> Plan {
    let mut plan = Plan { renewal: i64::MAX, ..Plan::default() };
    if let Some(message) = cluster.without_zookeeper.clone() {
        plan.troubles.push(Trouble { reason: "ZooKeeperNotServed", message, is_unserved: false });
    }
    let listeners = cluster.spec.listeners.as_deref().unwrap_or_default();
    let is_signed_here = |one: &&Listener| one.tls && own_secret(one).is_none();
    let signed_here =
        listeners.iter().any(|one| is_signed_here(&one)).then(|| signed_here(cluster, material, &mut plan));
    for listener in listeners {
        let before = material.before.into_iter().flat_map(|before| &before.listeners);
        let before = before.into_iter().find(|one| one.name == listener.name);
        let Some(authentication) = authentication(listener, before, &mut plan) else { continue };
        let tls = if listener.tls {
            let shown = match own_secret(listener) {
                Some(own) => from_secret(own, material, &mut plan),
                None => signed_here.as_ref().map_or_else(
                    || Err(String::new()),
                    |shown| shown.as_ref().map(Shown::again).map_err(String::clone),
                ),
            };
            let tls = tls(listener, shown, before, material, &mut plan);
            if tls.is_none() {
                continue;
            }
            tls
        } else {
            None
        };
        let addresses = addresses(cluster, listener, material, &mut plan);
        let is_oauth = authentication.as_ref().is_some_and(|how| how.kind == AuthenticationType::OAuth);
        let issuer_authorities = if is_oauth {
            trusted(listener, material, &mut plan)
                .unwrap_or_else(|()| before.and_then(|before| before.issuer_authorities.clone()))
        } else {
            None
        };
        plan.statuses.extend(status(
            cluster,
            listener,
            &addresses,
            material,
            tls.as_ref().map(|(_, trust)| trust),
        ));
        plan.served.listeners.push(ServedListener {
            name: listener.name.clone(),
            port: listener.port,
            tls: tls.map(|(tls, _)| tls),
            authentication,
            issuer_authorities,
            addresses,
        });
    }
    plan
}

/// How clients log in: as the listener says, or as it was before where nobody could. None where there was no login before: a
/// listener that is to have one is never without.
fn authentication(
    listener: &Listener,
    before: Option<&ServedListener>,
    plan: &mut Plan,
) -> Option<Option<ListenerAuthentication>> {
    let Some(way) = &listener.authentication else { return Some(None) };
    let Err(error) = milena_auth::listener::check(way, listener.tls) else { return Some(Some(way.clone())) };
    let kept = before.and_then(|before| before.authentication.clone());
    let message = format!("listener {}: {error}", listener.name);
    plan.troubles.push(Trouble { reason: "AuthenticationRefused", message, is_unserved: kept.is_none() });
    kept.map(Some)
}

impl Shown {
    fn again(&self) -> Self {
        Self {
            certificate: self.certificate.clone(),
            key: self.key.clone(),
            authorities: self.authorities.clone(),
        }
    }
}

/// The certificate that the cluster's authority signs, one for all brokers and listeners: the one that is in use as long as it is
/// good and has all names.
fn signed_here(cluster: &Resolved, material: &Material<'_>, plan: &mut Plan) -> Result<Shown, String> {
    let broken = || material.broken.unwrap_or("the cluster has no authority").to_owned();
    let authority = material.authority.ok_or_else(broken)?;
    let names = host_names(cluster, material);
    let authorities = Some(authority.certificates().to_owned());
    let in_use =
        material.before.into_iter().flat_map(|before| &before.listeners).filter_map(|one| one.tls.as_ref());
    for tls in in_use {
        let Ok(given) = judge(&tls.certificate, &tls.key, material.now) else { continue };
        let has_names = names.iter().all(|name| given.names.contains(name));
        let renewal = given.validity.renewal();
        if authority.has_signed(&given) && has_names && renewal > material.now {
            plan.renewal = plan.renewal.min(renewal);
            return Ok(Shown { certificate: tls.certificate.clone(), key: tls.key.clone(), authorities });
        }
    }
    let names: Vec<String> = names.into_iter().collect();
    let made = authority.sign_server(&names, material.now).map_err(|error| error.to_string())?;
    plan.renewal = plan.renewal.min(made.validity.renewal());
    Ok(Shown { certificate: made.certificate, key: made.key, authorities })
}

/// Every name by which clients may come.
fn host_names(cluster: &Resolved, material: &Material<'_>) -> BTreeSet<String> {
    let (name, namespace) = (&cluster.name, &cluster.namespace);
    let bootstrap = names::bootstrap_service(name);
    let headless = names::headless_service(name);
    let mut all = BTreeSet::from([
        // By kubectl port-forward.
        "localhost".to_owned(),
        bootstrap.clone(),
        format!("{bootstrap}.{namespace}"),
        format!("{bootstrap}.{namespace}.svc"),
        format!("{bootstrap}.{namespace}.svc.cluster.local"),
        format!("*.{headless}.{namespace}.svc"),
        format!("*.{headless}.{namespace}.svc.cluster.local"),
    ]);
    if cluster.pools.pods.len() > NAMED {
        all.insert(format!("*.{namespace}.svc"));
    } else {
        all.extend(cluster.brokers().map(|broker| names::broker_host(name, namespace, broker)));
    }
    for listener in cluster.spec.listeners.iter().flatten().filter(|one| one.tls && own_secret(one).is_none())
    {
        let options = listener.configuration.clone().unwrap_or_default();
        all.extend(options.bootstrap.unwrap_or_default().alternative_names);
        all.extend(options.brokers.into_iter().filter_map(|broker| broker.advertised_host));
        let outside = material.outside.get(&listener.name).into_iter();
        let found = outside.flat_map(|outside| outside.bootstrap.iter().chain(outside.brokers.values()));
        all.extend(found.filter_map(|found| found.host.clone()));
    }
    // As a certificate gives them back: another spelling of an IPv6 address would have one signed in every round.
    all.into_iter().map(|name| name.parse::<std::net::IpAddr>().map_or(name, |ip| ip.to_string())).collect()
}

/// The certificate that the user brings.
fn from_secret(
    own: &CertificateAndKeySecret,
    material: &Material<'_>,
    plan: &mut Plan,
) -> Result<Shown, String> {
    let name = &own.secret_name;
    let secret = material.secrets.get(name).and_then(Option::as_ref);
    let secret = secret
        .ok_or_else(|| format!("there is no Secret {name}: make it, with a certificate and its key"))?;
    let entry = |key: &str| text(secret, key).ok_or_else(|| format!("the Secret {name} has no key {key}"));
    let (certificate, key) = (entry(&own.certificate)?, entry(&own.key)?);
    let given = judge(&certificate, &key, material.now)
        .map_err(|why| format!("the certificate in the Secret {name} cannot be used: {why}"))?;
    if given.validity.end - material.now < WARNING {
        let message = format!(
            "the certificate in the Secret {name} ends on {}, and clients refuse it from then on: renew it",
            given.validity.last_day()
        );
        plan.troubles.push(Trouble { reason: "CertificateEnds", message, is_unserved: false });
    }
    Ok(Shown { certificate, key, authorities: text(secret, "ca.crt").filter(|text| !text.is_empty()) })
}

/// What a broker shows on a listener, and what clients trust it by. What cannot be used is told, and the one before stays; `None`:
/// there is none.
fn tls(
    listener: &Listener,
    shown: Result<Shown, String>,
    before: Option<&ServedListener>,
    material: &Material<'_>,
    plan: &mut Plan,
) -> Option<(ServerCertificate, Option<String>)> {
    let before = before.and_then(|before| before.tls.as_ref());
    let (certificate, key, authorities) = match shown {
        Ok(shown) => (shown.certificate, shown.key, shown.authorities),
        Err(why) => {
            let (name, is_unserved) = (&listener.name, before.is_none());
            let so = if is_unserved {
                "the listener is not served"
            } else {
                "the certificate before stays in use"
            };
            let message = format!("listener {name}: {why}; until then {so}");
            plan.troubles.push(Trouble { reason: "CertificateRefused", message, is_unserved });
            let before = before?;
            (before.certificate.clone(), before.key.clone(), None)
        }
    };
    let asks = listener.authentication.as_ref().is_some_and(|how| how.kind == AuthenticationType::Tls);
    let client_authorities = if asks {
        let own = material.authority.map(Authority::anchors).unwrap_or_default();
        match trusted(listener, material, plan) {
            Ok(others) => Some(own.to_owned() + &others.unwrap_or_default()),
            Err(()) => {
                before.and_then(|before| before.client_authorities.clone()).or_else(|| Some(own.to_owned()))
            }
        }
    } else {
        None
    };
    Some((ServerCertificate { certificate, key, client_authorities }, authorities))
}

/// The certificates of `tlsTrustedCertificates`. `Err`: one cannot be used, which is told.
fn trusted(listener: &Listener, material: &Material<'_>, plan: &mut Plan) -> Result<Option<String>, ()> {
    let named = listener.authentication.iter().flat_map(|how| &how.tls_trusted_certificates);
    let mut all = String::new();
    for CertificateSecret { secret_name, certificate } in named {
        let secret = material.secrets.get(secret_name).and_then(Option::as_ref);
        let found = match secret.map(|secret| text(secret, certificate)) {
            None => Err(format!("there is no Secret {secret_name}")),
            Some(None) => Err(format!("the Secret {secret_name} has no key {certificate}")),
            Some(Some(text)) => match judge_authorities(&text) {
                Ok(_) => Ok(text),
                Err(why) => {
                    Err(format!("the certificates in the Secret {secret_name} cannot be used: {why}"))
                }
            },
        };
        match found {
            Ok(text) => {
                all.push_str(&text);
                if !all.ends_with('\n') {
                    all.push('\n');
                }
            }
            Err(why) => {
                let message = format!("listener {}: tlsTrustedCertificates: {why}", listener.name);
                plan.troubles.push(Trouble { reason: "CertificateRefused", message, is_unserved: false });
                return Err(());
            }
        }
    }
    Ok(Some(all).filter(|all| !all.is_empty()))
}

/// What clients are told as the address of each broker: what the user gives, else what was found.
fn addresses(
    cluster: &Resolved,
    listener: &Listener,
    material: &Material<'_>,
    plan: &mut Plan,
) -> BTreeMap<i32, HostPort> {
    let given = listener.configuration.iter().flat_map(|options| &options.brokers);
    let given: BTreeMap<i32, _> = given.map(|given| (given.broker, given)).collect();
    let found = |broker: i32| match listener.kind {
        ListenerType::Internal => Found {
            host: Some(names::broker_host(&cluster.name, &cluster.namespace, broker)),
            port: Some(listener.port),
        },
        _ => {
            let outside = material.outside.get(&listener.name);
            outside.and_then(|outside| outside.brokers.get(&broker)).cloned().unwrap_or_default()
        }
    };
    let address = |broker: i32| {
        let (found, given) = (found(broker), given.get(&broker));
        let host = given.and_then(|given| given.advertised_host.clone()).or(found.host)?;
        let port = given.and_then(|given| given.advertised_port).or(found.port)?;
        Some((broker, HostPort { host, port }))
    };
    let all: BTreeMap<i32, HostPort> = cluster.brokers().filter_map(address).collect();
    if let Some(unknown) = cluster.brokers().find(|broker| !all.contains_key(broker)) {
        let service = crate::cluster::build::service_of_broker(cluster, listener, unknown);
        let why = match listener.kind {
            ListenerType::LoadBalancer => {
                format!("no load balancer has given the Service {service} an address yet")
            }
            _ => format!(
                "the address of broker {unknown}'s node is not known yet, or the operator may not read nodes"
            ),
        };
        let message = format!(
            "listener {}: clients cannot be told where broker {unknown} is: {why}; or give advertisedHost in \
             configuration.brokers",
            listener.name
        );
        plan.troubles.push(Trouble { reason: "AddressUnknown", message, is_unserved: false });
    }
    all
}

/// What people see of a listener. `None` while nobody can say where clients begin.
fn status(
    cluster: &Resolved,
    listener: &Listener,
    addresses: &BTreeMap<i32, HostPort>,
    material: &Material<'_>,
    authorities: Option<&Option<String>>,
) -> Option<ListenerStatus> {
    let begin: Vec<HostPort> = match listener.kind {
        ListenerType::Internal => {
            let host = format!("{}.{}.svc", names::bootstrap_service(&cluster.name), cluster.namespace);
            vec![HostPort { host, port: listener.port }]
        }
        _ => {
            let found =
                material.outside.get(&listener.name).into_iter().flat_map(|outside| &outside.bootstrap);
            let found =
                found.filter_map(|found| Some(HostPort { host: found.host.clone()?, port: found.port? }));
            let found: Vec<HostPort> = found.collect();
            // Addresses that were given, where nothing was found.
            if found.is_empty() { addresses.values().cloned().collect() } else { found }
        }
    };
    let text = |one: &HostPort| match one.host.contains(':') {
        true => format!("[{}]:{}", one.host, one.port),
        false => format!("{}:{}", one.host, one.port),
    };
    let bootstrap_servers: Vec<String> = begin.iter().take(5).map(text).collect();
    let takes_tokens = listener.authentication.as_ref().is_some_and(|how| {
        matches!(how.kind, AuthenticationType::ServiceAccount | AuthenticationType::OAuth)
    });
    let first = bootstrap_servers.first().filter(|_| takes_tokens && listener.tls);
    (!bootstrap_servers.is_empty()).then(|| ListenerStatus {
        name: listener.name.clone(),
        token_endpoint: first.map(|first| format!("https://{first}/token")),
        bootstrap_servers: bootstrap_servers.join(","),
        certificates: authorities.and_then(Clone::clone).into_iter().collect(),
    })
}
