//! Files that only their owner can read.

use std::{fs, io, path::Path};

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
