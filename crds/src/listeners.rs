//! Client listeners: `spec.listeners` of a KafkaCluster, whose fields follow Strimzi's, and the resolved form
//! that brokers receive.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An endpoint on every broker, with its own encryption and authentication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Name of the listener: lowercase letters and digits.
    #[schemars(length(min = 1, max = 11), regex(pattern = "^[a-z0-9]+$"))]
    pub name: String,
    /// Port inside the Kubernetes cluster. Must be unique among the listeners.
    #[schemars(range(min = 1024, max = 65535))]
    pub port: u16,
    /// How the listener is exposed.
    #[serde(rename = "type", default)]
    pub kind: ListenerType,
    /// Whether connections use TLS.
    #[serde(default)]
    pub tls: bool,
    /// How clients authenticate. If omitted, clients are anonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<ListenerAuthentication>,
    /// Custom certificates and addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<ListenerConfiguration>,
}

/// How a listener is exposed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ListenerType {
    /// Inside the Kubernetes cluster only.
    #[default]
    Internal,
    /// Externally, through one node port per broker.
    NodePort,
    /// Externally, through one load balancer with a port per broker.
    LoadBalancer,
    /// Externally, through a Gateway API gateway with a host name per broker. Requires TLS.
    TlsRoute,
    /// Externally, through OpenShift's router with a host name per broker. Requires TLS.
    Route,
}

impl ListenerType {
    /// Returns whether clients reach all brokers at one address, which routes by TLS server name.
    #[must_use]
    pub fn is_routed(self) -> bool {
        matches!(self, Self::TlsRoute | Self::Route)
    }
}

/// How clients authenticate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerAuthentication {
    /// Authentication mechanism.
    #[serde(rename = "type")]
    pub kind: AuthenticationType,
    /// For types `serviceaccount` and `oauth`: the audience that tokens must have. If omitted, the audience
    /// is `milena`, and `oauth` also accepts tokens without an audience.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub audience: Option<String>,
    /// For type `oauth`: the URL of the token issuer. Its keys are found through OpenID Connect Discovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub valid_issuer_uri: Option<String>,
    /// For type `oauth`: the URL of the issuer's keys (JWKS), if the issuer lacks OpenID Connect Discovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub jwks_endpoint_uri: Option<String>,
    /// For type `oauth`: the token claim that contains the user name. Default: `sub`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub user_name_claim: Option<String>,
    /// For type `oauth`: the token claim that lists the user's groups, such as `groups` or
    /// `realm_access.roles`. ACLs name them as `Group:NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub groups_claim: Option<String>,
    /// For type `oauth`: the separator of group names if the claim is a string. Default: a comma.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 8))]
    pub groups_claim_delimiter: Option<String>,
    /// For type `oauth`: the CAs to trust for the issuer's HTTPS endpoint, by default the standard root CAs.
    /// For type `tls`: the CAs to trust for client certificates, in addition to the cluster's own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub tls_trusted_certificates: Vec<CertificateSecret>,
    /// For type `tls`: rules that map a certificate's subject to a user name (ssl.principal.mapping.rules).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 8192))]
    pub principal_mapping_rules: Option<String>,
    /// For types `plain`, `serviceaccount` and `oauth`: allows passwords and tokens on a listener without
    /// TLS. Anyone on the network path can then read them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_plain_text: bool,
    /// Seconds after which a client must re-authenticate (connections.max.reauth.ms). It also must when its
    /// token expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_seconds_without_reauthentication: Option<i32>,
}

impl ListenerAuthentication {
    /// Creates the configuration for a mechanism, with default options.
    pub fn by(kind: AuthenticationType) -> Self {
        Self {
            kind,
            audience: None,
            valid_issuer_uri: None,
            jwks_endpoint_uri: None,
            user_name_claim: None,
            groups_claim: None,
            groups_claim_delimiter: None,
            tls_trusted_certificates: Vec::new(),
            principal_mapping_rules: None,
            allow_plain_text: false,
            max_seconds_without_reauthentication: None,
        }
    }
}

/// An authentication mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthenticationType {
    /// SASL/OAUTHBEARER with a Kubernetes ServiceAccount token.
    #[serde(rename = "serviceaccount")]
    ServiceAccount,
    /// SASL/OAUTHBEARER with a token from an OAuth provider.
    #[serde(rename = "oauth")]
    OAuth,
    /// SASL/SCRAM-SHA-512. The password is never sent.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// SASL/SCRAM-SHA-256. The password is never sent.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// SASL/PLAIN. Requires TLS.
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
    /// The brokers' certificate and key, for example from cert-manager. Default: a certificate from the
    /// cluster CA, whose own certificate is in the ConfigMap `<cluster>-ca`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_cert_chain_and_key: Option<CertificateAndKeySecret>,
    /// Options for the bootstrap address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapOptions>,
    /// Addresses of individual brokers, if the operator cannot discover them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["broker"]))]
    pub brokers: Vec<BrokerAddress>,
    /// For a `tlsroute` or `route` listener: the brokers' host names, such as `kafka-{nodeId}.example.com`.
    /// `{nodeId}` is the broker id, and `{nodePodName}` is the name of its pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub host_template: Option<String>,
    /// For a `tlsroute` or `route` listener: the port of the gateway or router. Default: 443.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub advertised_port: Option<u16>,
    /// For a `tlsroute` listener: the Gateways that the routes attach to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub parent_refs: Vec<ParentReference>,
    /// For a `tlsroute` or `route` listener: labels of all routes, for example to select a router shard.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub route_labels: BTreeMap<String, String>,
    /// For a `loadbalancer` listener: CIDRs that clients may connect from, such as `203.0.113.0/24`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub load_balancer_source_ranges: Vec<String>,
    /// For a `loadbalancer` listener: the load balancer class, for example service.k8s.aws/nlb.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// For a `nodeport` or `loadbalancer` listener: the externalTrafficPolicy of its Services. `Local`
    /// preserves client addresses, and gives a `loadbalancer` listener one load balancer per broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["Cluster", "Local"]))]
    pub external_traffic_policy: Option<String>,
    /// Whether the listener's Services are dual-stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["SingleStack", "PreferDualStack", "RequireDualStack"]))]
    pub ip_family_policy: Option<String>,
    /// IP families in order of preference: IPv4, IPv6.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2), inner(regex(pattern = "^IPv[46]$")))]
    pub ip_families: Vec<String>,
}

