//! Tracks input Secrets and generates output Secrets.
//!
//! Strimzi deletes its Secrets together with its resources, so data that is still needed is copied to a
//! Secret with another name.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use crate::{
    objects::{compact, object_name, set},
    tree::Field,
};

pub(crate) type Data = BTreeMap<String, Vec<u8>>;

/// A Secret from the input.
pub(crate) struct InputSecret<'a> {
    pub field: Field<'a>,
    pub namespace: Option<&'a str>,
    pub data: Data,
}

#[derive(Default)]
pub(crate) struct Secrets<'a> {
    given: BTreeMap<&'a str, Vec<InputSecret<'a>>>,
    printed: BTreeMap<(Option<&'a str>, String), Value>,
}

impl<'a> Secrets<'a> {
    pub(crate) fn add(&mut self, field: Field<'a>, name: &'a str, namespace: Option<&'a str>) {
        let mut data = Data::new();
        for (key, value) in field.get("data").entries() {
            let letters: String = value.peek().unwrap_or_default().split_ascii_whitespace().collect();
            match BASE64_STANDARD.decode(letters) {
                Ok(bytes) => _ = data.insert(key.to_owned(), bytes),
                Err(_) => field
                    .leave_out(format!("data.{key} is not valid base64; plain text belongs in stringData")),
            }
        }
        let texts = field.get("stringData").entries().into_iter();
        data.extend(texts.filter_map(|(key, value)| Some((key.to_owned(), value.peek()?.into()))));
        if !field.is_left_out() {
            self.given.entry(name).or_default().push(InputSecret { field, namespace, data });
        }
    }

    /// Returns the named Secret if it has these keys, and marks it as used. A missing namespace matches any
    /// namespace, because files often omit it.
    pub(crate) fn take(
        &self,
        namespace: Option<&str>,
        name: &str,
        keys: &[&str],
    ) -> Option<&InputSecret<'a>> {
        let is_there =
            |given: &&InputSecret<'_>| given.namespace.zip(namespace).is_none_or(|(one, other)| one == other);
        let found = self.given.get(name)?.iter().find(is_there)?;
        keys.iter()
            .all(|key| found.data.get(*key).is_some_and(|bytes| !bytes.is_empty()))
            .then_some(found)
            .inspect(|found| found.field.take())
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &InputSecret<'a>> {
        self.given.values().flatten()
    }

    /// Outputs a copy of some keys of a Strimzi Secret, if it is in the input. Returns the name of the copy.
    pub(crate) fn copy(
        &mut self,
        from: Option<&str>,
        name: &str,
        keys: &[&str],
        to: Option<&'a str>,
    ) -> Option<String> {
        let mut data = self.take(from, name, keys)?.data.clone();
        data.retain(|key, _| keys.contains(&key.as_str()));
        let copy = object_name(&format!("{name}-copy"));
        self.print(to, &copy, data);
        Some(copy)
    }

    /// Copies a user-managed Secret from the input to the output, with the same name and data. The output
    /// must include the Secret because in standalone mode there is no Kubernetes API to read it from. Returns
    /// false if the Secret is not in the input.
    pub(crate) fn keep(&mut self, from: Option<&str>, name: &str, to: Option<&'a str>) -> bool {
        let Some(given) = self.take(from, name, &[]) else { return false };
        let (data, kind) = (given.data.clone(), given.field.get("type").peek());
        set(Some(self.print(to, name, data)), "type", json!(kind));
        true
    }

    /// Adds a Secret to the output, or adds keys to a Secret that is already there.
    pub(crate) fn print(&mut self, namespace: Option<&'a str>, name: &str, data: Data) -> &mut Value {
        let secret = self.printed.entry((namespace, name.to_owned())).or_insert_with(|| {
            let metadata = compact(json!({ "name": name, "namespace": namespace }));
            json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {} })
        });
        for (key, bytes) in data {
            set(secret.get_mut("data"), &key, BASE64_STANDARD.encode(bytes).into());
        }
        secret
    }

    /// Returns the output Secrets, and reports unused input Secrets as dropped.
    pub(crate) fn finish(self) -> Vec<Value> {
        for given in self.all().filter(|given| !given.field.is_taken()) {
            given.field.leave_out("not used by any converted resource");
        }
        self.printed.into_values().collect()
    }
}

/// Converts a PKCS #1 RSA key, which Strimzi has written for years, to PKCS #8, the only format that Milena
/// accepts for a CA. Other input is returned unchanged.
pub(crate) fn as_pkcs8(pem: &[u8]) -> Vec<u8> {
    /// The DER fields that start a PKCS #8 key: version 0 and the algorithm rsaEncryption (RFC 5208).
    const HEAD: &[u8] = b"\x02\x01\x00\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
    // RSA keys are between 256 and 65,535 bytes long, so a DER length always takes two bytes.
    let tagged = |tag: u8, content: &[u8]| {
        Some([&[tag, 0x82], &u16::try_from(content.len()).ok()?.to_be_bytes(), content].concat())
    };
    let wrapped = || {
        let (_, rest) = str::from_utf8(pem).ok()?.split_once("-----BEGIN RSA PRIVATE KEY-----")?;
        let letters: String = rest.split_once("-----END")?.0.split_ascii_whitespace().collect();
        let key = tagged(0x04, &BASE64_STANDARD.decode(letters).ok()?)?;
        let letters = BASE64_STANDARD.encode(tagged(0x30, &[HEAD, &key].concat())?);
        let lines = letters.as_bytes().chunks(64).collect::<Vec<_>>().join(&b'\n');
        Some([b"-----BEGIN PRIVATE KEY-----\n", &*lines, b"\n-----END PRIVATE KEY-----\n"].concat())
    };
    wrapped().unwrap_or_else(|| pem.to_vec())
}
