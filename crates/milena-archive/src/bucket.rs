//! A prefix in object storage. Every request has a deadline and is repeated a few times, with growing pauses.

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
mod upload;

use std::{
    ops::Range,
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
};

use bytes::Bytes;
use tokio::sync::watch;

pub use faults::Faults;
pub use health::{Counters, Request, Trouble};
pub use location::{Location, Scheme};
pub(crate) use ownership::OWNER_OBJECT;
pub use ownership::{Fenced, Ownership, Renewal, Standing, Token, TokenStore};
use requests::Requests;
use store::{Condition, Store};
pub use token_file::{DataDirectory, TokenFile};
pub use upload::Upload;

/// Why a request was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// The bucket is there, and has no such object.
    #[error("there is no such object")]
    NotFound,
    /// The object is not the one that the condition names. An earlier attempt of the same call may have been written.
    #[error("another writer has changed the object")]
    LostRace,
    /// It stays refused until somebody changes credentials, rights or the URL.
    #[error("{0}")]
    Denied(String),
    /// It may work later. A write may have been carried out, or may be yet.
    #[error("{0}")]
    Unavailable(String),
}

/// Which state of an object was read or written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    e_tag: Option<String>,
    /// Google's conditions name this.
    generation: Option<String>,
}

impl Version {
    fn tagged(e_tag: String) -> Version {
        Version { e_tag: Some(e_tag), generation: None }
    }
}

/// An object in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name below the bucket's prefix.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// When it was written, by the bucket's clock.
    pub modified_ms: i64,
}

/// How a cloud is reached. What is left out comes from the environment, by the names of the cloud's own tools.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The server, where it is not the cloud's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// A folder with a file for each variable, as Kubernetes mounts a Secret, and perhaps `ca.crt`.
    pub credentials: Option<PathBuf>,
}

/// The verdict on writes; none while it is awaited.
type Verdict = Option<Result<(), BucketError>>;

/// Lets writes to a bucket pass, or refuses them.
pub struct Gate(watch::Sender<Verdict>);

impl Gate {
    /// From now on writes pass, or end with that error.
    pub fn set(&self, verdict: Result<(), BucketError>) {
        self.0.send_replace(Some(verdict));
    }
}

/// A prefix in object storage; cheap to clone. Names are relative to it, as in `a/b/c`.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn Store>,
    location: Arc<Location>,
    options: Arc<Options>,
    requests: Arc<Requests>,
    gate: Option<watch::Receiver<Verdict>>,
    ownership: Option<Arc<Ownership>>,
    /// Whether the server wants ETags without their quotes in If-Match.
    bare_etags: Arc<AtomicBool>,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Bucket({})", self.location)
    }
}

impl Bucket {
    /// Sends no request yet. A folder has to be there by the first one.
    ///
    /// # Errors
    /// The options or credentials can never work, or this build lacks the clouds.
    pub fn open(location: &Location, options: &Options) -> Result<Bucket, String> {
        Ok(Bucket::over(open_store(location, options)?, location.clone(), options.clone()))
    }

    /// An empty bucket in memory, for tests. [`Bucket::at`] with `s3://memory/…` gives other prefixes of it.
    pub fn in_memory() -> Bucket {
        Bucket::over(Arc::new(memory::Memory::default()), Location::in_memory(), Options::default())
    }

    /// One in memory of whose requests so many in a hundred fail: before they are carried out, or after.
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

    /// Another prefix, with the same credentials and counters.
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

    /// The same prefix, where every write is refused before it leaves this process.
    #[must_use]
    pub fn read_only(&self) -> Bucket {
        let (bucket, gate) = self.behind_gate();
        gate.set(Err(BucketError::Denied(format!("{} is only read by this cluster", self.location))));
        bucket
    }

    /// The same prefix, where writes wait for the gate's first verdict and follow its latest.
    pub fn behind_gate(&self) -> (Bucket, Gate) {
        let (verdict, gate) = watch::channel(None);
        (Bucket { gate: Some(gate), ..self.clone() }, Gate(verdict))
    }

    /// Returns the same prefix, on which writes and deletions first check `ownership`.
    #[must_use]
    pub fn owned_by(&self, ownership: Arc<Ownership>) -> Bucket {
        Bucket { ownership: Some(ownership), ..self.clone() }
    }

    /// Returns why this cluster must not use the prefix, if a check has found that.
    pub fn fenced(&self) -> Option<Fenced> {
        self.ownership.as_ref()?.fenced()
    }

    /// Returns the series of this cluster's token, if the series began with a takeover.
    pub(crate) fn takeover(&self) -> Option<uuid::Uuid> {
        self.ownership.as_ref()?.takeover()
    }

    /// Checks that the objects read before this call were written by this cluster, and not by a copy of it.
    ///
    /// # Errors
    /// See [`Ownership::verify`].
    pub async fn verify_owner(&self) -> Result<(), BucketError> {
        let Some(ownership) = &self.ownership else { return Ok(()) };
        ownership.verify().await
    }

    /// Checks that this cluster may change what the prefix holds.
    pub(crate) async fn confirm_owner(&self) -> Result<(), BucketError> {
        self.pass_gate().await?;
        let Some(ownership) = &self.ownership else { return Ok(()) };
        ownership.before_write().await
    }

    /// Where it is.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// What was asked of it so far.
    pub fn counters(&self) -> &Counters {
        &self.requests.counters
    }

    /// Why its requests fail, if they do.
    pub fn trouble(&self) -> Option<Trouble> {
        self.requests.health.trouble()
    }

    /// A whole object, and its version.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn get(&self, name: &str) -> Result<(Bytes, Version), BucketError> {
        let key = self.location.key(name);
        let got = self.requests.send(Request::Get, 0, &|| self.store.get(&key)).await?;
        self.counters().count_read(got.0.len());
        Ok(got)
    }

    /// A part of an object that begins within it; shorter where the object ends before.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let (key, size) = (self.location.key(name), range.end - range.start);
        let got =
            self.requests.send(Request::Get, size, &|| self.store.get_range(&key, range.clone())).await?;
        self.counters().count_read(got.len());
        Ok(got)
    }

    /// Writes an object, whatever is there.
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

    /// Begins an object that is written piece by piece, and is there once it is finished.
    pub fn upload(&self, name: &str) -> Upload {
        Upload::new(self.clone(), name)
    }

    /// All objects in a folder and below it, sorted by name; `""` is the whole prefix.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn list(&self, folder: &str) -> Result<Vec<Entry>, BucketError> {
        Ok(self.list_pages(folder, true).await?.0)
    }

    /// The names of the folders right in a folder, without its own, sorted.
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

    /// Deletes an object; one that is not there is no error.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.pass_gate().await?;
        self.verify_owner().await?;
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
        verdict.unwrap_or_else(|| Err(BucketError::Unavailable("the broker stops".to_owned())))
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
            "{location}: this build knows file:// alone. The images have the clouds; so has a build with --features full"
        )),
    }
}

/// Milliseconds since 1970.
fn millis(time: std::time::SystemTime) -> i64 {
    let since = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
