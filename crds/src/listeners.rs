//! Where clients connect: `spec.listeners` of a KafkaCluster, shaped as users of Strimzi know it, and what brokers are told
//! of them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An address of every broker, under which clients connect in one way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Its name: lower-case letters and digits.
    #[schemars(length(min = 1, max = 11), regex(pattern = "^[a-z0-9]+$"))]
    pub name: String,
    /// The port inside the cluster. Each listener has its own.
    #[schemars(range(min = 1024, max = 65535))]
    pub port: u16,
    /// From where clients reach it.
    #[serde(rename = "type", default)]
    pub kind: ListenerType,
    /// Whether connections are encrypted.
    #[serde(default)]
    pub tls: bool,
    /// How clients say who they are. Left out: they are anonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<ListenerAuthentication>,
    /// Certificates and addresses of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<ListenerConfiguration>,
}

/// From where clients reach a listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ListenerType {
    /// From inside the Kubernetes cluster.
    #[default]
    Internal,
    /// From outside, at a port of every node for each broker.
    NodePort,
    /// From outside, through one load balancer with a port for each broker.
    LoadBalancer,
}

/// How clients say who they are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerAuthentication {
    /// The way.
    #[serde(rename = "type")]
    pub kind: AuthenticationType,
    /// serviceaccount, oauth: the audience that a token must have. Left out: `milena`; a token of oauth that names none is taken
    /// then, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub audience: Option<String>,
    /// oauth: who issues the tokens. The issuer's keys are found from there (OpenID Connect Discovery).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub valid_issuer_uri: Option<String>,
    /// oauth: where the issuer's keys are, where it does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub jwks_endpoint_uri: Option<String>,
    /// oauth: the claim with the user's name. Left out: `sub`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub user_name_claim: Option<String>,
    /// oauth: certificates that the issuer's HTTPS endpoint is trusted by. Left out: those that every machine has. tls:
    /// authorities of clients, besides the cluster's own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub tls_trusted_certificates: Vec<CertificateSecret>,
    /// tls: rules by which a certificate's subject becomes the user's name (ssl.principal.mapping.rules).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 8192))]
    pub principal_mapping_rules: Option<String>,
    /// plain, serviceaccount, oauth: whether passwords and tokens may be sent without `tls`, where everybody on their way can
    /// read them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_plain_text: bool,
    /// After so many seconds a client has to log in again (connections.max.reauth.ms); with tokens it has to when they end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_seconds_without_reauthentication: Option<i32>,
}

impl ListenerAuthentication {
    /// In that way, with nothing else said.
    pub fn by(kind: AuthenticationType) -> Self {
        Self {
            kind,
            audience: None,
            valid_issuer_uri: None,
            jwks_endpoint_uri: None,
            user_name_claim: None,
            tls_trusted_certificates: Vec::new(),
            principal_mapping_rules: None,
            allow_plain_text: false,
            max_seconds_without_reauthentication: None,
        }
    }
}

/// A way to say who one is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthenticationType {
    /// The token of a Kubernetes ServiceAccount, by SASL/OAUTHBEARER.
    #[serde(rename = "serviceaccount")]
    ServiceAccount,
    /// A token of another issuer, by SASL/OAUTHBEARER.
    #[serde(rename = "oauth")]
    OAuth,
    /// A password that is never sent, by SASL/SCRAM-SHA-512.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// A password that is never sent, by SASL/SCRAM-SHA-256.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// A password, by SASL/PLAIN: with TLS alone.
    #[serde(rename = "plain")]
    Plain,
    /// A client certificate.
    #[serde(rename = "tls")]
    Tls,
}

