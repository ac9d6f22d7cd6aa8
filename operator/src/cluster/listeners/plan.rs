//! Computes the listener config. Has no side effects other than drawing random numbers for new certificates.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use milena_certificates::{Authority, parse_ca_bundle, validate_server_certificate};
use milena_crds::cluster::ListenerStatus;
use milena_crds::listeners::{
    AuthenticationType, CertificateAndKeySecret, CertificateSecret, HostPort, Listener,
    ListenerAuthentication, ListenerType, ServedListener, ServedListeners, ServerCertificate,
};
use milena_crds::names;
use milena_reasons::Reason;

use super::addresses::{ExternalAddresses, PartialAddress};
use crate::cluster::validate::ResolvedCluster;
use crate::secrets::text;

/// Maximum number of brokers that a certificate lists by name. Larger clusters get a wildcard for the
/// namespace, because clients limit the certificate size.
const MAX_NAMED_BROKERS: usize = 200;
/// Seconds before a user-provided certificate expires at which the operator starts to warn.
const EXPIRY_WARNING_SECONDS: i64 = 10 * 24 * 3600;
/// The comment between the cluster's CAs and the other CAs that a listener accepts client certificates from.
pub(crate) const OTHER_CAS: &str = "# tlsTrustedCertificates\n";

/// The inputs for computing the listener config that brokers serve.
pub(crate) struct PlanInputs<'a> {
    /// The cluster CA.
    pub authority: Option<&'a Authority>,
    /// Why there is no usable CA.
    pub ca_error: Option<&'a str>,
    /// The Secrets that listeners refer to. None if a Secret does not exist.
    pub secrets: &'a BTreeMap<String, Option<Secret>>,
    /// The listener config that brokers currently serve.
    pub before: Option<&'a ServedListeners>,
    /// The current entries of `status.listeners`.
    pub reported: &'a [ListenerStatus],
    /// External addresses, by listener name.
    pub external: &'a BTreeMap<String, ExternalAddresses>,
    /// The current time, in seconds since the Unix epoch.
    pub now: i64,
}

/// The computed listener config, with its status entries and problems.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    /// The listener config for brokers.
    pub served: ServedListeners,
    /// The entries of `status.listeners`.
    pub statuses: Vec<ListenerStatus>,
    /// Problems to report.
    pub problems: Vec<ListenerProblem>,
    /// Unix time in seconds at which a certificate must be renewed.
    pub renewal: i64,
    /// Unix time in seconds at which each certificate in use expires: `ca`, or `listener/NAME`.
    pub expirations: Vec<(String, i64)>,
}

/// A problem with a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListenerProblem {
    /// Condition reason.
    pub reason: Reason,
    /// A description of the problem and how to fix it.
    pub message: String,
    /// Whether the problem disables the listener.
    pub is_unserved: bool,
    /// What happens to the listener meanwhile. It is separate because it does not apply to a refused change.
    pub effect: Option<&'static str>,
}

impl ListenerProblem {
    /// Creates a problem that does not disable the listener.
    pub(super) fn warning(reason: Reason, message: String) -> Self {
        Self { reason, message, is_unserved: false, effect: None }
    }

    /// Returns the message, followed by the effect.
    pub(crate) fn describe(&self) -> String {
        match self.effect {
            Some(effect) => format!("{}; until this is fixed, {effect}", self.message),
            None => self.message.clone(),
        }
    }
}

/// A server certificate and its private key.
struct CertificateChain {
    certificate: String,
    key: String,
    /// The CA certificates that clients need to verify the server certificate, if known.
    authorities: Option<String>,
}

/// Returns the names of the Secrets that a listener reads certificates from.
pub(crate) fn secrets_of(listener: &Listener) -> Vec<&str> {
    let own = user_certificate(listener).map(|own| own.secret_name.as_str());
    let trusted = listener.authentication.iter().flat_map(|how| &how.tls_trusted_certificates);
    own.into_iter().chain(trusted.map(|one| one.secret_name.as_str())).collect()
}

fn user_certificate(listener: &Listener) -> Option<&CertificateAndKeySecret> {
    listener.configuration.as_ref()?.broker_cert_chain_and_key.as_ref()
}

