//! A client for one prefix in object storage. Every request has a timeout and is retried a few times with
//! backoff.

#[cfg(feature = "clouds")]
mod cloud;
mod conditional;
#[cfg(feature = "clouds")]
mod connection_string;
#[cfg(feature = "clouds")]
mod emulator;
mod faults;
mod folder;
mod health;
#[cfg(feature = "clouds")]
mod http;
mod location;
mod memory;
mod ownership;
mod requests;
mod store;
#[cfg(test)]
mod tests;
mod token_file;
mod transport;
mod upload;

use std::{
    ops::Range,
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
};

use bytes::Bytes;
use tokio::sync::watch;

pub use faults::Faults;
pub use health::{BucketFailure, Counters, Request};
pub use location::{Location, Scheme};
pub(crate) use ownership::OWNER_OBJECT;
pub use ownership::{Fenced, Ownership, Renewal, Standing, Token, TokenStore};
use requests::{LARGE_OBJECT_BYTES, Requests};
use store::{Condition, Download, Store};
pub use token_file::{DataDirectory, TokenFile};
pub use upload::Upload;

/// Why a bucket request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// The bucket exists, but the object does not.
    #[error("object not found")]
    NotFound,
    /// A conditional write failed because the object has changed. The change may come from an earlier attempt
    /// of the same call, which succeeded without the client learning of it.
    #[error("another writer has changed the object")]
    LostRace,
    /// A permanent failure, which lasts until the credentials, permissions or URL are fixed.
    #[error("{0}")]
    Denied(String),
    /// A transient failure. A write may have taken effect, or may still do so.
    #[error("{0}")]
    Unavailable(String),
}

/// The version of an object, for conditional writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    e_tag: Option<String>,
    /// The object generation, which Google Cloud Storage uses in preconditions.
    generation: Option<String>,
}

impl Version {
    fn tagged(e_tag: String) -> Version {
        Version { e_tag: Some(e_tag), generation: None }
    }
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name, relative to the prefix.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// The time of the last write by the bucket's clock, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
}

/// Connection options. Unset options are read from the environment variables that the provider's own tools
/// use.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The endpoint URL, if it is not the provider's default.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// A directory of credentials, such as a mounted Secret. Each file is named after one of the provider's
    /// environment variables and holds its value. The directory may also hold a CA certificate as `ca.crt`.
    pub credentials: Option<PathBuf>,
}

/// Whether writes are allowed; `None` until that is decided.
type Verdict = Option<Result<(), BucketError>>;

/// Allows or rejects writes to a bucket.
pub struct Gate(watch::Sender<Verdict>);

impl Gate {
    /// Allows writes to the bucket from now on if `verdict` is `Ok`. Otherwise, writes fail with its error.
    pub fn set(&self, verdict: Result<(), BucketError>) {
        self.0.send_replace(Some(verdict));
    }
}

/// A prefix in object storage. Cheap to clone. Object names are relative to the prefix, such as `a/b/c`.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn Store>,
    location: Arc<Location>,
    options: Arc<Options>,
    requests: Arc<Requests>,
    gate: Option<watch::Receiver<Verdict>>,
    ownership: Option<Arc<Ownership>>,
    /// Whether the server requires unquoted ETags in `If-Match`.
    bare_etags: Arc<AtomicBool>,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Bucket({})", self.location)
    }
}

impl Bucket {
    /// Creates a client without sending a request. A `file://` directory must exist by the first request.
    ///
    /// # Errors
    /// The options or credentials are invalid, or this build lacks the `clouds` feature.
    pub fn open(location: &Location, options: &Options) -> Result<Bucket, String> {
        Ok(Bucket::over(open_store(location, options)?, location.clone(), options.clone()))
    }

    /// Returns an empty in-memory bucket for tests. [`Bucket::at`] with `s3://memory/…` opens its other
    /// prefixes.
    pub fn in_memory() -> Bucket {
        Bucket::over(Arc::new(memory::Memory::default()), Location::in_memory(), Options::default())
    }

    /// Returns an in-memory bucket in which `percent` of the requests fail, before or after they take effect.
    pub fn faulty(seed: u64, percent: u32) -> (Bucket, Faults) {
        let faults = Faults::new(seed, percent);
        let store = faults::Faulty { store: memory::Memory::default(), faults: faults.clone() };
        (Bucket::over(Arc::new(store), Location::in_memory(), Options::default()), faults)
    }

    fn over(store: Arc<dyn Store>, location: Location, options: Options) -> Bucket {
        let (location, options) = (Arc::new(location), Arc::new(options));
        let (requests, bare_etags) = Default::default();
        Bucket { store, location, options, requests, gate: None, ownership: None, bare_etags }
    }

