//! Selects the source of credentials. Does no I/O.

use std::{collections::BTreeMap, net::IpAddr};

use hyper::Uri;

use super::profile;

/// The environment variables that are not empty, by uppercase name.
pub(crate) type Variables = BTreeMap<String, String>;

/// The hosts, besides loopback addresses, that may serve container credentials without TLS.
const CONTAINER_HOSTS: [&str; 4] = ["localhost", "169.254.170.2", "169.254.170.23", "fd00:ec2::23"];
const EXPORT_ADVICE: &str = "run `eval \"$(aws configure export-credentials --format env)\"` first";

#[cfg_attr(test, derive(Debug))]
pub(crate) enum Source {
    Keys { id: String, secret: String, token: Option<String> },
    WebIdentity { endpoint: String, role: String, session: String, token_file: String },
    Container { url: String, token_file: Option<String>, token: Option<String> },
    Instance { endpoint: String, allows_v1: bool },
}

impl Source {
    /// Returns the first configured source, in the order of the SDKs for Go and Java. An incomplete configuration
    /// is an error, because the next source would be another identity.
    pub(crate) fn select(
        variables: &Variables,
        region: &str,
        read: impl Fn(&str) -> Option<milena_text::Text>,
    ) -> Result<Source, String> {
        let var = |name: &str| variables.get(name).cloned();
        let is = |name, value| var(name).is_some_and(|set| set.eq_ignore_ascii_case(value));
        let web_identity = |token_file, role: Option<String>, session: Option<String>| {
            let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
            Ok(Source::WebIdentity {
                endpoint: var("AWS_ENDPOINT_URL_STS")
                    .unwrap_or_else(|| format!("https://sts.{region}.{domain}")),
                role: role.ok_or("a web identity token requires AWS_ROLE_ARN, or role_arn in a profile")?,
                session: session.unwrap_or_else(|| "WebIdentitySession".to_owned()),
                token_file,
            })
        };

        let token = var("AWS_SESSION_TOKEN").or_else(|| var("AWS_TOKEN"));
        if let Some(keys) = keys(var("AWS_ACCESS_KEY_ID"), var("AWS_SECRET_ACCESS_KEY"), token) {
            return keys;
        }
        if let Some(token_file) = var("AWS_WEB_IDENTITY_TOKEN_FILE") {
            return web_identity(token_file, var("AWS_ROLE_ARN"), var("AWS_ROLE_SESSION_NAME"));
        }

        let file = |variable, default: &str| {
            let path = var(variable).unwrap_or_else(|| default.to_owned());
            match path.strip_prefix("~/") {
                Some(path) => read(&format!("{}/{path}", var("HOME")?)),
                None => read(&path),
            }
        };
        let name = var("AWS_PROFILE").or_else(|| var("AWS_DEFAULT_PROFILE"));
        let profile = profile::find(
            name.as_deref().unwrap_or("default"),
            &file("AWS_CONFIG_FILE", "~/.aws/config").unwrap_or_default(),
            &file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials").unwrap_or_default(),
        )?;
        let property = |key: &str| profile.as_ref()?.get(key).cloned();
        if let Some(token_file) = property("web_identity_token_file") {
            return web_identity(token_file, property("role_arn"), property("role_session_name"));
        }
        let keys = keys(
            property("aws_access_key_id"),
            property("aws_secret_access_key"),
            property("aws_session_token"),
        );
        if let (Some(keys), None) = (keys, property("role_arn")) {
            return keys;
        }
        let unsupported = ["role_arn", "credential_process", "sso_session", "sso_start_url", "login_session"];
        if let Some(key) = unsupported.into_iter().find(|key| property(key).is_some()) {
            return Err(format!("{key} in an AWS profile is not supported: {EXPORT_ADVICE}"));
        }

        let relative =
            var("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| format!("http://169.254.170.2{path}"));
        if let Some(url) = relative.or_else(|| var("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
            check_container_url(&url)?;
            let token_file = var("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
            return Ok(Source::Container {
                url,
                token_file,
                token: var("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            });
        }

        if let (Some(name), None) = (name, &profile) {
            return Err(format!("there is no AWS profile {name}: check AWS_PROFILE"));
        }
        if is("AWS_EC2_METADATA_DISABLED", "true") {
            return Err("none are configured, and AWS_EC2_METADATA_DISABLED is set: give the pod an IAM role or access keys".to_owned());
        }
        let default = if is("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6") {
            "http://[fd00:ec2::254]"
        } else {
            "http://169.254.169.254"
        };
        let endpoint = var("AWS_METADATA_ENDPOINT")
            .or_else(|| var("AWS_EC2_METADATA_SERVICE_ENDPOINT"))
            .or_else(|| property("ec2_metadata_service_endpoint"));
        Ok(Source::Instance {
            endpoint: endpoint.as_deref().unwrap_or(default).trim_end_matches('/').to_owned(),
            allows_v1: !is("AWS_EC2_METADATA_V1_DISABLED", "true") && !is("AWS_IMDSV1_FALLBACK", "false"),
        })
    }
}

fn keys(id: Option<String>, secret: Option<String>, token: Option<String>) -> Option<Result<Source, String>> {
    match (id, secret) {
        (None, None) => None,
        (Some(id), Some(secret)) => Some(Ok(Source::Keys { id, secret, token })),
        _ => Some(Err("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together".to_owned())),
    }
}

/// Rejects a URL that would send the authorization token and the credentials over a network in plain text.
fn check_container_url(url: &str) -> Result<(), String> {
    let uri = url.parse::<Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = CONTAINER_HOSTS.contains(&host) || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if is_local || uri.scheme_str() == Some("https") {
        return Ok(());
    }
    Err("AWS_CONTAINER_CREDENTIALS_FULL_URI must use HTTPS, a loopback address, or the address of the ECS or EKS agent".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "[profile sso]\nsso_session = a\n[profile role]\nrole_arn = a\n[profile region]\nregion = a\n\
                          [profile keys]\naws_access_key_id = overridden";
    const CREDENTIALS: &str = "[keys] # a\r\naws_access_key_id = stored ; b\r\n#role_arn = c\r\nAWS_SECRET_ACCESS_KEY=d\r\n\
                               [role]\naws_access_key_id = a\naws_secret_access_key = b";

    /// Describes the source for variables that are given without the prefix `AWS_`.
    fn select(variables: &str) -> String {
        let pairs = variables.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        let mut variables: Variables =
            pairs.map(|(name, value)| (format!("AWS_{name}"), value.to_owned())).collect();
        variables.insert("HOME".to_owned(), "/home".to_owned());
        let files = BTreeMap::from([("/home/.aws/config", CONFIG), ("/home/.aws/credentials", CREDENTIALS)]);
        format!(
            "{:?}",
            Source::select(&variables, "cn-north-1", |path| files
                .get(path)
                .map(|text| milena_text::decode(text.as_bytes())))
        )
    }

    #[test]
    fn latin1_is_accepted_only_in_comments() {
        let variables = Variables::from([("AWS_CONFIG_FILE".to_owned(), "config".to_owned())]);
        let select = |secret: &[u8]| {
            let file =
                [b"# f\xfcr\n[default]\naws_access_key_id = a\naws_secret_access_key = ", secret].concat();
            Source::select(&variables, "eu-west-1", |_| Some(milena_text::decode(&file))).map(drop)
        };
        assert_eq!(select(b"b # f\xfcr"), Ok(()));
        let error = select(b"f\xfcr").unwrap_err();
        assert!(error.contains("line 4") && error.ends_with("save as UTF-8"), "{error}");
    }

    #[test]
    fn each_source_overrides_those_before_it() {
        let mut all = String::new();
        for (variables, expected) in [
            ("PROFILE=region", "http://169.254.169.254"),
            ("EC2_METADATA_SERVICE_ENDPOINT_MODE=ipv6", "http://[fd00:ec2::254]"),
            ("EC2_METADATA_SERVICE_ENDPOINT=http://node/", "http://node"),
            ("CONTAINER_CREDENTIALS_FULL_URI=http://[fd00:ec2::23]/v1", "http://[fd00:ec2::23]/v1"),
            ("CONTAINER_CREDENTIALS_RELATIVE_URI=/task", "http://169.254.170.2/task"),
            ("PROFILE=keys", "stored"),
            ("WEB_IDENTITY_TOKEN_FILE=a ROLE_ARN=b", "https://sts.cn-north-1.amazonaws.com.cn"),
            ("ACCESS_KEY_ID=exported SECRET_ACCESS_KEY=a", "exported"),
        ] {
            all = format!("{all} {variables}");
            assert!(select(&all).contains(&format!("{expected:?}")), "{}", select(&all));
        }
    }

    #[test]
    fn unusable_configuration_never_selects_the_node_role() {
        for variables in [
            "ACCESS_KEY_ID=a",
            "SECRET_ACCESS_KEY=a",
            "WEB_IDENTITY_TOKEN_FILE=a",
            "PROFILE=missing",
            "PROFILE=sso",
            "PROFILE=role",
            "CONTAINER_CREDENTIALS_FULL_URI=http://remote.example",
            "EC2_METADATA_DISABLED=TRUE",
        ] {
            assert!(select(variables).starts_with("Err"), "{variables}");
        }
    }
}
