//! Resolves `${secrets:NAME:KEY}` references in configs. The operator collects the referenced keys in one
//! Secret that workers mount, and Kafka's `DirectoryConfigProvider` reads them from there. No value passes
//! through the REST API or the config topic.

use std::collections::{BTreeMap, BTreeSet};

use milena_reasons::Reason;

use super::NotReady;
use crate::hash::fnv1a;

/// A Kafka Connect config.
pub(crate) type Settings = BTreeMap<String, String>;
/// The value of each `${secrets:NAME:KEY}` reference, or the reason why it is unavailable.
pub(crate) type Values = BTreeMap<Reference, Result<SecretValue, String>>;

/// Mount path of the Secret that collects all referenced keys, and name of the config provider that reads it.
pub(crate) const FOLDER: &str = "/mnt/milena/secrets";
pub(crate) const PROVIDER: &str = "milena";
const PREFIX: &str = "${secrets:";
/// Minimum length of a value to redact. Shorter values occur in too many messages by chance.
const MIN_REDACTED_LENGTH: usize = 4;

/// One key of one Secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference {
    pub secret: String,
    pub key: String,
}

impl Reference {
    /// Returns this reference's key in the Secret that workers mount. It is unambiguous, because Secret names
    /// cannot contain `_`.
    pub(crate) fn file(&self) -> String {
        format!("{}_{}", self.secret, self.key)
    }
}

/// The value of a Secret key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SecretValue {
    pub value: Vec<u8>,
    /// A hash of the Secret's value, for detecting changes. It is salted with the Secret's UID so that it
    /// cannot be used to guess passwords.
    pub version: u64,
}

impl SecretValue {
    pub(crate) fn new(uid: &str, value: &[u8]) -> Self {
        // Editors and `echo` append a newline, which is not part of the password.
        let line = value.strip_suffix(b"\n").map(|line| line.strip_suffix(b"\r").unwrap_or(line));
        let line = line.filter(|line| !line.contains(&b'\n') && str::from_utf8(line).is_ok());
        let value = line.unwrap_or(value).to_vec();
        Self { version: fnv1a(&[uid.as_bytes(), &value].concat()), value }
    }

    /// Returns the name of a marker key that identifies this version of the value. The operator adds the
    /// marker and the value together to the Secret that Connect workers mount. If a worker sees the marker,
    /// its mounted copy of the Secret already has the value.
    pub(crate) fn marker(&self) -> String {
        format!("_{:016x}", self.version)
    }
}

/// Returns the config provider placeholder for a file of the Secret that workers mount.
pub(crate) fn placeholder(file: &str) -> String {
    format!("${{{PROVIDER}:{FOLDER}:{file}}}")
}

/// Replaces all `${secrets:NAME:KEY}` references with config provider placeholders, and returns the
/// references.
///
/// # Errors
/// Fails if a reference is malformed or points to another namespace.
pub(crate) fn rewrite(settings: &mut Settings, namespace: &str) -> Result<BTreeSet<Reference>, NotReady> {
    let mut all = BTreeSet::new();
    for (name, value) in settings {
        let mut parts = value.split(PREFIX);
        let mut rewritten = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let wrong = |why| NotReady::new(Reason::InvalidSpec, format!("config {name}: {why}"));
            let (reference, rest) = parse(part, namespace).map_err(wrong)?;
            rewritten.push_str(&placeholder(&reference.file()));
            rewritten.push_str(rest);
            all.insert(reference);
        }
        *value = rewritten;
    }
    Ok(all)
}

/// Parses the text after `${secrets:` into a reference and the remaining text.
fn parse<'a>(text: &'a str, namespace: &str) -> Result<(Reference, &'a str), String> {
    let form = || "a Secret reference must have the form ${secrets:NAME:KEY}".to_owned();
    let (inner, rest) = text.split_once('}').ok_or_else(form)?;
    let (path, key) = inner.split_once(':').ok_or_else(form)?;
    let secret = match path.split_once('/') {
        Some((other, _)) if other != namespace => {
            return Err(format!(
                "the Secret {path} is in another namespace: copy it to {namespace}, and remove {other}/ from the \
                 reference"
            ));
        }
        Some((_, secret)) => secret,
        None => path,
    };
    let has_only = |text: &str, signs: &str| {
        !text.is_empty() && text.chars().all(|one| one.is_ascii_alphanumeric() || signs.contains(one))
    };
    let reference = Reference { secret: secret.to_owned(), key: key.to_owned() };
    let is_legal = has_only(secret, "-.") && has_only(key, "-._") && reference.file().len() <= 253;
    if is_legal && !secret.starts_with('.') { Ok((reference, rest)) } else { Err(form()) }
}

/// Returns the values of all `${secrets:NAME:KEY}` references.
///
/// # Errors
/// Fails if a value is missing or has not been read yet.
pub(crate) fn look_up<'a>(
    references: &BTreeSet<Reference>,
    values: &'a Values,
) -> Result<Vec<&'a SecretValue>, NotReady> {
    let one = |reference: &Reference| match values.get(reference) {
        Some(Ok(found)) => Ok(found),
        Some(Err(why)) => Err(NotReady::new(Reason::SecretNotUsable, why.clone())),
        None => Err(NotReady::new(
            Reason::Starting,
            format!("the Secret {} is still being read by the operator", reference.secret),
        )),
    };
    references.iter().map(one).collect()
}

/// Returns one hash over all the given Secret values, for detecting a change to any of them.
pub(crate) fn version(found: &[&SecretValue]) -> String {
    let versions: Vec<u8> = found.iter().flat_map(|found| found.version.to_be_bytes()).collect();
    format!("{:016x}", fnv1a(&versions))
}

/// Redacts Secret values in a message. Connectors quote their config in errors, and many users can read a
/// status.
pub(crate) fn redact(message: &str, values: Option<&Values>) -> String {
    let found = values.into_iter().flat_map(|values| values.values().flatten());
    let mut texts: Vec<&str> = found.filter_map(|found| str::from_utf8(&found.value).ok()).collect();
    texts.retain(|text| text.len() >= MIN_REDACTED_LENGTH);
    // Replace longer values first, because one value may contain another.
    texts.sort_by_key(|text| std::cmp::Reverse(text.len()));
    texts.into_iter().fold(message.to_owned(), |message, text| message.replace(text, "[hidden]"))
}
