//! The `file://` backend, whose directory several processes may share. `object_store` has no conditional
//! writes for files.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use uuid::Uuid;

use super::{
    BucketError, Entry, Version, millis,
    store::{Condition, Download, Page, Part, Store, StoreFuture},
    upload::PART,
};

/// File name suffix of an incomplete upload.
const UNFINISHED_SUFFIX: &str = ".unfinished";
/// Age after which an incomplete upload counts as left behind by a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) struct Folder(Arc<Path>);

impl Folder {
    pub(super) fn new(root: PathBuf) -> Folder {
        Folder(root.into())
    }

    /// Runs `work` on a blocking thread, with the root directory and the key's path.
    fn run_blocking<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        // Reject keys that would lead outside the root directory. A key can come from a manifest in the
        // bucket, which is untrusted input.
        if key.starts_with('/') || key.split('/').any(|part| part == "..") {
            return Box::pin(std::future::ready(Err(BucketError::Denied(format!(
                "{key} is not a valid object name"
            )))));
        }
        let (root, path) = (self.0.clone(), self.0.join(key));
        Box::pin(async move {
            let work = move || work(&root, &path).map_err(|error| classify_error(&root, &path, &error));
            let done = tokio::task::spawn_blocking(work).await;
            done.unwrap_or_else(|error| Err(BucketError::Unavailable(error.to_string())))
        })
    }
}

fn classify_error(root: &Path, path: &Path, error: &io::Error) -> BucketError {
    match error.kind() {
        // The root directory may be missing because its volume is not mounted. Do not return `NotFound`,
        // which would make the bucket look empty.
        _ if !root.is_dir() => {
            BucketError::Unavailable(format!("directory {} does not exist", root.display()))
        }
        io::ErrorKind::NotFound => BucketError::NotFound,
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            BucketError::Denied(format!("{}: {error}", path.display()))
        }
        _ => BucketError::Unavailable(format!("{}: {error}", path.display())),
    }
}

