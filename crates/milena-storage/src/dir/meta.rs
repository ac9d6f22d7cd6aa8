//! `meta.properties`: the broker and cluster that a data directory belongs to.
//!
//! Kafka rewrites the file, so its checksum is in a copy, from which a damaged or missing file is restored.

use std::path::Path;

use milena_records::crc32c;
use uuid::Uuid;

use super::{Owner, properties};
use crate::{
    error::StorageError,
    fs::{Durability, read_small, write_atomic},
    ids,
};

const FILE_NAME: &str = "meta.properties";
const COPY_NAME: &str = "meta.properties.copy";

/// The content of `meta.properties`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) cluster_id: String,
    pub(super) node_id: i32,
    pub(super) directory_id: Uuid,
}

impl Meta {
    pub(super) fn load_or_create(dir: &Path, owner: Owner<'_>) -> Result<Meta, StorageError> {
        if let Some(copy) = Meta::read_copy(dir)?.and_then(|copy| copy.check(dir, owner).ok()) {
            if !Meta::read(dir).is_ok_and(|meta| meta.as_ref() == Some(&copy)) {
                tracing::error!(directory = %dir.display(), "DAMAGE: restoring {FILE_NAME}; to change it on purpose, remove {COPY_NAME} first");
                copy.store(dir)?;
            }
            return Ok(copy);
        }
        let meta = match Meta::read(dir)? {
            Some(meta) => meta.check(dir, owner)?,
            None => {
                let cluster_id = owner.cluster_id.map_or_else(|| ids::encode(ids::random()), str::to_owned);
                let meta = Meta { cluster_id, node_id: owner.node_id, directory_id: ids::random() };
                meta.store(dir)?;
                meta
            }
        };
        match write_atomic(&dir.join(COPY_NAME), &meta.checksummed_content(), Durability::Process) {
            Ok(()) | Err(StorageError::DiskFull { .. }) => Ok(meta),
            Err(error) => Err(error),
        }
    }

    pub(super) fn load(dir: &Path) -> Result<Option<Meta>, StorageError> {
        Meta::read_copy(dir)?.map_or_else(|| Meta::read(dir), |copy| Ok(Some(copy)))
    }

    fn read(dir: &Path) -> Result<Option<Meta>, StorageError> {
        let path = dir.join(FILE_NAME);
        read_small(&path)?.map(|bytes| Meta::parse(&path, &bytes)).transpose()
    }

    /// Returns `None` if the copy is missing or damaged.
    fn read_copy(dir: &Path) -> Result<Option<Meta>, StorageError> {
        let path = dir.join(COPY_NAME);
        let bytes = read_small(&path)?.unwrap_or_default();
        Ok(Meta::parse(&path, &bytes).ok().filter(|meta| meta.checksummed_content() == bytes))
    }

    fn parse(path: &Path, bytes: &[u8]) -> Result<Meta, StorageError> {
        let file = properties::Properties::parse(bytes);
        let bad = |reason: String| StorageError::BadFile { path: path.to_owned(), reason };
        let field = |key: &str| file.get(key).ok_or_else(|| bad(format!("{key} is missing")));
        match field("version")? {
            "1" => {}
            version => {
                return Err(bad(format!("version is {version}, but only version 1 (KRaft) is supported")));
            }
        }
        let node_id = field("node.id")?;
        let directory_id = field("directory.id")?;
        Ok(Meta {
            cluster_id: field("cluster.id")?.to_owned(),
            node_id: node_id.parse().map_err(|_| bad(format!("node.id is {node_id}, not a number")))?,
            directory_id: ids::decode(directory_id).ok_or_else(|| {
                bad(format!("directory.id is {directory_id}, not a UUID in Kafka's base64 form"))
            })?,
        })
    }

    fn check(self, dir: &Path, owner: Owner<'_>) -> Result<Meta, StorageError> {
        let wrong = |what, stored: String, given: String| StorageError::WrongOwner {
            path: dir.to_path_buf(),
            what,
            stored,
            given,
        };
        if self.node_id != owner.node_id {
            return Err(wrong("broker", self.node_id.to_string(), owner.node_id.to_string()));
        }
        match owner.cluster_id {
            Some(given) if given != self.cluster_id => {
                Err(wrong("cluster", self.cluster_id, given.to_owned()))
            }
            _ => Ok(self),
        }
    }

    fn store(&self, dir: &Path) -> Result<(), StorageError> {
        write_atomic(&dir.join(FILE_NAME), &self.content(), Durability::Machine)
    }

    fn checksummed_content(&self) -> Vec<u8> {
        let mut content = self.content();
        content.extend(format!("crc32c={:08x}\n", crc32c(&content)).bytes());
        content
    }

    fn content(&self) -> Vec<u8> {
        properties::format(&[
            ("version", "1"),
            ("cluster.id", &self.cluster_id),
            ("node.id", &self.node_id.to_string()),
            ("directory.id", &ids::encode(self.directory_id)),
        ])
    }
}
