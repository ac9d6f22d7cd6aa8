//! `${secrets:NAME:KEY}` in settings. The operator gathers such keys in one Secret that workers have mounted, and Kafka's own
//! provider of files reads them there: no value passes through the REST interface or the topic of settings. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Trouble;
use crate::hash::fnv1a;

/// Settings as Kafka Connect reads them.
pub type Settings = BTreeMap<String, String>;
/// What was found for each reference, or why nothing was.
pub type Values = BTreeMap<Reference, Result<Found, String>>;

/// Where workers have the gathered Secret, and what their settings call the provider that reads it.
pub const FOLDER: &str = "/mnt/milena/secrets";
pub const PROVIDER: &str = "milena";
const BEGIN: &str = "${secrets:";
/// Shorter values are in too many messages by chance to be hidden there.
const SHORTEST_HIDDEN: usize = 4;

/// One key of one Secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub secret: String,
    pub key: String,
}

impl Reference {
    /// Its key in the gathered Secret. No Secret's name has a `_`.
    pub fn file(&self) -> String {
        format!("{}_{}", self.secret, self.key)
    }
}

/// The value of a key.
#[derive(Clone, PartialEq, Eq)]
pub struct Found {
    pub value: Vec<u8>,
    /// Changes with the value. Made with the Secret's uid, so that it lets nobody try out passwords.
    pub version: u64,
}

impl Found {
    pub fn new(uid: &str, value: &[u8]) -> Self {
        // A file that an editor or `echo` wrote ends its line, which is no part of a password.
        let line = value.strip_suffix(b"\n").map(|line| line.strip_suffix(b"\r").unwrap_or(line));
        let line = line.filter(|line| !line.contains(&b'\n') && str::from_utf8(line).is_ok());
        let value = line.unwrap_or(value).to_vec();
        Self { version: fnv1a(&[uid.as_bytes(), &value].concat()), value }
    }

    /// A key of the gathered Secret that is there only with this value: a worker that has it has the value.
    pub fn marker(&self) -> String {
        format!("_{:016x}", self.version)
    }
}

/// What stands for a file of the gathered Secret in a worker.
pub fn placeholder(file: &str) -> String {
    format!("${{{PROVIDER}:{FOLDER}:{file}}}")
}

/// Puts placeholders in the place of all references, and answers with these.
///
/// # Errors
/// One has another form, or names another namespace.
pub fn rewrite(settings: &mut Settings, namespace: &str) -> Result<BTreeSet<Reference>, Trouble> {
    let mut all = BTreeSet::new();
    for (name, value) in settings {
        let mut parts = value.split(BEGIN);
        let mut rewritten = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let wrong = |why| Trouble::new("InvalidSpec", format!("config {name}: {why}"));
            let (reference, rest) = parse(part, namespace).map_err(wrong)?;
            rewritten.push_str(&placeholder(&reference.file()));
            rewritten.push_str(rest);
            all.insert(reference);
        }
        *value = rewritten;
    }
    Ok(all)
}

/// A reference without its beginning, and what follows it.
fn parse<'a>(text: &'a str, namespace: &str) -> Result<(Reference, &'a str), String> {
    let form = || "a key of a Secret is named as ${secrets:NAME:KEY}".to_owned();
    let (inner, rest) = text.split_once('}').ok_or_else(form)?;
    let (path, key) = inner.split_once(':').ok_or_else(form)?;
    let secret = match path.split_once('/') {
        Some((other, _)) if other != namespace => {
            return Err(format!("the Secret {path} is in another namespace: copy it to {namespace}"));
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

/// The values of all these references.
///
/// # Errors
/// One is missing, or has not been read yet.
pub fn look_up<'a>(references: &BTreeSet<Reference>, values: &'a Values) -> Result<Vec<&'a Found>, Trouble> {
    let one = |reference: &Reference| match values.get(reference) {
        Some(Ok(found)) => Ok(found),
        Some(Err(why)) => Err(Trouble::new("SecretNotUsable", why.clone())),
        None => Err(Trouble::new("Starting", format!("the Secret {} is being read", reference.secret))),
    };
    references.iter().map(one).collect()
}

/// A text that changes with each of these values.
pub fn version(found: &[&Found]) -> String {
    let versions: Vec<u8> = found.iter().flat_map(|found| found.version.to_be_bytes()).collect();
    format!("{:016x}", fnv1a(&versions))
}

/// A message without any of the values: connectors quote their settings in errors, and a status is read by many.
pub fn hide(message: &str, values: Option<&Values>) -> String {
    let found = values.into_iter().flat_map(|values| values.values().flatten());
    let mut texts: Vec<&str> = found.filter_map(|found| str::from_utf8(&found.value).ok()).collect();
    texts.retain(|text| text.len() >= SHORTEST_HIDDEN);
    // One may be a part of another.
    texts.sort_by_key(|text| std::cmp::Reverse(text.len()));
    texts.into_iter().fold(message.to_owned(), |message, text| message.replace(text, "[hidden]"))
}
