//! Packs several files into one fuzz input. Each file has a 1-byte kind, a 2-byte length, and its content. A
//! truncated last file gets the remaining bytes.

use std::{fs, path::Path};

/// Splits an input into (kind, content) pairs.
pub(crate) fn split(mut input: &[u8]) -> Vec<(u8, &[u8])> {
    let mut files = Vec::new();
    while let Some(([kind, high, low], rest)) = input.split_first_chunk::<3>() {
        let length = usize::from(u16::from_be_bytes([*high, *low])).min(rest.len());
        let (content, rest) = rest.split_at(length);
        files.push((*kind, content));
        input = rest;
    }
    files
}

/// Packs files, each given as its kind and content, into one fuzz input. The inverse of [`split`].
pub(crate) fn join<'a>(files: impl IntoIterator<Item = (u8, &'a [u8])>) -> Vec<u8> {
    let mut input = Vec::new();
    for (kind, content) in files {
        let length = u16::try_from(content.len()).unwrap_or(u16::MAX);
        input.push(kind);
        input.extend(length.to_be_bytes());
        input.extend(content.iter().take(length.into()));
    }
    input
}

/// Reads the named files from `folder` and packs them into one fuzz input. Unreadable files are skipped.
pub(crate) fn gather(folder: &Path, names: &[(u8, &str)]) -> Vec<u8> {
    let read = |(kind, name): &(u8, &str)| Some((*kind, fs::read(folder.join(name)).ok()?));
    let found: Vec<(u8, Vec<u8>)> = names.iter().filter_map(read).collect();
    join(found.iter().map(|(kind, content)| (*kind, content.as_slice())))
}

/// Creates a temporary directory, in memory if possible.
///
/// # Panics
/// If the directory cannot be created.
#[allow(clippy::expect_used)]
pub(crate) fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a folder for temporary files")
}

/// Writes a file in a temporary directory.
///
/// # Panics
/// If the write fails.
#[allow(clippy::expect_used)]
pub(crate) fn put(path: &Path, content: &[u8]) {
    fs::write(path, content).expect("failed to write a temporary file");
}
