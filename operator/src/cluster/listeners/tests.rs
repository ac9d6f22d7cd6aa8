//! Tests of the listener config built from KafkaClusters and Secrets.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Node, Secret, Service};
use milena_certificates::{Authority, validate_server_certificate};
use milena_crds::listeners::{HostPort, ServedListener, ServedListeners, ServerCertificate};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::addresses::{self, ExternalAddresses};
use super::plan::{OTHER_CAS, Plan, PlanInputs, plan};
use super::{MAX_EXPIRY_CHECK_INTERVAL, ResolvedListeners, SECRET_POLL_INTERVAL};
use crate::cluster::tests::resolved;
use crate::cluster::validate::ResolvedCluster;

const NOW: i64 = 1_798_000_000;
const DAY: i64 = 24 * 3600;

/// A cluster and the inputs that change between computations of its listener config.
struct Fixture {
    cluster: ResolvedCluster,
    authority: Authority,
    secrets: BTreeMap<String, Option<Secret>>,
    external: BTreeMap<String, ExternalAddresses>,
    served: Option<ServedListeners>,
    now: i64,
}

impl Fixture {
    fn new(listeners: Value) -> Self {
        Self {
            cluster: cluster(listeners),
            authority: Authority::generate("demo-ca", NOW).unwrap(),
            secrets: BTreeMap::new(),
            external: BTreeMap::new(),
            served: None,
            now: NOW,
        }
    }

    /// Computes the next listener config and treats it as being served.
    fn plan(&mut self) -> Plan {
        let plan = plan(
            &self.cluster,
            &PlanInputs {
                authority: Some(&self.authority),
                ca_error: None,
                secrets: &self.secrets,
                before: self.served.as_ref(),
                reported: &[],
                external: &self.external,
                now: self.now,
            },
        );
        self.served = Some(plan.served.clone());
        plan
    }

    /// Adds a Secret in the format of cert-manager and `kubectl create secret tls`.
    fn put(&mut self, name: &str, certificate: &str, key: &str) {
        let entry = |key: &str, text: &str| (key.to_owned(), ByteString(text.as_bytes().to_vec()));
        let data = [entry("tls.crt", certificate), entry("tls.key", key)].into();
        self.secrets.insert(name.to_owned(), Some(Secret { data: Some(data), ..Secret::default() }));
    }

    fn certificate(&self, listener: &str) -> ServerCertificate {
        self.served(listener).tls.clone().unwrap()
    }

    fn served(&self, listener: &str) -> &ServedListener {
        let all = &self.served.as_ref().unwrap().listeners;
        all.iter().find(|one| one.name == listener).unwrap_or_else(|| panic!("{listener} is not served"))
    }
}

fn cluster(listeners: Value) -> ResolvedCluster {
    resolved(json!({ "brokers": 3, "storage": { "size": "1Gi" }, "listeners": listeners }))
}

fn names(certificate: &ServerCertificate) -> Vec<String> {
    validate_server_certificate(&certificate.certificate, &certificate.key, NOW).unwrap().names
}

fn reasons(plan: &Plan) -> Vec<&str> {
    plan.problems.iter().map(|problem| problem.reason.as_str()).collect()
}

#[test]
fn shared_certificate_is_reused_until_renewal() {
    let mut fixture = Fixture::new(json!([
        { "name": "plain", "port": 9092 },
        { "name": "pods", "port": 9093, "tls": true, "authentication": { "type": "serviceaccount" } },
        { "name": "certs", "port": 9094, "tls": true, "authentication": { "type": "tls" } },
    ]));
    let first = fixture.plan();
    assert!(first.problems.is_empty(), "{:?}", first.problems);
    assert_eq!(fixture.served("plain").tls, None);
    assert_eq!(
        fixture.served("plain").addresses[&2],
        HostPort { host: "demo-broker-2.ns.svc".to_owned(), port: 9092 }
    );
    let certificate = fixture.certificate("pods");
    assert_eq!(certificate.client_authorities, None, "no client certificate is requested");
    assert_eq!(
        fixture.certificate("certs").client_authorities.as_deref(),
        Some(fixture.authority.certificates())
    );
    assert_eq!(fixture.certificate("certs").certificate, certificate.certificate);
    for name in
        ["localhost", "demo-bootstrap", "demo-bootstrap.ns.svc", "demo-broker-0.ns.svc", "*.demo.ns.svc"]
    {
        assert!(names(&certificate).iter().any(|has| has == name), "{name}");
    }
    let status = &first.statuses[1];
    assert_eq!(status.bootstrap_servers, "demo-bootstrap.ns.svc:9093");
    assert_eq!(status.certificates, [fixture.authority.certificates()]);
    assert_eq!(status.token_endpoint.as_deref(), Some("https://demo-bootstrap.ns.svc:9093/token"));
    assert_eq!((&first.statuses[0].token_endpoint, &first.statuses[2].token_endpoint), (&None, &None));
    // The listener config stays the same until the certificate is due for renewal. That is after most of a
    // year, but long before the certificate expires.
    fixture.now = first.renewal - 1;
    assert_eq!(fixture.plan().served, first.served);
    fixture.now = first.renewal;
    let renewed = fixture.plan();
    assert_ne!(renewed.served, first.served);
    assert!(renewed.renewal > first.renewal + 200 * DAY && first.renewal < NOW + 250 * DAY);
}

