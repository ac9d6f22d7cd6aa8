//! Parses and normalizes object storage URLs, such as `s3://bucket/prefix`.

use std::{
    fmt,
    path::{Component, Path, PathBuf},
    str::FromStr,
};

/// The kind of storage that a URL refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Scheme {
    /// S3 and S3-compatible servers.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
    /// A local directory.
    File,
}

const SCHEMES: [(&str, Scheme); 4] =
    [("s3", Scheme::S3), ("gs", Scheme::Google), ("az", Scheme::Azure), ("file", Scheme::File)];

/// A prefix in a bucket, or a folder: `s3://bucket/prefix`, `gs://…`, `az://container/prefix`, `file:///folder`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Location {
    scheme: Scheme,
    /// The bucket's name, or the folder's absolute path.
    root: String,
    /// The prefix without leading or trailing slashes; empty for `file://`.
    prefix: String,
}

impl Location {
    pub(super) fn in_memory() -> Location {
        Location { scheme: Scheme::S3, root: "memory".to_owned(), prefix: "own".to_owned() }
    }

    /// Returns the kind of storage.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Returns the bucket name, or the absolute path of the directory.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Returns whether the locations are equal or one contains the other.
    pub fn overlaps(&self, other: &Location) -> bool {
        let [own, other] = [self, other].map(|one| format!("{}/", one.to_string().trim_end_matches('/')));
        own.starts_with(&other) || other.starts_with(&own)
    }

    pub(super) fn shares_store_with(&self, other: &Location) -> bool {
        self.scheme == other.scheme && self.root == other.root
    }

    pub(super) fn key(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { format!("{}/{name}", self.prefix) }
    }
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Location, String> {
        let forms = "s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///folder";
        let (scheme, rest) =
            text.trim().split_once("://").ok_or_else(|| format!("a URL is expected: {forms}"))?;
        let Some((_, scheme)) = SCHEMES.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(scheme))
        else {
            return Err(format!(
                "unsupported scheme {scheme}://: use {forms}. For a custom object storage server, set its \
                 address as the endpoint"
            ));
        };
        if scheme == Scheme::File {
            return Ok(Location { scheme, root: absolute(rest)?, prefix: String::new() });
        }
        // The error does not quote the URL, which may contain a password.
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/-_.=".contains(letter);
        let mut parts = rest.split('/').filter(|part| !part.is_empty());
        if !rest.chars().all(is_plain) || parts.clone().any(|part| part == "." || part == "..") {
            return Err(
                "a bucket name and prefix may contain only letters, digits and - _ . = /; set credentials and \
                                 the endpoint separately"
                    .to_owned(),
            );
        }
        let root = parts.next().filter(|_| !rest.starts_with('/'));
        let root = root.ok_or_else(|| format!("the bucket's name is missing: {forms}"))?.to_owned();
        Ok(Location { scheme, root, prefix: parts.collect::<Vec<_>>().join("/") })
    }
}

/// Normalizes a path, so that two URLs can be compared.
fn absolute(path: &str) -> Result<String, String> {
    let path = std::path::absolute(Path::new(path))
        .map_err(|_| "the folder is missing from the URL: use file:///folder".to_owned())?;
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(plain.pop()),
            part => plain.push(part),
        }
    }
    Ok(plain.to_string_lossy().into_owned())
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme =
            SCHEMES.into_iter().find(|(_, scheme)| *scheme == self.scheme).map_or("", |(name, _)| name);
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(formatter, "{scheme}://{}{slash}{}", self.root, self.prefix)
    }
}
