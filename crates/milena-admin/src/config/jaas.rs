//! Reads SASL credentials from `sasl.jaas.config`, or from the equivalent properties of other clients.

use std::{collections::BTreeMap, iter::Peekable, str::Chars};

use super::{Issuer, Properties, Sasl};
use crate::{Error, Result};

pub(crate) fn sasl(properties: &Properties) -> Result<Sasl> {
    let options = properties.get("sasl.jaas.config").map(options).transpose()?.unwrap_or_default();
    // Default to PLAIN. Kafka defaults to GSSAPI, which this client does not support.
    let mechanism = properties.get("sasl.mechanism").unwrap_or("PLAIN").to_ascii_uppercase();
    let credentials = || {
        let say = |setting: &str, option: &str| {
            let value = properties.get(setting).or_else(|| options.get(option).map(String::as_str));
            value.map(ToOwned::to_owned)
        };
        match (say("sasl.username", "username"), say("sasl.password", "password")) {
            (Some(username), Some(password)) => Ok((username, password)),
            _ => Err(Error::Setting(format!(
                "{mechanism} requires sasl.username and sasl.password, or both in sasl.jaas.config"
            ))),
        }
    };
    match mechanism.as_str() {
        "PLAIN" => credentials().map(|(username, password)| Sasl::Plain { username, password }),
        "SCRAM-SHA-256" | "SCRAM-SHA-512" => {
            let sha512 = mechanism.ends_with("512");
            credentials().map(|(username, password)| Sasl::Scram { username, password, sha512 })
        }
        "AWS_MSK_IAM" => msk_iam(properties, &options),
        "OAUTHBEARER" if names_msk_handler(properties) => msk_iam(properties, &options),
        "OAUTHBEARER" => token(properties, &options),
        _ => Err(Error::Setting(format!(
            "sasl.mechanism must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or AWS_MSK_IAM, not {mechanism}"
        ))),
    }
}

fn token(properties: &Properties, options: &BTreeMap<String, String>) -> Result<Sasl> {
    if let Some(token) = properties.get("sasl.oauthbearer.token") {
        return Ok(Sasl::Token(token.to_owned()));
    }
    // `oauth.token.endpoint.uri` is the token endpoint option of Strimzi's OAuth login module.
    let of_strimzi = options.get("oauth.token.endpoint.uri").map(String::as_str);
    let Some(url) = properties.get("sasl.oauthbearer.token.endpoint.url").or(of_strimzi) else {
        let text = "OAUTHBEARER requires sasl.oauthbearer.token or sasl.oauthbearer.token.endpoint.url \
                    (file:///… for a token file, https://… for a token endpoint)";
        return Err(Error::Setting(text.to_owned()));
    };
    match url.strip_prefix("file://") {
        Some(path) => Ok(Sasl::TokenFile(path.to_owned())),
        None => Ok(Sasl::Issuer(Box::new(Issuer::from_properties(url, properties, options)?))),
    }
}

/// Parses the options of a JAAS login module: `org.….PlainLoginModule required username="alice"
/// password="secret";`.
///
/// Errors quote none of the input, because a badly quoted password looks like other options.
///
/// # Errors
/// Returns [`Error::Setting`] for a syntax error.
pub fn options(text: &str) -> Result<BTreeMap<String, String>> {
    let wrong = || {
        Error::Setting(
            "sasl.jaas.config cannot be read: expected MODULE required username=\"…\" password=\"…\"; inside quotes, \
             escape \" and \\ with a \\ (written \\\\ in a properties file)"
                .to_owned(),
        )
    };
    let mut letters = text.trim().chars().peekable();
    let mut options = BTreeMap::new();
    // The class name of the login module and the flag `required` are words without a value.
    while let Some(name) = word(&mut letters) {
        if letters.next_if_eq(&'=').is_some() {
            options.insert(name, value(&mut letters).ok_or_else(wrong)?);
        }
    }
    match letters.next() {
        None | Some(';') => Ok(options),
        Some(_) => Err(wrong()),
    }
}

fn word(letters: &mut Peekable<Chars<'_>>) -> Option<String> {
    while letters.next_if(|letter| letter.is_whitespace()).is_some() {}
    let mut word = String::new();
    while let Some(letter) =
        letters.next_if(|letter| !letter.is_whitespace() && !matches!(letter, '=' | ';' | '"' | '\''))
    {
        word.push(letter);
    }
    (!word.is_empty()).then_some(word)
}

fn value(letters: &mut Peekable<Chars<'_>>) -> Option<String> {
    let Some(quote) = letters.next_if(|letter| matches!(letter, '"' | '\'')) else { return word(letters) };
    let mut value = String::new();
    loop {
        match letters.next()? {
            '\\' => value.push(letters.next()?),
            letter if letter == quote => return Some(value),
            letter => value.push(letter),
        }
    }
}

/// Returns whether the properties name a callback handler of AWS's Java library.
fn names_msk_handler(properties: &Properties) -> bool {
    let keys = ["sasl.login.callback.handler.class", "sasl.client.callback.handler.class"];
    keys.into_iter()
        .filter_map(|key| properties.get(key))
        .any(|class| class.starts_with("software.amazon.msk."))
}

#[cfg(feature = "clouds")]
fn msk_iam(properties: &Properties, options: &BTreeMap<String, String>) -> Result<Sasl> {
    // Ignoring these options would authenticate as a different identity.
    if let Some(option) =
        ["awsRoleArn", "awsProfileName"].into_iter().find(|name| options.contains_key(*name))
    {
        return Err(Error::Setting(format!(
            "sasl.jaas.config: {option} is not supported; give the pod that role, or export its credentials"
        )));
    }
    crate::MskIam::new(properties).map(Sasl::MskIam).map_err(Error::Setting)
}

#[cfg(not(feature = "clouds"))]
fn msk_iam(_: &Properties, _: &BTreeMap<String, String>) -> Result<Sasl> {
    Err(Error::Setting("IAM authentication requires a build with the feature `clouds`".to_owned()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_options_and_hides_secrets_in_errors() {
        let parsed = options("a.B required x=\"1 2\" y='a\\'b' z=3 ;").unwrap();
        assert_eq!(parsed.into_values().collect::<Vec<_>>(), ["1 2", "a'b", "3"]);
        for wrong in
            ["a.B required secret=", "a.B required x=\"secret", "a.B \"secret\"", "a.B x=\"a\"secret=\"b\"="]
        {
            let error = options(wrong).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{wrong}: {error}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(text in "[a-z=;\"'\\\\ ]*") {
            let _ = options(&text);
        }
    }
}