/// Options for the bootstrap address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapOptions {
    /// For a `tlsroute` or `route` listener: the bootstrap host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub host: Option<String>,
    /// Additional host names and IP addresses for the brokers' certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub alternative_names: Vec<String>,
    /// For a `nodeport` listener: the bootstrap node port. Default: assigned by Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<u16>,
    /// Annotations of the Services or routes, for example to configure a load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// A Gateway, or one of its listeners, as in a TLSRoute's spec.parentRefs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ParentReference {
    /// Name of the Gateway.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Namespace of the Gateway. Default: the KafkaCluster's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Name of the Gateway's listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
    /// Port of the Gateway's listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// API group of the parent. Default: gateway.networking.k8s.io.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Kind of the parent. Default: Gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
}

/// The state of one TLSRoute or OpenShift Route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RouteStatus {
    /// TLSRoute or Route.
    pub kind: String,
    /// Name of the route.
    pub name: String,
    /// The route's host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Whether the gateway or router has accepted the route.
    pub accepted: bool,
    /// Why the route is not accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Where clients reach one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerAddress {
    /// Broker id.
    #[schemars(range(min = 0))]
    pub broker: i32,
    /// For a `tlsroute` or `route` listener: the broker's host name. Overrides hostTemplate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub host: Option<String>,
    /// The host advertised to clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub advertised_host: Option<String>,
    /// The port advertised to clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub advertised_port: Option<u16>,
    /// For a `nodeport` listener: the broker's node port. Default: assigned by Kubernetes.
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
    /// The Secret key that contains the PEM certificates.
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
    /// The Secret key that contains the PEM certificate chain.
    #[serde(default = "tls_crt")]
    #[schemars(length(min = 1, max = 253))]
    pub certificate: String,
    /// The Secret key that contains the PEM private key.
    #[serde(default = "tls_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// Returns the Secret key under which cert-manager and `kubectl create secret tls` store a certificate.
fn tls_crt() -> String {
    "tls.crt".to_owned()
}

fn tls_key() -> String {
    "tls.key".to_owned()
}

/// A cluster's listeners, with the certificates and addresses that brokers need to serve them. The operator
/// writes them as JSON to the Secret [`crate::names::listeners_secret`]. Brokers watch the Secret and apply
/// changes without a restart.
///
/// If `spec.listeners` is removed, the Secret remains without the JSON document. Brokers serve plaintext on
/// port 9092 only in that case, or if the cluster never had listeners. If the Secret is missing for another
/// reason, it was deleted by mistake, and brokers must not fall back to the plaintext port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServedListeners {
    /// The listeners.
    pub listeners: Vec<ServedListener>,
}

/// Key of the Secret with the listeners as JSON.
pub const LISTENERS_KEY: &str = "listeners.json";

/// A listener with everything that a broker needs to serve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServedListener {
    /// Name of the listener.
    pub name: String,
    /// The port on which brokers listen.
    pub port: u16,
    /// TLS configuration, or `None` for plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerCertificate>,
    /// How clients authenticate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<ListenerAuthentication>,
    /// For OAuth authentication: the PEM certificates to trust for the token issuer's HTTPS endpoint, read
    /// from `tlsTrustedCertificates`. The CAs for client certificates are in the `tls` field instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_authorities: Option<String>,
    /// Advertised address by broker id. A broker without an entry is advertised at the address that the
    /// client connected to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<i32, HostPort>,
}

impl ServedListener {
    /// Returns the `security.protocol` that clients must use.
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

/// A broker's TLS certificate and key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerCertificate {
    /// Certificate chain in PEM.
    pub certificate: String,
    /// Private key in PEM.
    pub key: String,
    /// PEM CAs for client certificates. If `None`, no client certificate is requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_authorities: Option<String>,
}

impl std::fmt::Debug for ServerCertificate {
    /// Omits the key so that it cannot leak into logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServerCertificate").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// An advertised address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// Host name or IP address. Empty means the address that the client connected to.
    pub host: String,
    /// Port.
    pub port: u16,
}