#[test]
fn user_provided_ca_is_polled() {
    let mut fixture = Fixture::new(json!([{ "name": "a", "port": 9093, "tls": true }]));
    let plan = Plan { renewal: i64::MAX, ..fixture.plan() };
    let mut prepared = ResolvedListeners { plan, ..ResolvedListeners::default() };
    assert_eq!(prepared.next_check(&fixture.cluster), MAX_EXPIRY_CHECK_INTERVAL);
    prepared.has_user_ca = true;
    assert_eq!(prepared.next_check(&fixture.cluster), SECRET_POLL_INTERVAL);
}

#[test]
fn certificate_is_reissued_only_for_new_names() {
    let listeners = |names: Value| json!([{ "name": "a", "port": 9093, "tls": true, "configuration": { "bootstrap": { "alternativeNames": names } } }]);
    let mut fixture = Fixture::new(listeners(json!([])));
    let first = fixture.plan();
    fixture.cluster.pools.pods = (0..4).map(|id| (id, format!("demo-{id}"))).collect();
    let second = fixture.plan();
    assert!(names(&fixture.certificate("a")).contains(&"demo-broker-3.ns.svc".to_owned()));
    assert_ne!(second.served.listeners[0].tls, first.served.listeners[0].tls);
    fixture.cluster.pools.pods = (0..3).map(|id| (id, format!("demo-{id}"))).collect();
    assert_eq!(fixture.plan().served.listeners[0].tls, second.served.listeners[0].tls);
    fixture.cluster = cluster(listeners(json!(["kafka.example", "203.0.113.9", "2001:DB8:0::9"])));
    let signed = fixture.plan().served.listeners;
    assert_eq!(
        fixture.plan().served.listeners[0].tls,
        signed[0].tls,
        "the spelling of an address does not matter"
    );
    let presented = names(&fixture.certificate("a"));
    assert!(["kafka.example", "203.0.113.9"].iter().all(|name| presented.iter().any(|has| has == name)));
    let before = fixture.certificate("a");
    fixture.cluster = cluster(listeners(json!(["no name"])));
    let refused = fixture.plan();
    assert_eq!((reasons(&refused), fixture.certificate("a")), (vec!["CertificateRefused"], before));
    assert!(!refused.problems[0].is_unserved && refused.problems[0].message.contains("no name"));
    fixture.cluster.pools.pods = (0..1000).map(|id| (id, format!("demo-{id}"))).collect();
    fixture.cluster.spec = cluster(listeners(json!([]))).spec;
    fixture.plan();
    assert!(names(&fixture.certificate("a")).len() < 20, "clients limit the certificate size");
}

