//! Converts Strimzi's listeners: a list, or before v1beta2 the three fields `plain`, `tls` and `external`.

use milena_admin::jaas_options;
use serde_json::{Value, json};

use super::{Object, exposure::Exposure, groups_claim, routes};
use crate::{
    listeners::{ANY_AUDIENCE, Listener, oauth},
    objects::{Target, compact, set},
    secrets::Secrets,
    tree::Field,
};

/// The fixed listeners of old Strimzi versions: name, port, and whether TLS is on by default.
const FIXED: &[(&str, u16, bool)] = &[("plain", 9092, false), ("tls", 9093, true), ("external", 9094, true)];
const TYPES: &[&str] =
    &["internal", "cluster-ip", "nodeport", "loadbalancer", "route", "tlsroute", "ingress"];

/// The config key of a custom listener that holds Strimzi's OAuth options.
const OAUTH_MODULE: &str = "oauthbearer.sasl.jaas.config";
const NO_CLAIM_CHECK: &str =
    "Milena does not support custom claim checks, and dropping the check would accept more tokens";

/// The Strimzi Kafka, its target KafkaCluster and the other inputs that converting its listeners needs.
pub(crate) struct Context<'a, 'b> {
    pub kafka: &'b Object<'a>,
    pub cluster: &'b Target<'a>,
    /// The `template` fields of the Kafka and its node pools.
    pub templates: Vec<Field<'a>>,
    pub secrets: &'b mut Secrets<'a>,
}

