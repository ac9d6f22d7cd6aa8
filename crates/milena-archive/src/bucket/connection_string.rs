//! Parses `AZURE_STORAGE_CONNECTION_STRING` as the Azure portal shows it. Errors never quote it, because it
//! contains a key.

use std::collections::BTreeMap;

/// Azurite's account, with the key that Azure's documentation gives for it.
const DEVELOPMENT_ACCOUNT: &str = "devstoreaccount1";
const DEVELOPMENT_KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
const DEVELOPMENT_PORT: u16 = 10_000;

/// The Blob Storage fields of a connection string.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Connection {
    pub endpoint: String,
    pub account: Option<String>,
    pub key: Option<String>,
    pub signature: Option<String>,
}

impl Connection {
    pub(super) fn parse(text: &str) -> Result<Connection, String> {
        let wrong = |why: &str| format!("AZURE_STORAGE_CONNECTION_STRING {why}");
        let mut all = BTreeMap::new();
        for pair in text.split(';').map(str::trim).filter(|pair| !pair.is_empty()) {
            let pair = pair.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
            let (name, value) = pair
                .filter(|(_, value)| value.bytes().all(|byte| byte.is_ascii_graphic()))
                .ok_or_else(|| {
                wrong("must be a list such as AccountName=…;AccountKey=…, without spaces in its values")
            })?;
            all.insert(name.to_ascii_lowercase(), value);
        }
        let get = |name: &str| all.get(name).copied().filter(|value| !value.is_empty());
        if get("usedevelopmentstorage").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            let server =
                get("developmentstorageproxyuri").unwrap_or("http://127.0.0.1").trim_end_matches('/');
            let has_port = server.rsplit(':').next().is_some_and(|port| port.parse::<u16>().is_ok());
            let port = if has_port { String::new() } else { format!(":{DEVELOPMENT_PORT}") };
            return Ok(Connection {
                endpoint: format!("{server}{port}/{DEVELOPMENT_ACCOUNT}"),
                account: Some(DEVELOPMENT_ACCOUNT.to_owned()),
                key: Some(DEVELOPMENT_KEY.to_owned()),
                signature: None,
            });
        }
        let [account, key, signature] =
            ["accountname", "accountkey", "sharedaccesssignature"].map(|name| get(name).map(str::to_owned));
        let endpoint = match (get("blobendpoint"), &account) {
            (_, None) if key.is_some() => return Err(wrong("has an AccountKey and no AccountName")),
            (Some(endpoint), _) => endpoint.trim_end_matches('/').to_owned(),
            (None, Some(account)) => format!(
                "{}://{account}.blob.{}",
                get("defaultendpointsprotocol").unwrap_or("https").to_ascii_lowercase(),
                get("endpointsuffix").unwrap_or("core.windows.net")
            ),
            (None, None) => {
                return Err(wrong("needs AccountName, BlobEndpoint or UseDevelopmentStorage=true"));
            }
        };
        Ok(Connection { endpoint, account, key, signature })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_is_named_or_follows_from_the_account() {
        for (text, endpoint) in [
            ("AccountName=a;AccountKey=k==", "https://a.blob.core.windows.net"),
            (
                "DefaultEndpointsProtocol=http; accountname=a;EndpointSuffix=core.example;",
                "http://a.blob.core.example",
            ),
            ("BlobEndpoint=https://own.example/;SharedAccessSignature=sv=1&sig=s", "https://own.example"),
            ("UseDevelopmentStorage=true", "http://127.0.0.1:10000/devstoreaccount1"),
            (
                "UseDevelopmentStorage=True;DevelopmentStorageProxyUri=http://azurite",
                "http://azurite:10000/devstoreaccount1",
            ),
        ] {
            assert_eq!(Connection::parse(text).unwrap().endpoint, endpoint);
        }
    }

    #[test]
    fn an_error_says_what_is_missing_and_shows_no_key() {
        for (text, says) in [
            ("secret", "must be a list"),
            ("AccountName=a\nb;AccountKey=secret", "without spaces"),
            ("BlobEndpoint=https://own.example;AccountKey=secret", "no AccountName"),
            ("UseDevelopmentStorage=false;SharedAccessSignature=secret", "needs AccountName"),
        ] {
            let error = Connection::parse(text).unwrap_err();
            assert!(error.contains(says) && !error.contains("secret"), "{error}");
        }
    }
}