/// Derives the version from the content, as S3 does.
fn version_of(bytes: &[u8]) -> Version {
    Version::tagged(digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

fn read_object(path: &Path) -> io::Result<(Bytes, Version)> {
    let bytes = fs::read(path)?;
    let version = version_of(&bytes);
    Ok((bytes.into(), version))
}

fn unfinished(path: &Path, id: &str) -> PathBuf {
    path.with_file_name(format!(".{id}{UNFINISHED_SUFFIX}"))
}

/// Creates an empty temporary file next to `path`, and any missing parent directories. Returns the upload ID.
fn begin(root: &Path, path: &Path) -> io::Result<String> {
    // The lock keeps a concurrent deletion from removing the empty directories.
    let _lock = lock(root)?;
    fs::create_dir_all(path.parent().unwrap_or(root))?;
    let id = Uuid::new_v4().simple().to_string();
    File::create_new(unfinished(path, &id))?;
    Ok(id)
}

fn write_at(file: &Path, position: u64, pieces: &[Bytes]) -> io::Result<()> {
    let mut file = File::options().write(true).open(file)?;
    file.seek(SeekFrom::Start(position))?;
    pieces.iter().try_for_each(|piece| file.write_all(piece))
}

/// Durably renames a temporary file to `path` if `allows` returns true. The check and the rename happen under
/// one lock.
fn publish(
    root: &Path,
    file: &Path,
    path: &Path,
    allows: impl FnOnce() -> io::Result<bool>,
) -> io::Result<bool> {
    File::open(file)?.sync_all()?;
    let held = lock(root)?;
    if !allows()? {
        return Ok(false);
    }
    fs::rename(file, path)?;
    drop(held);
    let mut folders = path.ancestors().skip(1).take_while(|folder| folder.starts_with(root));
    folders.try_for_each(|folder| File::open(folder)?.sync_all()).map(|()| true)
}

fn lock(root: &Path) -> io::Result<File> {
    let folder = File::open(root)?;
    folder.lock()?;
    Ok(folder)
}

fn unless_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn walk(folder: &Path, start: &str, deep: bool, page: &mut Page) -> io::Result<()> {
    for entry in unless_missing(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        let Some(metadata) = unless_missing(entry.metadata())? else { continue };
        let (name, modified) =
            (format!("{start}{}", entry.file_name().to_string_lossy()), metadata.modified()?);
        if metadata.is_dir() && deep {
            walk(&entry.path(), &format!("{name}/"), deep, page)?;
        } else if metadata.is_dir() {
            page.folders.push(name);
        } else if !name.ends_with(UNFINISHED_SUFFIX) {
            page.entries.push(Entry { name, size: metadata.len(), modified_ms: millis(modified) });
        }
    }
    Ok(())
}

/// Removes the temporary files that crashed writers left in `folder`. Call this only when writing to the
/// folder, never when listing it, because a listed folder may belong to another cluster.
fn remove_abandoned(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if entry.file_name().to_string_lossy().ends_with(UNFINISHED_SUFFIX)
            && age().is_some_and(|age| age > ABANDONED_AFTER)
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

impl Store for Folder {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, (Bytes, Version)> {
        self.run_blocking(key, |_, path| read_object(path))
    }

    fn get_if_small<'a>(&'a self, key: &'a str, max_bytes: u64) -> StoreFuture<'a, Download> {
        self.run_blocking(key, move |_, path| match fs::metadata(path)?.len() {
            size if size > max_bytes => Ok(Download::Skipped(size)),
            _ => read_object(path).map(|(bytes, version)| Download::Done(bytes, version)),
        })
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.run_blocking(key, move |_, path| {
            let mut file = File::open(path)?;
            let size = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
            let mut bytes = crate::buffers::take(size);
            file.seek(SeekFrom::Start(range.start))?;
            file.take(size).read_to_end(&mut bytes)?;
            Ok(bytes.into())
        })
    }

    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: &'a [Bytes],
        condition: Condition<'a>,
    ) -> StoreFuture<'a, Version> {
        let wanted = match condition {
            Condition::Always => None,
            Condition::Absent => Some(None),
            Condition::Is(version) => Some(Some(version.clone())),
        };
        let pieces = pieces.to_vec();
        let written = self.run_blocking(key, move |root, path| {
            let file = unfinished(path, &begin(root, path)?);
            let allows = || match &wanted {
                None => Ok(true),
                Some(wanted) => {
                    Ok(unless_missing(fs::read(path))?.map(|there| version_of(&there)) == *wanted)
                }
            };
            let published = write_at(&file, 0, &pieces).and_then(|()| publish(root, &file, path, allows));
            if !matches!(published, Ok(true)) {
                let _ = fs::remove_file(&file);
            }
            // Compute the version, a hash of the content, only for conditional writes. Unconditional writes
            // do not need it, and they include large segments, which are expensive to hash.
            let version = || if wanted.is_some() { version_of(&pieces.concat()) } else { Version::default() };
            Ok(published?.then(version))
        });
        Box::pin(async { written.await?.ok_or(BucketError::LostRace) })
    }

    fn begin_upload<'a>(&'a self, key: &'a str) -> StoreFuture<'a, String> {
        self.run_blocking(key, |root, path| {
            remove_abandoned(path.parent().unwrap_or(root));
            begin(root, path)
        })
    }

    fn put_part<'a>(&'a self, Part { key, id, index, pieces }: Part<'a>) -> StoreFuture<'a, String> {
        let (id, pieces, position) = (id.to_owned(), pieces.to_vec(), index as u64 * PART as u64);
        self.run_blocking(key, move |_, path| {
            write_at(&unfinished(path, &id), position, &pieces).map(|()| String::new())
        })
    }

    fn finish_upload<'a>(&'a self, key: &'a str, id: &'a str, _: &'a [String]) -> StoreFuture<'a, ()> {
        let id = id.to_owned();
        self.run_blocking(key, move |root, path| {
            publish(root, &unfinished(path, &id), path, || Ok(true)).map(drop)
        })
    }

    fn abort_upload<'a>(&'a self, key: &'a str, id: &'a str) -> StoreFuture<'a, ()> {
        let id = id.to_owned();
        self.run_blocking(key, move |_, path| fs::remove_file(unfinished(path, &id)))
    }

    fn list<'a>(&'a self, start: &'a str, deep: bool, _: Option<&'a str>) -> StoreFuture<'a, Page> {
        let owned = start.to_owned();
        self.run_blocking(start, move |root, folder| {
            fs::metadata(root)?;
            let mut page = Page::default();
            walk(folder, &owned, deep, &mut page).map(|()| page)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        self.run_blocking(key, |root, path| {
            remove_abandoned(path.parent().unwrap_or(root));
            let _lock = lock(root)?;
            fs::remove_file(path)?;
            // Remove parent directories that are now empty, because a real bucket has no empty folders.
            let mut folders = path.ancestors().skip(1).take_while(|folder| *folder != root);
            let _ = folders.try_for_each(fs::remove_dir);
            Ok(())
        })
    }
}