    /// Returns a client for another prefix, with the same credentials and counters.
    ///
    /// # Errors
    /// As [`Bucket::open`].
    pub fn at(&self, location: &Location) -> Result<Bucket, String> {
        let store = match location.shares_store_with(&self.location) {
            true => self.store.clone(),
            false => open_store(location, &self.options)?,
        };
        Ok(Bucket { store, location: Arc::new(location.clone()), ownership: None, ..self.clone() })
    }

    /// Returns a client for the same prefix that rejects every write locally.
    #[must_use]
    pub fn read_only(&self) -> Bucket {
        let (bucket, gate) = self.behind_gate();
        gate.set(Err(BucketError::Denied(format!("{} is read-only for this cluster", self.location))));
        bucket
    }

    /// Returns a client for the same prefix, and a [`Gate`] with which the caller allows or rejects that
    /// client's writes. Writes wait until the first call to [`Gate::set`].
    pub fn behind_gate(&self) -> (Bucket, Gate) {
        let (verdict, gate) = watch::channel(None);
        (Bucket { gate: Some(gate), ..self.clone() }, Gate(verdict))
    }

    /// Returns a client for the same prefix whose writes and deletions first check that this cluster owns the
    /// prefix.
    #[must_use]
    pub fn owned_by(&self, ownership: Arc<Ownership>) -> Bucket {
        Bucket { ownership: Some(ownership), ..self.clone() }
    }

    /// Returns why this cluster must not use the bucket prefix, or `None` if no ownership check has found a
    /// reason.
    pub(crate) fn fenced(&self) -> Option<Fenced> {
        self.ownership.as_ref()?.fenced()
    }

    /// If this cluster took the bucket prefix over from another cluster, returns the ID that all its
    /// ownership tokens have shared since then ([`Token::series`]). Returns `None` if there was no takeover.
    pub(crate) fn takeover(&self) -> Option<uuid::Uuid> {
        self.ownership.as_ref()?.takeover()
    }

    /// Checks that the objects read before this call were written by this cluster, and not by a clone or
    /// restored backup of it.
    ///
    /// # Errors
    /// See [`Ownership::verify`].
    pub(crate) async fn verify_owner(&self) -> Result<(), BucketError> {
        let Some(ownership) = &self.ownership else { return Ok(()) };
        ownership.verify().await
    }

    /// Checks that this cluster still owns the bucket prefix, and may therefore write or delete objects.
    pub(crate) async fn confirm_owner(&self) -> Result<(), BucketError> {
        self.pass_gate().await?;
        let Some(ownership) = &self.ownership else { return Ok(()) };
        ownership.before_write().await
    }

    /// Returns the URL of the prefix.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Returns the request counters.
    pub fn counters(&self) -> &Counters {
        &self.requests.counters
    }

    /// Returns why requests to the bucket are currently failing, or `None` if they are not.
    pub fn trouble(&self) -> Option<BucketFailure> {
        self.requests.health.trouble()
    }

    /// Sends a request without effect for each kind of request that is failing, using an existing object
    /// with these bytes.
    pub(crate) async fn probe_failures(&self, name: &str, bytes: Bytes) {
        const UNUSED_NAME: &str = "probe";
        for (kind, _) in Request::ALL {
            match kind {
                _ if !self.requests.health.is_failing(kind) => {}
                Request::Get => drop(self.get(name).await),
                Request::Put => drop(self.check_conditions(name, bytes.clone()).await),
                Request::List => drop(self.list(UNUSED_NAME).await),
                Request::Delete => drop(self.delete(UNUSED_NAME).await),
            }
        }
    }

