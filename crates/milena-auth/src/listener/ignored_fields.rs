//! Finds listener fields that do not apply to the listener's type. Many of them look like restrictions.
//!
//! They are reported and not rejected, so that existing clusters keep their listeners. The structs are
//! destructured completely, so that a new field does not compile until it is classified here.

use milena_crds::listeners::{
    AuthenticationType, BootstrapOptions, Listener, ListenerAuthentication, ListenerConfiguration,
    ListenerType,
};

/// Returns a message for each field that is set but has no effect.
#[must_use]
pub fn ignored_fields(listeners: &[Listener]) -> Vec<String> {
    let mut messages = Vec::new();
    let internal = listeners.iter().filter(|listener| listener.kind == ListenerType::Internal);
    let shared = internal
        .filter_map(|listener| listener.configuration.as_ref())
        .find(|options| options.ip_family_policy.is_some() || !options.ip_families.is_empty());
    for listener in listeners {
        let mut report = Report { listener, messages: &mut messages };
        if let Some(options) = &listener.configuration {
            report.check_configuration(options, shared);
        }
        if let Some(authentication) = &listener.authentication {
            report.check_authentication(authentication);
        }
    }
    messages
}

struct Report<'a> {
    listener: &'a Listener,
    messages: &'a mut Vec<String>,
}

impl Report<'_> {
    /// Reports the fields that are set, unless their requirement is met.
    fn require(&mut self, requirement: &str, is_met: bool, fields: &[(&str, bool)]) {
        let name = &self.listener.name;
        for (field, _) in fields.iter().filter(|(_, is_set)| *is_set && !is_met) {
            self.messages.push(format!("listener {name}: {field} has no effect without {requirement}"));
        }
    }

    /// `shared` is the configuration that selects the IP families of the Services that listeners share.
    fn check_configuration(
        &mut self,
        options: &ListenerConfiguration,
        shared: Option<&ListenerConfiguration>,
    ) {
        let ListenerConfiguration {
            broker_cert_chain_and_key: _,
            bootstrap,
            brokers,
            host_template,
            advertised_port,
            parent_refs,
            route_labels,
            load_balancer_source_ranges,
            load_balancer_class,
            external_traffic_policy,
            ip_family_policy,
            ip_families,
        } = options;
        let BootstrapOptions { host, alternative_names: _, node_port, annotations } =
            bootstrap.clone().unwrap_or_default();
        let kind = self.listener.kind;
        let has_service = matches!(kind, ListenerType::NodePort | ListenerType::LoadBalancer);
        self.require(
            "type loadbalancer",
            kind == ListenerType::LoadBalancer,
            &[
                ("loadBalancerSourceRanges", !load_balancer_source_ranges.is_empty()),
                ("loadBalancerClass", load_balancer_class.is_some()),
            ],
        );
        self.require(
            "type nodeport or loadbalancer",
            has_service,
            &[
                ("externalTrafficPolicy", external_traffic_policy.is_some()),
                ("bootstrap.nodePort", node_port.is_some()),
                ("brokers[].nodePort", brokers.iter().any(|broker| broker.node_port.is_some())),
            ],
        );
        self.require(
            "type tlsroute or route",
            kind.is_routed(),
            &[
                ("hostTemplate", host_template.is_some()),
                ("advertisedPort", advertised_port.is_some()),
                ("routeLabels", !route_labels.is_empty()),
                ("bootstrap.host", host.is_some()),
                ("brokers[].host", brokers.iter().any(|broker| broker.host.is_some())),
            ],
        );
        self.require(
            "type tlsroute",
            kind == ListenerType::TlsRoute,
            &[("parentRefs", !parent_refs.is_empty())],
        );
        self.require(
            "a type other than internal",
            kind != ListenerType::Internal,
            &[("bootstrap.annotations", !annotations.is_empty())],
        );
        let shared = shared.cloned().unwrap_or_default();
        self.require(
            "the same value on the first internal listener",
            has_service,
            &[
                (
                    "ipFamilyPolicy",
                    ip_family_policy.is_some() && *ip_family_policy != shared.ip_family_policy,
                ),
                ("ipFamilies", !ip_families.is_empty() && *ip_families != shared.ip_families),
            ],
        );
    }

    fn check_authentication(&mut self, authentication: &ListenerAuthentication) {
        use AuthenticationType::{OAuth, ServiceAccount, Tls};
        let ListenerAuthentication {
            kind,
            audience,
            valid_issuer_uri,
            jwks_endpoint_uri,
            user_name_claim,
            groups_claim,
            groups_claim_delimiter,
            tls_trusted_certificates,
            principal_mapping_rules,
            allow_plain_text: _,
            max_seconds_without_reauthentication,
        } = authentication;
        self.require(
            "authentication type oauth",
            *kind == OAuth,
            &[
                ("validIssuerUri", valid_issuer_uri.is_some()),
                ("jwksEndpointUri", jwks_endpoint_uri.is_some()),
                ("userNameClaim", user_name_claim.is_some()),
            ],
        );
        self.require(
            "authentication type oauth or serviceaccount",
            matches!(kind, OAuth | ServiceAccount),
            &[("audience", audience.is_some())],
        );
        self.require(
            "authentication type oauth or tls",
            matches!(kind, OAuth | Tls),
            &[("tlsTrustedCertificates", !tls_trusted_certificates.is_empty())],
        );
        self.require(
            "authentication type tls",
            *kind == Tls,
            &[("principalMappingRules", principal_mapping_rules.is_some())],
        );
        self.require(
            "SASL authentication",
            *kind != Tls,
            &[("maxSecondsWithoutReauthentication", max_seconds_without_reauthentication.is_some())],
        );
        self.require(
            "groupsClaim",
            groups_claim.is_some(),
            &[("groupsClaimDelimiter", groups_claim_delimiter.is_some())],
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn is_reported(field: &str, listener: Value) -> bool {
        ignored_fields(&[serde_json::from_value(listener).unwrap()]).concat().contains(field)
    }

    #[test]
    fn configuration_of_another_type_is_reported() {
        for (field, value, applies_to) in [
            ("loadBalancerSourceRanges", json!(["10.0.0.0/8"]), &["loadbalancer"][..]),
            ("externalTrafficPolicy", json!("Local"), &["loadbalancer", "nodeport"]),
            ("routeLabels", json!({ "router": "private" }), &["route", "tlsroute"]),
            ("parentRefs", json!([{ "name": "private" }]), &["tlsroute"]),
            ("ipFamilies", json!(["IPv6"]), &["internal", "loadbalancer", "nodeport"]),
        ] {
            for kind in ["internal", "loadbalancer", "nodeport", "route", "tlsroute"] {
                let listener =
                    json!({ "name": "a", "port": 9094, "type": kind, "configuration": { field: value } });
                assert_eq!(is_reported(field, listener), !applies_to.contains(&kind), "{field} on {kind}");
            }
        }
    }

    #[test]
    fn authentication_field_of_another_type_is_reported() {
        for (field, value, applies_to) in [
            ("validIssuerUri", json!("https://a"), &["oauth"][..]),
            ("audience", json!("a"), &["oauth", "serviceaccount"]),
            ("maxSecondsWithoutReauthentication", json!(1), &["oauth", "serviceaccount", "plain"]),
        ] {
            for kind in ["oauth", "serviceaccount", "plain", "tls"] {
                let listener =
                    json!({ "name": "a", "port": 9094, "authentication": { "type": kind, field: value } });
                assert_eq!(is_reported(field, listener), !applies_to.contains(&kind), "{field} on {kind}");
            }
        }
    }
}
