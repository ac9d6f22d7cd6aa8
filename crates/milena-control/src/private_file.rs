//! Files that only their owner can read.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

/// Replaces a file's content atomically.
///
/// # Errors
/// An I/O operation failed.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
    file.write_all(content)?;
    file.sync_data()?;
    fs::rename(&draft, path)
}

/// Reads a file, or returns `None` if it does not exist.
///
/// # Errors
/// An I/O operation failed, or the file is longer than `most` bytes.
pub fn read(path: &Path, most: u64) -> io::Result<Option<Vec<u8>>> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
        Ok(metadata) if metadata.len() > most => Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("the file exceeds the size limit of {most} bytes"),
        )),
        Ok(_) => fs::read(path).map(Some),
    }
}