/// Certificates and addresses of a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerConfiguration {
    /// The brokers' certificate and key, for example of cert-manager. Left out: one of the cluster's own authority, whose
    /// certificate is in the ConfigMap `<cluster>-ca`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_cert_chain_and_key: Option<CertificateAndKeySecret>,
    /// Where clients begin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapOptions>,
    /// Addresses of single brokers, where the operator cannot find them out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["broker"]))]
    pub brokers: Vec<BrokerAddress>,
    /// loadbalancer: addresses from which clients may come, as `203.0.113.0/24`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub load_balancer_source_ranges: Vec<String>,
    /// loadbalancer: which controller makes the load balancer, for example service.k8s.aws/nlb.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// nodeport, loadbalancer: with Local brokers see the addresses of clients. A listener of type loadbalancer then has a
    /// load balancer for each broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["Cluster", "Local"]))]
    pub external_traffic_policy: Option<String>,
    /// Whether its Services have addresses of both families.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["SingleStack", "PreferDualStack", "RequireDualStack"]))]
    pub ip_family_policy: Option<String>,
    /// Which families, the preferred one first: IPv4, IPv6.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2), inner(regex(pattern = "^IPv[46]$")))]
    pub ip_families: Vec<String>,
}

/// Where clients begin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapOptions {
    /// Further names and addresses that the brokers' certificate is to have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub alternative_names: Vec<String>,
    /// nodeport: the node port of the first connection. Left out: Kubernetes chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<u16>,
    /// Annotations of the Service, by which load balancers are configured.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Where clients reach one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerAddress {
    /// Its id.
    #[schemars(range(min = 0))]
    pub broker: i32,
    /// The host that clients are told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub advertised_host: Option<String>,
    /// The port that clients are told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub advertised_port: Option<u16>,
    /// nodeport: its node port. Left out: Kubernetes chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<u16>,
}

/// A certificate in a Secret of the cluster's namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateSecret {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// Its key with the certificates, in PEM.
    #[schemars(length(min = 1, max = 253))]
    pub certificate: String,
}

/// A certificate and its key in a Secret of the cluster's namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateAndKeySecret {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// Its key with the certificate and those that lead to the authority, in PEM.
    #[serde(default = "tls_crt")]
    #[schemars(length(min = 1, max = 253))]
    pub certificate: String,
    /// Its key with the private key, in PEM.
    #[serde(default = "tls_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// As cert-manager and `kubectl create secret tls` have it.
fn tls_crt() -> String {
    "tls.crt".to_owned()
}

fn tls_key() -> String {
    "tls.key".to_owned()
}

/// The listeners with all that a broker needs to serve them. The operator writes it as JSON into the Secret
/// [`crate::names::listeners_secret`]; brokers watch that, and take up a change while they run. Where `spec.listeners` is taken out
/// again the Secret stays without the document: port 9092 in plain text is for that, and for clusters that never had listeners. A
/// Secret that is missing otherwise was deleted by mistake, and is no reason to open anything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServedListeners {
    /// One each.
    pub listeners: Vec<ServedListener>,
}

/// Key of the Secret with the listeners as JSON.
pub const LISTENERS_KEY: &str = "listeners.json";

/// A listener with all that a broker needs to serve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServedListener {
    /// Its name.
    pub name: String,
    /// The port on which brokers listen.
    pub port: u16,
    /// How connections are encrypted, where they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerCertificate>,
    /// How clients say who they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<ListenerAuthentication>,
    /// oauth: the certificates of `tlsTrustedCertificates`, in PEM. Those of clients are in `tls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_authorities: Option<String>,
    /// What clients are told as the address of each broker. One that is not there is told as the client reached it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<i32, HostPort>,
}

impl ServedListener {
    /// What Kafka's clients call the way to speak there (`security.protocol`).
    #[must_use]
    pub fn security_protocol(&self) -> &'static str {
        let has_sasl = self.authentication.as_ref().is_some_and(|way| way.kind != AuthenticationType::Tls);
        match (self.tls.is_some(), has_sasl) {
            (false, false) => "PLAINTEXT",
            (true, false) => "SSL",
            (false, true) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }
}

/// What a broker shows who it is with.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerCertificate {
    /// Certificate chain in PEM.
    pub certificate: String,
    /// Private key in PEM.
    pub key: String,
    /// Authorities that a client's certificate must come from, in PEM; none: clients are not asked for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_authorities: Option<String>,
}

impl std::fmt::Debug for ServerCertificate {
    /// Without the key: logs are read by many.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServerCertificate").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// An address as clients are told it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// Host name or address; empty: the address by which the client has come.
    pub host: String,
    /// Port.
    pub port: u16,
}