    /// Reads a whole object and its version.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn get(&self, name: &str) -> Result<(Bytes, Version), BucketError> {
        let key = self.location.key(name);
        let got = self.requests.send(Request::Get, 0, &|| self.store.get(&key)).await?;
        self.counters().count_read(got.0.len());
        Ok(got)
    }

    /// Reads and parses an object that is usually small. A large one, such as a year's manifest without pages,
    /// waits for memory and takes a second request, so that the wait does not count toward a timeout.
    pub(crate) async fn get_parsed<T>(
        &self,
        name: &str,
        parse: fn(&[u8]) -> T,
    ) -> Result<(T, Version), BucketError> {
        let key = self.location.key(name);
        let attempt = || self.store.get_if_small(&key, LARGE_OBJECT_BYTES);
        let download = self.requests.send(Request::Get, 0, &attempt).await?;
        match download {
            Download::Done(bytes, version) => {
                self.counters().count_read(bytes.len());
                Ok((parse(&bytes), version))
            }
            Download::Skipped(size) => {
                let _memory = self.requests.reserve_memory(size).await;
                let (bytes, version) = self.get(name).await?;
                Ok((parse(&bytes), version))
            }
        }
    }

    /// Reads a range that starts within the object. The result is shorter if the object ends first.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub(crate) async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let (key, size) = (self.location.key(name), range.end - range.start);
        let got =
            self.requests.send(Request::Get, size, &|| self.store.get_range(&key, range.clone())).await?;
        self.counters().count_read(got.len());
        Ok(got)
    }

    /// Writes an object unconditionally.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<Version, BucketError> {
        self.confirm_owner().await?;
        self.put_pieces(name, &[bytes], Condition::Always).await
    }

    async fn put_pieces(
        &self,
        name: &str,
        pieces: &[Bytes],
        condition: Condition<'_>,
    ) -> Result<Version, BucketError> {
        self.pass_gate().await?;
        let (key, size) = (self.location.key(name), size_of_pieces(pieces));
        let version =
            self.requests.send(Request::Put, size, &|| self.store.put(&key, pieces, condition)).await?;
        self.counters().count_written(size);
        Ok(version)
    }

    /// Starts a streaming upload. The object becomes visible when the upload is finished.
    pub(crate) fn upload(&self, name: &str) -> Upload {
        Upload::new(self.clone(), name)
    }

    /// Lists all objects below a folder recursively, sorted by name. `""` lists the whole prefix.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn list(&self, folder: &str) -> Result<Vec<Entry>, BucketError> {
        Ok(self.list_pages(folder, true).await?.0)
    }

    /// Lists the direct subfolders of a folder, by their sorted relative names.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, BucketError> {
        Ok(self.list_pages(folder, false).await?.1)
    }

    async fn list_pages(&self, folder: &str, deep: bool) -> Result<(Vec<Entry>, Vec<String>), BucketError> {
        let mut start = self.location.key(folder.trim_matches('/'));
        if !start.is_empty() && !start.ends_with('/') {
            start.push('/');
        }
        let prefix = self.location.key("");
        let (mut entries, mut folders, mut next) = (Vec::new(), Vec::new(), None);
        loop {
            let list = || self.store.list(&start, deep, next.as_deref());
            let page = self.requests.send(Request::List, 0, &list).await?;
            entries.extend(page.entries.into_iter().filter_map(|entry| {
                Some(Entry { name: entry.name.strip_prefix(&prefix)?.to_owned(), ..entry })
            }));
            folders.extend(page.folders.iter().filter_map(|key| Some(key.strip_prefix(&start)?.to_owned())));
            next = page.next;
            if next.is_none() {
                break;
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        folders.sort();
        folders.dedup();
        Ok((entries, folders))
    }

    /// Deletes an object. A missing object is not an error.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub(crate) async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.pass_gate().await?;
        self.verify_owner().await?;
        self.delete_unchecked(name).await
    }

    async fn delete_unchecked(&self, name: &str) -> Result<(), BucketError> {
        let key = self.location.key(name);
        match self.requests.send(Request::Delete, 0, &|| self.store.delete(&key)).await {
            Err(BucketError::NotFound) => Ok(()),
            outcome => outcome,
        }
    }

    pub(crate) async fn pass_gate(&self) -> Result<(), BucketError> {
        if let Some(fenced) = self.fenced() {
            return Err(BucketError::Denied(fenced.reason));
        }
        let Some(mut gate) = self.gate.clone() else { return Ok(()) };
        let verdict = gate.wait_for(Option::is_some).await.ok().and_then(|verdict| verdict.clone());
        verdict.unwrap_or_else(|| Err(BucketError::Unavailable("the broker is stopping".to_owned())))
    }
}

fn size_of_pieces(pieces: &[Bytes]) -> u64 {
    pieces.iter().map(|piece| piece.len() as u64).sum()
}

#[cfg_attr(not(feature = "clouds"), expect(unused_variables))]
fn open_store(location: &Location, options: &Options) -> Result<Arc<dyn Store>, String> {
    match location.scheme() {
        Scheme::File => Ok(Arc::new(folder::Folder::new(location.root().into()))),
        #[cfg(feature = "clouds")]
        _ => cloud::open(location, options),
        #[cfg(not(feature = "clouds"))]
        _ => Err(format!(
            "{location}: this build supports only file://. For cloud storage, use the container image or build with --features full"
        )),
    }
}

/// Converts a time to milliseconds since the Unix epoch.
fn millis(time: std::time::SystemTime) -> i64 {
    let since = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