impl<'a> Context<'a, '_> {
    /// Returns the Strimzi listeners whose authentication Milena supports. The generated KafkaMirror can use
    /// any of them to connect to the Strimzi cluster, even a listener that the new KafkaCluster omits.
    pub(crate) fn listeners(&mut self, all: Field<'a>) -> Vec<Listener<'a>> {
        if !all.is_list() {
            let given = FIXED.iter().filter(|(name, ..)| all.get(name).is_given());
            return given
                .filter_map(|(name, port, tls)| self.listener(all.get(name), name, *port, *tls))
                .collect();
        }
        let listener = |field: Field<'a>| {
            let port = field.get("port").number(1..=65_535).and_then(|port| u16::try_from(port).ok());
            let Some((name, port)) = field.get("name").text().zip(port) else {
                return field.reject("a listener requires a name and a port");
            };
            self.listener(field, name, port, false)
        };
        all.items().into_iter().filter_map(listener).collect()
    }

    fn listener(&mut self, field: Field<'a>, name: &str, port: u16, usual_tls: bool) -> Option<Listener<'a>> {
        let tls = field.get("tls").flag().unwrap_or(usual_tls || field.get("tls").is_given());
        let kind = field.get("type").one_of(TYPES).unwrap_or("internal");
        let outside = match kind {
            "internal" | "cluster-ip" => None,
            "nodeport" | "loadbalancer" => Some(kind),
            "route" | "tlsroute" if tls => Some(kind),
            _ => {
                field.get("type").remark("converted to type internal, because Milena routes only TLS, and not through an Ingress: use \
                     type tlsroute or loadbalancer to expose the listener");
                None
            }
        };
        let authentication = match self.authentication(field.get("authentication"), tls) {
            Ok(authentication) => authentication,
            // Drop the whole listener, because without its authentication it would be open to everyone.
            Err(why) => return field.reject(why),
        };
        if authentication.is_null() && field.get("networkPolicyPeers").is_given() {
            field.leave_out(
                "this listener has no authentication and relies on networkPolicyPeers, which is not \
                 converted: set the Helm value networkPolicy.clients, then add the listener to the \
                 KafkaCluster",
            );
        }
        let exposure = outside.map_or(Ok(Exposure::default()), |_| Exposure::read(field, &self.templates));
        let exposure = exposure.map_err(|why| field.leave_out(why)).unwrap_or_default();
        let mut configuration = self.configuration(field, kind, tls, &exposure);
        match outside {
            Some("route" | "tlsroute") => {
                let moved_from =
                    self.kafka.namespace.filter(|_| self.kafka.namespace != self.cluster.namespace);
                if let Err(why) =
                    routes::convert(field, kind, &self.templates, moved_from, &mut configuration)
                {
                    field.leave_out(why);
                }
            }
            _ => field
                .at("configuration.bootstrap.host")
                .leave_out("this host name points to Strimzi's brokers while both clusters run"),
        }
        Some(Listener { field, name: name.to_owned(), port, outside, tls, authentication, configuration })
    }

    fn authentication(&mut self, field: Field<'a>, tls: bool) -> Result<Value, &'static str> {
        match field.get("type").text() {
            None if !field.is_given() => Ok(Value::Null),
            Some("scram-sha-512") => Ok(json!({ "type": "scram-sha-512" })),
            Some("tls") if tls => {
                let trusted = json!({ "secretName": self.clients_ca_secret(field), "certificate": "ca.crt" });
                Ok(json!({ "type": "tls", "tlsTrustedCertificates": [trusted] }))
            }
            Some("tls") => Err("TLS client authentication requires tls: true"),
            Some("oauth") => self.oauth(field, tls),
            Some("custom") if field.get("listenerConfig").get(OAUTH_MODULE).is_given() => {
                custom_oauth(field, tls)
            }
            _ => Err(
                "the authentication type must be scram-sha-512, tls or oauth; Milena cannot load Java classes",
            ),
        }
    }

    /// Returns the name of the Secret with the CA that signed the existing user certificates.
    fn clients_ca_secret(&mut self, field: Field<'_>) -> String {
        let (from, to) = (self.kafka.namespace, self.cluster.namespace);
        let name = format!("{}-clients-ca-cert", self.kafka.name);
        self.secrets.copy(from, &name, &["ca.crt"], to).unwrap_or_else(|| {
            field.remark(format!(
                "user certificates are verified with the CA in Strimzi's Secret {name}, which is deleted \
                 with the Strimzi Kafka: add that Secret to the input, so that it is copied"
            ));
            name
        })
    }

    fn oauth(&mut self, field: Field<'a>, tls: bool) -> Result<Value, &'static str> {
        if field.get("customClaimCheck").is_given() {
            return Err(NO_CLAIM_CHECK);
        }
        let text = |name| field.get(name).text();
        let mut way = oauth(text("validIssuerUri"), text("jwksEndpointUri"), text("userNameClaim"), tls)?;
        match field.get("checkAudience").flag() {
            Some(true) => set(Some(&mut way), "audience", json!(field.get("clientId").text_up_to(1024))),
            _ => field.remark(ANY_AUDIENCE),
        }
        match text("groupsClaim").map(groups_claim::convert) {
            Some(None) => field.get("groupsClaim").leave_out(groups_claim::UNSUPPORTED),
            path => set(Some(&mut way), "groupsClaim", json!(path)),
        }
        set(Some(&mut way), "groupsClaimDelimiter", json!(field.get("groupsClaimDelimiter").text_up_to(8)));
        let seconds = field.get("maxSecondsWithoutReauthentication").number(1..=i32::MAX.into());
        set(Some(&mut way), "maxSecondsWithoutReauthentication", json!(seconds));
        let (from, to) = (self.kafka.namespace, self.cluster.namespace);
        let mut trusted = Vec::new();
        for (name, key) in trusted_certificates(field.get("tlsTrustedCertificates"), from, self.secrets) {
            self.secrets.keep(from, name, to);
            trusted.push(json!({ "secretName": name, "certificate": key }));
        }
        set(Some(&mut way), "tlsTrustedCertificates", trusted.into());
        Ok(way)
    }

    fn configuration(
        &mut self,
        listener: Field<'a>,
        kind: &str,
        tls: bool,
        exposure: &Exposure<'_>,
    ) -> Value {
        let field = listener.get("configuration");
        let own = field.get("brokerCertChainAndKey");
        let certificate = match own.get("secretName").text_up_to(253) {
            Some(name) if tls => {
                self.secrets.keep(self.kafka.namespace, name, self.cluster.namespace);
                own.remark("this certificate must also cover the addresses of the Milena brokers");
                let (certificate, key) =
                    (own.get("certificate").text_up_to(253), own.get("key").text_up_to(253));
                Some(compact(json!({ "secretName": name, "certificate": certificate, "key": key })))
            }
            _ => {
                own.reject("a custom broker certificate requires a secretName, and tls: true on the listener")
            }
        };
        let bootstrap = field.get("bootstrap");
        let names = bootstrap.get("alternativeNames").texts().into_iter();
        let names: Vec<_> =
            names.chain(listener.at("overrides.bootstrap.address").text()).take(100).collect();
        let only = |name: &str, kinds: &[&str]| {
            if kinds.contains(&kind) { field.get(name) } else { Field::default() }
        };
        if kind != "loadbalancer" && !exposure.source_ranges.is_empty() {
            listener
                .remark("loadBalancerSourceRanges is omitted, because only type loadbalancer can enforce it");
        }
        let families =
            field.get("ipFamilies").items().into_iter().filter_map(|family| family.one_of(&["IPv4", "IPv6"]));
        compact(json!({
            "brokerCertChainAndKey": certificate,
            "bootstrap": compact(json!({ "alternativeNames": names, "annotations": exposure.annotations })),
            "loadBalancerSourceRanges": (kind == "loadbalancer").then_some(&exposure.source_ranges),
            "loadBalancerClass": only("class", &["loadbalancer"]).text_up_to(317),
            "externalTrafficPolicy": only("externalTrafficPolicy", &["loadbalancer", "nodeport"]).one_of(&["Cluster", "Local"]),
            "ipFamilyPolicy": field.get("ipFamilyPolicy").one_of(&["SingleStack", "PreferDualStack", "RequireDualStack"]),
            "ipFamilies": families.take(2).collect::<Vec<_>>(),
        }))
    }
}

/// Converts OAuth configured as a `custom` listener, because Strimzi `v1` has no `oauth` type.
fn custom_oauth(field: Field<'_>, tls: bool) -> Result<Value, &'static str> {
    let config = field.get("listenerConfig");
    let module = config.get(OAUTH_MODULE);
    let options = jaas_options(module.text().unwrap_or_default())
        .map_err(|_| "the listener's oauthbearer.sasl.jaas.config cannot be parsed")?;
    let option = |name: &str| options.get(&format!("oauth.{name}")).map(String::as_str);
    if option("custom.claim.check").is_some() {
        return Err(NO_CLAIM_CHECK);
    }
    let mut way =
        oauth(option("valid.issuer.uri"), option("jwks.endpoint.uri"), option("username.claim"), tls)?;
    match option("client.id").filter(|_| option("check.audience") == Some("true")) {
        Some(audience) => set(Some(&mut way), "audience", audience.into()),
        None => module.remark(ANY_AUDIENCE),
    }
    match option("groups.claim").map(groups_claim::convert) {
        Some(None) => module.leave_out_part("oauth.groups.claim", groups_claim::UNSUPPORTED),
        path => set(Some(&mut way), "groupsClaim", json!(path)),
    }
    let delimiter = option("groups.claim.delimiter").filter(|text| (1..=8).contains(&text.len()));
    set(Some(&mut way), "groupsClaimDelimiter", json!(delimiter));
    for name in options.keys().filter_map(|name| name.strip_prefix("oauth.")) {
        match name {
            "valid.issuer.uri" | "jwks.endpoint.uri" | "username.claim" | "client.id" | "check.audience"
            | "groups.claim" => {}
            "groups.claim.delimiter" if delimiter.is_some() => {}
            _ if name.starts_with("ssl.") => {
                module.leave_out_part("oauth.ssl.*", "set the issuer's CA in tlsTrustedCertificates")
            }
            _ => module.leave_out_part(&format!("oauth.{name}"), "Milena has no equivalent"),
        }
    }
    if way.to_string().contains("${") {
        module.remark("config providers (${…}) are not supported: use the literal value");
    }
    field.get("sasl").take();
    config.get("oauthbearer.sasl.server.callback.handler.class").take();
    if config.get("sasl.enabled.mechanisms").text().is_some_and(|names| names.contains(',')) {
        config
            .get("sasl.enabled.mechanisms")
            .remark("a Milena listener has one SASL mechanism; using OAUTHBEARER");
    }
    Ok(way)
}

/// Returns the Secret name and key of each trusted certificate in a Strimzi list. Each list item names a
/// Secret, and either one key (`certificate`) or a key `pattern`.
pub(crate) fn trusted_certificates<'a>(
    list: Field<'a>,
    namespace: Option<&str>,
    secrets: &Secrets<'a>,
) -> Vec<(&'a str, String)> {
    let mut all = Vec::new();
    for item in list.items() {
        let Some(name) = item.get("secretName").text_up_to(253) else {
            item.leave_out("secretName is missing");
            continue;
        };
        if let Some(key) = item.get("certificate").text_up_to(253) {
            all.push((name, key.to_owned()));
            continue;
        }
        let pattern = item.get("pattern").text().unwrap_or("*.crt");
        let (begin, end) = pattern.split_once('*').unwrap_or((pattern, ""));
        let keys = secrets.take(namespace, name, &[]).into_iter().flat_map(|given| given.data.keys());
        let before = all.len();
        all.extend(
            keys.filter(|key| key.starts_with(begin) && key.ends_with(end)).map(|key| (name, key.clone())),
        );
        if all.len() == before {
            item.get("pattern").remark("Milena requires a key name instead of a pattern: assuming ca.crt");
            all.push((name, "ca.crt".to_owned()));
        }
    }
    all.truncate(16);
    all
}
