//! The format of the file in which a data directory keeps its ownership tokens (safety rule 22).

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path, time::SystemTime};

use serde::{Deserialize, Serialize};

use super::Token;

/// The content of the file in which a data directory keeps its ownership tokens for a bucket prefix.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenFile {
    /// URL of the bucket prefix that the tokens are for.
    pub url: String,
    /// The data directory in which this token file was written.
    pub directory: DataDirectory,
    /// This broker's saved ownership tokens. The `owner.json` object under the bucket prefix may hold any of
    /// them.
    pub tokens: Vec<Token>,
}

/// The location and identity of a data directory.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataDirectory {
    /// Canonical path of the data directory.
    pub path: String,
    /// Inode number and creation time, which a rename keeps and a copy does not.
    pub identity: (u64, Option<SystemTime>),
}

impl DataDirectory {
    /// Describes the directory at `path`.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn at(path: &Path) -> io::Result<DataDirectory> {
        let metadata = fs::metadata(path)?;
        let path = fs::canonicalize(path)?.to_string_lossy().into_owned();
        Ok(DataDirectory { path, identity: (metadata.ino(), metadata.created().ok()) })
    }
}

impl TokenFile {
    /// Parses the output of [`TokenFile::encode`]. Returns None if it is damaged.
    pub fn decode(bytes: &[u8]) -> Option<TokenFile> {
        serde_json::from_slice(bytes).ok()
    }

    /// Serializes the file.
    ///
    /// # Errors
    /// The directory's creation time is before 1970.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }
}
