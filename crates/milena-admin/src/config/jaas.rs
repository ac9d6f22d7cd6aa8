//! The client's credentials: `sasl.jaas.config`, or the plain settings that other clients have for the same.

use std::{collections::BTreeMap, iter::Peekable, str::Chars};

use super::{Issuer, Properties, Sasl};
use crate::{Error, Result};

pub fn sasl(properties: &Properties) -> Result<Sasl> {
    let options = properties.get("sasl.jaas.config").map(options).transpose()?.unwrap_or_default();
    // Kafka's default is GSSAPI, which is not known here.
    let mechanism = properties.get("sasl.mechanism").unwrap_or("PLAIN").to_ascii_uppercase();
    let credentials = || {
        let say = |setting: &str, option: &str| {
            let value = properties.get(setting).or_else(|| options.get(option).map(String::as_str));
            value.map(ToOwned::to_owned)
        };
        match (say("sasl.username", "username"), say("sasl.password", "password")) {
            (Some(username), Some(password)) => Ok((username, password)),
            _ => Err(Error::Setting(format!(
                "{mechanism} takes sasl.username and sasl.password, or both in sasl.jaas.config"
            ))),
        }
    };
    match mechanism.as_str() {
        "PLAIN" => credentials().map(|(username, password)| Sasl::Plain { username, password }),
        "SCRAM-SHA-256" | "SCRAM-SHA-512" => {
            let sha512 = mechanism.ends_with("512");
            credentials().map(|(username, password)| Sasl::Scram { username, password, sha512 })
        }
        "OAUTHBEARER" => token(properties, &options),
        _ => Err(Error::Setting(format!(
            "sasl.mechanism is PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER here, not {mechanism}"
        ))),
    }
}

fn token(properties: &Properties, options: &BTreeMap<String, String>) -> Result<Sasl> {
    if let Some(token) = properties.get("sasl.oauthbearer.token") {
        return Ok(Sasl::Token(token.to_owned()));
    }
    // The option is that of Strimzi's login module.
    let of_strimzi = options.get("oauth.token.endpoint.uri").map(String::as_str);
    let Some(url) = properties.get("sasl.oauthbearer.token.endpoint.url").or(of_strimzi) else {
        let text = "OAUTHBEARER takes a token, sasl.oauthbearer.token, or sasl.oauthbearer.token.endpoint.url: file:///… for a \
                    file with one, https://… for an issuer";
        return Err(Error::Setting(text.to_owned()));
    };
    match url.strip_prefix("file://") {
        Some(path) => Ok(Sasl::TokenFile(path.to_owned())),
        None => Ok(Sasl::Issuer(Box::new(Issuer::from_properties(url, properties, options)?))),
    }
}

/// The options of a login module: `org.….PlainLoginModule required username="alice" password="secret";`. What is wrong is said
/// without any of it: a password that is not quoted as it should be looks like other options.
///
/// # Errors
/// [`Error::Setting`] where they cannot be read.
pub fn options(text: &str) -> Result<BTreeMap<String, String>> {
    let wrong = || {
        Error::Setting(
            "sasl.jaas.config cannot be read: it is like MODULE required username=\"…\" password=\"…\"; and a \" or \\ within \
             quotes has a \\ before it, which is \\\\ in a file"
                .to_owned(),
        )
    };
    let mut letters = text.trim().chars().peekable();
    let mut options = BTreeMap::new();
    // The module and `required` have no value.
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn options_of_a_module() {
        let told = options("a.B required x=\"1 2\" y='a\\'b' z=3 ;").unwrap();
        assert_eq!(told.into_values().collect::<Vec<_>>(), ["1 2", "a'b", "3"]);
        for wrong in
            ["a.B required secret=", "a.B required x=\"secret", "a.B \"secret\"", "a.B x=\"a\"secret=\"b\"="]
        {
            let error = options(wrong).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{wrong}: {error}");
        }
    }

    proptest! {
        #[test]
        fn no_text_is_too_much(text in "[a-z=;\"'\\\\ ]*") {
            let _ = options(&text);
        }
    }
}
