//! Validates a listener's authentication config, and finds fields that have no effect.

mod ignored_fields;

use milena_crds::listeners::{AuthenticationType, ListenerAuthentication};

use crate::certificate::MappingRules;

pub use ignored_fields::ignored_fields;

/// Validates a listener's authentication config. `is_encrypted` is whether the listener uses TLS.
///
/// # Errors
/// Returns a message that describes the problem and how to fix it.
pub fn check(config: &ListenerAuthentication, is_encrypted: bool) -> Result<(), String> {
    match config.kind {
        AuthenticationType::ScramSha256 | AuthenticationType::ScramSha512 => {}
        AuthenticationType::Tls if !is_encrypted => {
            return Err(
                "type: tls requires tls: true, because client certificates are part of the TLS handshake"
                    .to_owned(),
            );
        }
        _ if !is_encrypted && !config.allow_plain_text => {
            return Err(
                "passwords and tokens would be sent in plain text: set tls: true, or allowPlainText: true \
                        if the network is trusted"
                    .to_owned(),
            );
        }
        _ => {}
    }
    if config.kind == AuthenticationType::OAuth {
        match (&config.jwks_endpoint_uri, &config.valid_issuer_uri) {
            // With a `jwksEndpointUri`, the broker never contacts the issuer, so the issuer's name need not
            // be an HTTPS URI.
            (Some(keys), _) => check_https("jwksEndpointUri", keys)?,
            (None, Some(issuer)) => check_https("validIssuerUri", issuer)?,
            (None, None) => {
                return Err(
                    "type: oauth requires validIssuerUri or jwksEndpointUri to verify tokens".to_owned()
                );
            }
        }
    }
    if let Some(claim) = &config.groups_claim {
        if config.kind != AuthenticationType::OAuth {
            return Err("groupsClaim requires type: oauth".to_owned());
        }
        if claim.is_empty() || claim.contains(['[', '*']) || claim.contains("..") {
            return Err(format!(
                "groupsClaim {claim:?} must be a claim name or a path such as realm_access.roles"
            ));
        }
    }
    if config.groups_claim_delimiter.as_ref().is_some_and(String::is_empty) {
        return Err("groupsClaimDelimiter must not be empty".to_owned());
    }
    let rules = config.principal_mapping_rules.as_deref().map(MappingRules::parse).transpose();
    rules.map(drop).map_err(|error| format!("principalMappingRules: {error}"))
}

/// Requires an HTTPS URI, because an attacker who can modify an issuer's keys in transit can impersonate any
/// user.
///
/// # Errors
/// Fails if the URI has another scheme.
pub fn check_https(name: &str, uri: &str) -> Result<(), String> {
    let is_https = uri.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("https://"));
    if is_https { Ok(()) } else { Err(format!("{name} {uri:?} must start with https://")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_auth_config_is_rejected() {
        let check = |text: &str, is_encrypted| {
            let config: ListenerAuthentication = serde_json::from_str(text).unwrap();
            check(&config, is_encrypted).err()
        };
        for (config, is_encrypted) in [
            (r#"{"type": "scram-sha-512"}"#, false),
            (r#"{"type": "plain"}"#, true),
            (r#"{"type": "plain", "allowPlainText": true}"#, false),
            (r#"{"type": "serviceaccount"}"#, true),
            (r#"{"type": "oauth", "validIssuerUri": "https://issuer"}"#, true),
            (
                r#"{"type": "oauth", "validIssuerUri": "issuer", "jwksEndpointUri": "https://issuer/keys"}"#,
                true,
            ),
            (r#"{"type": "tls", "principalMappingRules": "DEFAULT"}"#, true),
        ] {
            assert_eq!(check(config, is_encrypted), None, "{config}");
        }
        for (config, is_encrypted, why) in [
            (r#"{"type": "plain"}"#, false, "allowPlainText"),
            (r#"{"type": "serviceaccount"}"#, false, "allowPlainText"),
            (r#"{"type": "tls", "allowPlainText": true}"#, false, "tls: true"),
            (r#"{"type": "oauth"}"#, true, "to verify tokens"),
            (r#"{"type": "oauth", "validIssuerUri": "http://issuer"}"#, true, "https://"),
            (
                r#"{"type": "oauth", "validIssuerUri": "x", "jwksEndpointUri": "http://issuer"}"#,
                true,
                "jwksEndpointUri",
            ),
            (r#"{"type": "tls", "principalMappingRules": "default"}"#, true, "principalMappingRules"),
        ] {
            assert!(check(config, is_encrypted).unwrap().contains(why), "{config}");
        }
    }
}