#[test]
fn invalid_certificate_keeps_previous_certificate() {
    let own = json!({ "brokerCertChainAndKey": { "secretName": "mine" } });
    let mut fixture = Fixture::new(json!([
        { "name": "plain", "port": 9092 },
        { "name": "a", "port": 9093, "tls": true, "configuration": own },
    ]));
    let missing = fixture.plan();
    assert_eq!((reasons(&missing), missing.served.listeners.len()), (vec!["CertificateRefused"], 1));
    assert!(
        missing.problems[0].is_unserved && missing.problems[0].message.contains("no Secret mine: create it")
    );
    let company = Authority::generate("company", NOW).unwrap();
    let good = company.sign_server(&["kafka.example".to_owned()], NOW).unwrap();
    fixture.put("mine", &good.certificate, &good.key);
    let served = fixture.plan();
    assert_eq!((reasons(&served), fixture.certificate("a").certificate), (vec![], good.certificate.clone()));
    let user = company.sign_user("alice", NOW).unwrap();
    for (certificate, key, says) in [
        ("nonsense", good.key.as_str(), "BEGIN CERTIFICATE"),
        (&good.certificate, &user.key, "does not match the certificate"),
        (&user.certificate, &user.key, "serverAuth"),
    ] {
        fixture.put("mine", certificate, key);
        let refused = fixture.plan();
        assert_eq!(
            (reasons(&refused), &refused.served),
            (vec!["CertificateRefused"], &served.served),
            "{says}"
        );
        let message = refused.problems[0].describe();
        assert!(message.contains(says) && message.contains("previous certificate stays"), "{message}");
    }
    // The certificate is about to expire.
    fixture.put("mine", &good.certificate, &good.key);
    fixture.now = good.validity.end - 5 * DAY;
    assert_eq!(reasons(&fixture.plan()), ["CertificateEnds"]);
    let next = company.sign_server(&["kafka.example".to_owned()], fixture.now).unwrap();
    fixture.put("mine", &next.certificate, &next.key);
    assert_eq!((reasons(&fixture.plan()), fixture.certificate("a").certificate), (vec![], next.certificate));
}

#[test]
fn client_and_issuer_cas_come_from_secrets() {
    let trusts = json!([{ "secretName": "company", "certificate": "tls.crt" }]);
    let mut fixture = Fixture::new(json!([
        { "name": "a", "port": 9093, "tls": true, "authentication": { "type": "tls", "tlsTrustedCertificates": trusts } },
        { "name": "b", "port": 9094, "tls": true,
          "authentication": { "type": "oauth", "validIssuerUri": "https://id.example", "tlsTrustedCertificates": trusts } },
    ]));
    let company = Authority::generate("company", NOW).unwrap();
    fixture.put("company", company.certificates(), company.key());
    assert!(fixture.plan().problems.is_empty());
    let both = fixture.authority.certificates().to_owned() + OTHER_CAS + company.certificates();
    assert_eq!(fixture.certificate("a").client_authorities, Some(both.clone()));
    assert_eq!(fixture.served("b").issuer_authorities.as_deref(), Some(company.certificates()));
    fixture.secrets.insert("company".to_owned(), None);
    assert_eq!(reasons(&fixture.plan()), ["CertificateRefused", "CertificateRefused"]);
    assert_eq!(fixture.certificate("a").client_authorities, Some(both), "the previous CAs are kept");
    fixture.authority = Authority::generate("demo-ca", NOW).unwrap();
    fixture.plan();
    let replaced = fixture.authority.certificates().to_owned() + OTHER_CAS + company.certificates();
    assert_eq!(fixture.certificate("a").client_authorities, Some(replaced), "the cluster CA can be revoked");
    assert_eq!(fixture.served("b").issuer_authorities.as_deref(), Some(company.certificates()));
}

#[test]
fn invalid_auth_config_keeps_previous_config() {
    let with = |rules: &str| {
        let way = json!({ "type": "tls", "principalMappingRules": rules });
        json!([{ "name": "a", "port": 9093, "tls": true, "authentication": way }])
    };
    let mut fixture = Fixture::new(with("nonsense"));
    let plan = fixture.plan();
    assert_eq!(reasons(&plan), ["AuthenticationRefused"]);
    assert!(plan.served.listeners.is_empty() && plan.problems[0].is_unserved);
    fixture.cluster = cluster(with("DEFAULT"));
    assert!(fixture.plan().problems.is_empty());
    let before = fixture.served("a").authentication.clone();
    fixture.cluster = cluster(with("RULE:(/x/"));
    let plan = fixture.plan();
    assert!(!plan.problems[0].is_unserved && plan.problems[0].message.contains("principalMappingRules"));
    assert_eq!(fixture.served("a").authentication, before);
}

/// Returns a listener's Service as the API server would.
fn service(status: Value) -> Service {
    let port = |name: &str, number: u16| json!({ "name": name, "port": number, "nodePort": 20_000 + number });
    let brokers = (0..3).map(|broker| port(&format!("tcp-broker-{broker}"), 9095 + broker));
    let ports: Vec<Value> = [port("tcp-bootstrap", 9094)].into_iter().chain(brokers).collect();
    serde_json::from_value(json!({ "metadata": {}, "spec": { "ports": ports }, "status": status })).unwrap()
}