/// Computes the config of all listeners. If part of a listener's new config is invalid, the previous value of
/// that part is kept.
pub(crate) fn plan(cluster: &ResolvedCluster, inputs: &PlanInputs<'_>) -> Plan {
    let mut plan = Plan { renewal: i64::MAX, ..Plan::default() };
    if let Some(message) = cluster.without_zookeeper.clone() {
        plan.problems.push(ListenerProblem::warning(Reason::ZooKeeperNotServed, message));
    }
    let listeners = cluster.spec.listeners.as_deref().unwrap_or_default();
    let is_signed_here = |one: &&Listener| one.tls && user_certificate(one).is_none();
    let signed_here = listeners
        .iter()
        .any(|one| is_signed_here(&one))
        .then(|| ca_signed_certificate(cluster, inputs, &mut plan));
    for listener in listeners {
        let before = inputs.before.into_iter().flat_map(|before| &before.listeners);
        let before = before.into_iter().find(|one| one.name == listener.name);
        let Some(authentication) = authentication(listener, before, &mut plan) else { continue };
        let tls = if listener.tls {
            let chain = match user_certificate(listener) {
                Some(own) => from_secret(own, inputs, &mut plan),
                None => signed_here.as_ref().map_or_else(
                    || Err(String::new()),
                    |chain| chain.as_ref().map(CertificateChain::duplicate).map_err(String::clone),
                ),
            };
            let tls = tls(listener, chain, before, inputs, &mut plan);
            if tls.is_none() {
                continue;
            }
            tls
        } else {
            None
        };
        plan.problems.extend(route_problem(listener, inputs));
        let addresses = addresses(cluster, listener, inputs, &mut plan);
        let is_oauth = authentication.as_ref().is_some_and(|how| how.kind == AuthenticationType::OAuth);
        let issuer_authorities = if is_oauth {
            trusted_certificates(listener, inputs, &mut plan)
                .unwrap_or_else(|()| before.and_then(|before| before.issuer_authorities.clone()))
        } else {
            None
        };
        plan.statuses.extend(status(
            cluster,
            listener,
            &addresses,
            inputs,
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
    for message in milena_auth::listener::ignored_fields(listeners) {
        plan.problems.push(ListenerProblem::warning(Reason::FieldIgnored, message));
    }
    plan.expirations = expirations(&plan.served, inputs);
    plan
}

fn expirations(served: &ServedListeners, inputs: &PlanInputs<'_>) -> Vec<(String, i64)> {
    let of_listener = |listener: &ServedListener| {
        let chain = parse_ca_bundle(&listener.tls.as_ref()?.certificate).ok()?;
        Some((format!("listener/{}", listener.name), chain.first()?.validity.end))
    };
    // An unusable CA counts as expired, so that the alert does not end when the CA expires.
    let ca = ("ca".to_owned(), inputs.authority.map_or(inputs.now, |authority| authority.validity().end));
    served.listeners.iter().filter_map(of_listener).chain([ca]).collect()
}

/// Returns the listener's authentication config, or the previous config if the new one is invalid. Returns
/// None if there is no previous config, so that a listener that requires authentication is never served
/// without it.
fn authentication(
    listener: &Listener,
    before: Option<&ServedListener>,
    plan: &mut Plan,
) -> Option<Option<ListenerAuthentication>> {
    let Some(way) = &listener.authentication else { return Some(None) };
    let Err(error) = milena_auth::listener::check(way, listener.tls) else { return Some(Some(way.clone())) };
    let kept = before.and_then(|before| before.authentication.clone());
    let message = format!("listener {}: {error}", listener.name);
    plan.problems.push(ListenerProblem {
        reason: Reason::AuthenticationRefused,
        message,
        is_unserved: kept.is_none(),
        effect: None,
    });
    kept.map(Some)
}

impl CertificateChain {
    fn duplicate(&self) -> Self {
        Self {
            certificate: self.certificate.clone(),
            key: self.key.clone(),
            authorities: self.authorities.clone(),
        }
    }
}

/// Returns the certificate signed by the cluster CA, which all brokers and listeners share. The current
/// certificate is reused until it is due for renewal or lacks a name.
fn ca_signed_certificate(
    cluster: &ResolvedCluster,
    inputs: &PlanInputs<'_>,
    plan: &mut Plan,
) -> Result<CertificateChain, String> {
    let ca_error = || inputs.ca_error.unwrap_or("the cluster has no CA").to_owned();
    let authority = inputs.authority.ok_or_else(ca_error)?;
    let names = host_names(cluster, inputs);
    let authorities = Some(authority.certificates().to_owned());
    let in_use =
        inputs.before.into_iter().flat_map(|before| &before.listeners).filter_map(|one| one.tls.as_ref());
    for tls in in_use {
        // Check only the brokers' certificate, because issuing another would not fix the rest of the chain.
        let leaf = tls.certificate.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap_or_default();
        let Ok(given) = validate_server_certificate(leaf, &tls.key, inputs.now) else {
            continue;
        };
        let has_names = names.iter().all(|name| given.names.contains(name));
        let renewal = given.validity.renewal();
        if authority.has_signed(&given) && has_names && renewal > inputs.now {
            plan.renewal = plan.renewal.min(renewal);
            return Ok(CertificateChain {
                certificate: authority.server_chain(&tls.certificate),
                key: tls.key.clone(),
                authorities,
            });
        }
    }
    let names: Vec<String> = names.into_iter().collect();
    let made = authority.sign_server(&names, inputs.now).map_err(|error| error.to_string())?;
    plan.renewal = plan.renewal.min(made.validity.renewal());
    Ok(CertificateChain {
        certificate: authority.server_chain(&made.certificate),
        key: made.key,
        authorities,
    })
}

/// Returns every host name that clients may connect to.
fn host_names(cluster: &ResolvedCluster, inputs: &PlanInputs<'_>) -> BTreeSet<String> {
    let (name, namespace) = (&cluster.name, &cluster.namespace);
    let bootstrap = names::bootstrap_service(name);
    let headless = names::headless_service(name);
    let mut all = BTreeSet::from([
        // Clients that use `kubectl port-forward` connect to this name.
        "localhost".to_owned(),
        bootstrap.clone(),
        format!("{bootstrap}.{namespace}"),
        format!("{bootstrap}.{namespace}.svc"),
        format!("{bootstrap}.{namespace}.svc.cluster.local"),
        format!("*.{headless}.{namespace}.svc"),
        format!("*.{headless}.{namespace}.svc.cluster.local"),
    ]);
    if cluster.pools.pods.len() > MAX_NAMED_BROKERS {
        all.insert(format!("*.{namespace}.svc"));
    } else {
        all.extend(cluster.brokers().map(|broker| names::broker_host(name, namespace, broker)));
    }
    for listener in
        cluster.spec.listeners.iter().flatten().filter(|one| one.tls && user_certificate(one).is_none())
    {
        let options = listener.configuration.clone().unwrap_or_default();
        all.extend(options.bootstrap.unwrap_or_default().alternative_names);
        all.extend(options.brokers.into_iter().filter_map(|broker| broker.advertised_host));
        let external = inputs.external.get(&listener.name).into_iter();
        let found = external.flat_map(|external| external.bootstrap.iter().chain(external.brokers.values()));
        all.extend(found.filter_map(|found| found.host.clone()));
    }
    // Convert IP addresses to their canonical text form, which is also how they are parsed from a
    // certificate. Otherwise an IPv6 address could seem to be missing from the certificate, and every
    // reconcile would issue a new certificate.
    all.into_iter().map(|name| name.parse::<std::net::IpAddr>().map_or(name, |ip| ip.to_string())).collect()
}

/// Reads a user-provided certificate.
fn from_secret(
    own: &CertificateAndKeySecret,
    inputs: &PlanInputs<'_>,
    plan: &mut Plan,
) -> Result<CertificateChain, String> {
    let name = &own.secret_name;
    let secret = inputs.secrets.get(name).and_then(Option::as_ref);
    let secret = secret
        .ok_or_else(|| format!("there is no Secret {name}: create it with a certificate and its key"))?;
    let entry = |key: &str| text(secret, key).ok_or_else(|| format!("the Secret {name} has no key {key}"));
    let (certificate, key) = (entry(&own.certificate)?, entry(&own.key)?);
    let given = validate_server_certificate(&certificate, &key, inputs.now)
        .map_err(|why| format!("invalid certificate in the Secret {name}: {why}"))?;
    if given.validity.end - inputs.now < EXPIRY_WARNING_SECONDS {
        let message = format!(
            "the certificate in the Secret {name} expires on {}, after which clients will reject it: renew \
             it",
            given.validity.last_day()
        );
        plan.problems.push(ListenerProblem::warning(Reason::CertificateEnds, message));
    }
    Ok(CertificateChain {
        certificate,
        key,
        authorities: text(secret, "ca.crt").filter(|text| !text.is_empty()),
    })
}

/// Returns a listener's TLS config and the CA certificates for its clients. An invalid certificate is
/// reported and the previous one is kept. Returns None if there is no previous certificate.
fn tls(
    listener: &Listener,
    chain: Result<CertificateChain, String>,
    served: Option<&ServedListener>,
    inputs: &PlanInputs<'_>,
    plan: &mut Plan,
) -> Option<(ServerCertificate, Option<String>)> {
    let before = served.and_then(|served| served.tls.as_ref());
    let (certificate, key, authorities) = match chain {
        Ok(chain) => (chain.certificate, chain.key, chain.authorities),
        Err(why) => {
            let (name, is_unserved) = (&listener.name, before.is_none());
            let so = if is_unserved {
                "the listener is not served"
            } else {
                "the previous certificate stays in use"
            };
            let message = format!("listener {name}: {why}");
            plan.problems.push(ListenerProblem {
                reason: Reason::CertificateRefused,
                message,
                is_unserved,
                effect: Some(so),
            });
            let before = before?;
            // Applications' Secrets, Connect workers and the CLI take the CA from the status.
            let reported = inputs.reported.iter().find(|one| one.name == listener.name);
            let authorities = reported.and_then(|reported| reported.certificates.first().cloned());
            (before.certificate.clone(), before.key.clone(), authorities)
        }
    };
    let requires_certificate =
        listener.authentication.as_ref().is_some_and(|how| how.kind == AuthenticationType::Tls);
    let client_authorities = requires_certificate.then(|| client_authorities(listener, served, inputs, plan));
    Some((ServerCertificate { certificate, key, client_authorities }, authorities))
}

/// Returns the CAs whose client certificates a listener accepts: the cluster's, and `tlsTrustedCertificates`. If
/// one part is unusable, its previous value is kept, and the other part can still be rotated or revoked.
fn client_authorities(
    listener: &Listener,
    before: Option<&ServedListener>,
    inputs: &PlanInputs<'_>,
    plan: &mut Plan,
) -> String {
    let all =
        before.and_then(|before| before.tls.as_ref()?.client_authorities.as_deref()).unwrap_or_default();
    let authentication = before.and_then(|before| before.authentication.as_ref());
    let had_others = authentication.is_some_and(|how| !how.tls_trusted_certificates.is_empty());
    // Earlier releases wrote no comment between the parts.
    let (own, others) = all.split_once(OTHER_CAS).unwrap_or((all, if had_others { all } else { "" }));
    let own = inputs.authority.map_or(own, Authority::anchors);
    // Other listeners report the error for their server certificate.
    if let Some(why) = inputs.ca_error.filter(|_| user_certificate(listener).is_some()) {
        let message = format!("listener {}: {why}", listener.name);
        plan.problems.push(ListenerProblem::warning(Reason::CertificateRefused, message));
    }
    match trusted_certificates(listener, inputs, plan).unwrap_or_else(|()| Some(others.to_owned())) {
        Some(others) => [own, OTHER_CAS, &others].concat(),
        None => own.to_owned(),
    }
}

/// Reads the CA certificates from the Secrets that the listener's `tlsTrustedCertificates` refers to. If any
/// is missing or invalid, adds a problem to `plan` and returns `Err`.
fn trusted_certificates(
    listener: &Listener,
    inputs: &PlanInputs<'_>,
    plan: &mut Plan,
) -> Result<Option<String>, ()> {
    let named = listener.authentication.iter().flat_map(|how| &how.tls_trusted_certificates);
    let mut all = String::new();
    for CertificateSecret { secret_name, certificate } in named {
        let secret = inputs.secrets.get(secret_name).and_then(Option::as_ref);
        let found = match secret.map(|secret| text(secret, certificate)) {
            None => Err(format!("there is no Secret {secret_name}")),
            Some(None) => Err(format!("the Secret {secret_name} has no key {certificate}")),
            Some(Some(text)) => match parse_ca_bundle(&text) {
                Ok(_) => Ok(text),
                Err(why) => Err(format!("invalid certificates in the Secret {secret_name}: {why}")),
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
                plan.problems.push(ListenerProblem::warning(Reason::CertificateRefused, message));
                return Err(());
            }
        }
    }
    Ok(Some(all).filter(|all| !all.is_empty()))
}

/// Returns the advertised address of each broker: the configured address, or else the discovered one.
fn addresses(
    cluster: &ResolvedCluster,
    listener: &Listener,
    inputs: &PlanInputs<'_>,
    plan: &mut Plan,
) -> BTreeMap<i32, HostPort> {
    let given = listener.configuration.iter().flat_map(|options| &options.brokers);
    let given: BTreeMap<i32, _> = given.map(|given| (given.broker, given)).collect();
    let found = |broker: i32| match listener.kind {
        ListenerType::Internal => PartialAddress {
            host: Some(names::broker_host(&cluster.name, &cluster.namespace, broker)),
            port: Some(listener.port),
        },
        _ => {
            let external = inputs.external.get(&listener.name);
            external.and_then(|external| external.brokers.get(&broker)).cloned().unwrap_or_default()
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
            ListenerType::Route => "OpenShift has not assigned a host to its Route yet".to_owned(),
            ListenerType::LoadBalancer => {
                format!("the Service {service} has no load balancer address yet")
            }
            _ => format!(
                "the address of broker {unknown}'s node is not known yet, or the operator has no permission \
                 to read nodes"
            ),
        };
        let message = format!(
            "listener {}: broker {unknown} has no advertised address: {why}. To set it manually, use \
             advertisedHost in configuration.brokers",
            listener.name
        );
        plan.problems.push(ListenerProblem::warning(Reason::AddressUnknown, message));
    }
    all
}

/// Returns a listener's status, or None while it has no bootstrap address.
fn status(
    cluster: &ResolvedCluster,
    listener: &Listener,
    addresses: &BTreeMap<i32, HostPort>,
    inputs: &PlanInputs<'_>,
    authorities: Option<&Option<String>>,
) -> Option<ListenerStatus> {
    let begin: Vec<HostPort> = match listener.kind {
        ListenerType::Internal => {
            let host = format!("{}.{}.svc", names::bootstrap_service(&cluster.name), cluster.namespace);
            vec![HostPort { host, port: listener.port }]
        }
        _ => {
            let found =
                inputs.external.get(&listener.name).into_iter().flat_map(|external| &external.bootstrap);
            let found =
                found.filter_map(|found| Some(HostPort { host: found.host.clone()?, port: found.port? }));
            let found: Vec<HostPort> = found.collect();
            // If the listener has no bootstrap address, clients bootstrap from the brokers' own addresses.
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
        routes: inputs
            .external
            .get(&listener.name)
            .map(|external| external.routes.clone())
            .unwrap_or_default(),
    })
}

/// Reports the first of a listener's routes that is not accepted.
fn route_problem(listener: &Listener, inputs: &PlanInputs<'_>) -> Option<ListenerProblem> {
    let route = inputs.external.get(&listener.name)?.routes.iter().find(|route| !route.accepted)?;
    let cause = route.message.as_deref().unwrap_or_default();
    let message = format!("listener {}: {} {}: {cause}", listener.name, route.kind, route.name);
    Some(ListenerProblem::warning(Reason::RouteNotAccepted, message))
}