#[test]
fn one_load_balancer_has_a_port_for_each_broker() {
    let given = json!([{ "broker": 1, "advertisedHost": "b1.example", "advertisedPort": 443 }]);
    let mut fixture = Fixture::new(json!([{
        "name": "external", "port": 9094, "type": "loadbalancer", "tls": true, "configuration": { "brokers": given },
    }]));
    let waits = addresses::of_load_balancer(&fixture.cluster, Some(&service(json!({}))), |_| None);
    fixture.external.insert("external".to_owned(), waits);
    let waiting = fixture.plan();
    assert_eq!(reasons(&waiting), ["AddressUnknown"]);
    assert!(
        !waiting.problems[0].is_unserved && waiting.problems[0].message.contains("Service demo-external")
    );
    let ingress = json!({ "loadBalancer": { "ingress": [{ "ip": "203.0.113.7" }] } });
    let found = addresses::of_load_balancer(&fixture.cluster, Some(&service(ingress)), |_| None);
    fixture.external.insert("external".to_owned(), found);
    let plan = fixture.plan();
    let at = |host: &str, port| HostPort { host: host.to_owned(), port };
    let wanted = [at("203.0.113.7", 9095), at("b1.example", 443), at("203.0.113.7", 9097)];
    assert_eq!(fixture.served("external").addresses, (0..).zip(wanted).collect());
    assert_eq!((reasons(&plan), plan.statuses[0].bootstrap_servers.as_str()), (vec![], "203.0.113.7:9094"));
    let names = names(&fixture.certificate("external"));
    assert!(
        ["203.0.113.7", "b1.example"].iter().all(|name| names.iter().any(|has| has == name)),
        "{names:?}"
    );
}

#[test]
fn node_ports_use_the_broker_node_address() {
    let mut fixture = Fixture::new(json!([{ "name": "external", "port": 9094, "type": "nodeport" }]));
    let node = |addresses: Value| -> Node {
        serde_json::from_value(json!({ "metadata": {}, "status": { "addresses": addresses } })).unwrap()
    };
    let inner = json!({ "type": "InternalIP", "address": "10.0.0.1" });
    let outer = json!({ "type": "ExternalIP", "address": "198.51.100.1" });
    let name = json!({ "type": "Hostname", "address": "node-1" });
    assert_eq!(addresses::of_node(&node(json!([name, inner, outer]))).as_deref(), Some("198.51.100.1"));
    assert_eq!(addresses::of_node(&node(json!([name, inner]))).as_deref(), Some("10.0.0.1"));
    let hosts = [(0, "10.0.0.1".to_owned()), (1, "2001:db8::1".to_owned())].into();
    let found = addresses::of_node_ports(&fixture.cluster, Some(&service(json!({}))), &hosts);
    fixture.external.insert("external".to_owned(), found);
    let plan = fixture.plan();
    assert_eq!(
        fixture.served("external").addresses[&0],
        HostPort { host: "10.0.0.1".to_owned(), port: 29_095 }
    );
    assert_eq!(plan.statuses[0].bootstrap_servers, "10.0.0.1:29094,[2001:db8::1]:29094");
    assert_eq!(reasons(&plan), ["AddressUnknown"]);
    assert!(plan.problems[0].message.contains("broker 2"), "{}", plan.problems[0].message);
}

#[test]
fn zookeeper_needs_allow_anonymous_with_authentication() {
    let try_out = |zookeeper: Value, way: Value| {
        let listener = json!({ "name": "a", "port": 9093, "authentication": way });
        let mut fixture = Fixture::new(json!([]));
        fixture.cluster = resolved(
            json!({ "storage": { "size": "1Gi" }, "zookeeper": zookeeper, "listeners": [{ "name": "b", "port": 9092 }, listener] }),
        );
        let plan = fixture.plan();
        (fixture.cluster.spec.zookeeper.is_some(), plan.problems)
    };
    let scram = json!({ "type": "scram-sha-512" });
    assert_eq!(try_out(json!({}), Value::Null), (true, vec![]));
    assert_eq!(try_out(json!({ "allowAnonymous": true }), scram.clone()), (true, vec![]));
    let (is_served, problems) = try_out(json!({}), scram);
    assert!(!is_served && !problems[0].is_unserved);
    assert!(problems[0].message.contains("spec.zookeeper.allowAnonymous"), "{}", problems[0].message);
}
