//! Stores each object as a YAML file, with a directory per kind. This replaces the API server in standalone
//! mode.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use milena_records::crc32c;
use milena_storage::{StagedFile, StateFile};
use serde::{Serialize, de::DeserializeOwned};

use super::yaml;

/// Maximum size of an object in bytes, the same as in etcd.
const MAX_OBJECT_BYTES: u64 = 3 * 1024 * 1024 / 2;

/// Start of a file's first line, which has the checksum of the rest. Earlier releases take it for a comment.
const CHECKSUM_PREFIX: &str = "#crc32c: ";

/// Who can read an object's file.
#[derive(Clone, Copy)]
enum Readers {
    /// Everybody whom the umask allows.
    All,
    Owner,
}

/// A file that cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// An I/O operation failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The operation that failed, as a verb for the message.
        action: &'static str,
        /// Path of the file or directory on which the operation failed.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file does not contain a valid object.
    #[error(
        "{path} is not a valid object: {reason}. Milena wrote this file; restore it from a backup or move it elsewhere"
    )]
    Content {
        /// Path of the invalid file.
        path: PathBuf,
        /// Why the file's content is invalid.
        reason: String,
    },
}

/// The directory that holds all objects.
#[derive(Debug)]
pub struct ObjectFiles {
    root: PathBuf,
}

impl ObjectFiles {
    /// Opens the store in `root`, creating the directory if needed.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(root: PathBuf) -> Result<ObjectFiles, FileError> {
        fs::create_dir_all(&root).map_err(failed("create", &root))?;
        Ok(ObjectFiles { root })
    }

    /// Returns whether the file system is case-insensitive.
    pub fn ignores_case(&self) -> bool {
        let shouted = self.root.file_name().map(|name| self.root.with_file_name(name.to_ascii_uppercase()));
        shouted.is_some_and(|shouted| shouted != self.root && shouted.exists())
    }

    /// Loads all objects of a kind.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn load<T: DeserializeOwned>(&self, kind: &str) -> Result<Vec<T>, FileError> {
        let folder = self.root.join(kind);
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed("read", &folder)(error)),
        };
        let mut objects = Vec::new();
        for entry in entries {
            let path = entry.map_err(failed("read", &folder))?.path();
            if path.extension().is_some_and(|extension| extension == "yaml") {
                objects.push(read(&path)?);
            }
        }
        Ok(objects)
    }

    /// Writes an object atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn put<T: Serialize>(&self, kind: &str, name: &str, object: &T) -> Result<(), FileError> {
        self.write(kind, &[(name, object)], Readers::All, yaml::write)
    }

    /// Writes an object that only the file's owner can read.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn put_secret<T: Serialize>(&self, kind: &str, name: &str, object: &T) -> Result<(), FileError> {
        self.write(kind, &[(name, object)], Readers::Owner, yaml::write)
    }

    /// Writes several objects, each atomically. They are formatted as JSON for speed, so use this for objects
    /// that people do not read. The files are synced concurrently, which takes little longer than one sync.
    ///
    /// # Errors
    /// A file cannot be written; some of the others may have been.
    pub fn put_all<T: Serialize>(&self, kind: &str, objects: &[(&str, &T)]) -> Result<(), FileError> {
        self.write(kind, objects, Readers::All, yaml::write_fast)
    }

    fn write<T>(
        &self,
        kind: &str,
        objects: &[(&str, &T)],
        readers: Readers,
        text: impl Fn(&T) -> Result<String, String>,
    ) -> Result<(), FileError> {
        if objects.is_empty() {
            return Ok(());
        }
        let folder = self.root.join(kind);
        let write = |objects: &[(&str, &T)]| Self::write_together(&folder, objects, readers, &text);
        match write(objects) {
            Err(FileError::Io { source, .. })
                if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {}
            result => return result,
        }
        // Config changes and deletions must work on a full disk. They replace an object or create the only one
        // of its kind. Further topics and users would use up the ballast.
        objects.iter().try_for_each(|&(name, object)| {
            let is_first = !fs::read_dir(&folder).is_ok_and(|mut entries| entries.next().is_some());
            let write = || write(&[(name, object)]);
            match is_first || folder.join(format!("{name}.yaml")).exists() {
                true => milena_storage::with_ballast(&self.root, write),
                false => write(),
            }
        })
    }

    fn write_together<T>(
        folder: &Path,
        objects: &[(&str, &T)],
        readers: Readers,
        text: impl Fn(&T) -> Result<String, String>,
    ) -> Result<(), FileError> {
        fs::create_dir_all(folder).map_err(failed("create", folder))?;
        let paths: Vec<_> = objects.iter().map(|(name, _)| folder.join(format!("{name}.yaml"))).collect();
        let mut staged = Vec::with_capacity(objects.len());
        for (path, (_, object)) in paths.iter().zip(objects) {
            staged.push(stage(path, readers, text(object))?);
        }
        StagedFile::commit_all(staged).map_err(failed("write to", folder))
    }

    /// Removes an object if it exists.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(&self, kind: &str, name: &str) -> Result<(), FileError> {
        let path = self.root.join(kind).join(format!("{name}.yaml"));
        StateFile::at(&path).remove().map_err(failed("remove", &path))
    }
}

/// Writes the next content of an object's file.
fn stage(path: &Path, readers: Readers, text: Result<String, String>) -> Result<StagedFile<'_>, FileError> {
    let text = text.map_err(|reason| FileError::Content { path: path.to_owned(), reason })?;
    // JSON has no comments, and other programs may read those files.
    let text =
        if text.starts_with('{') { text } else { format!("{CHECKSUM_PREFIX}{}\n{text}", checksum(&text)) };
    let file = match readers {
        Readers::All => StateFile::at(path),
        Readers::Owner => StateFile::at(path).private(),
    };
    let mut staged = file.stage().map_err(failed("write", path))?;
    staged.write_all(text.as_bytes()).map_err(failed("write", path))?;
    Ok(staged)
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, FileError> {
    let content = |reason: String| FileError::Content { path: path.to_owned(), reason };
    let size = fs::metadata(path).map_err(failed("read", path))?.len();
    if size > MAX_OBJECT_BYTES {
        return Err(content(format!("its size of {size} bytes exceeds the limit of {MAX_OBJECT_BYTES}")));
    }
    let text = fs::read_to_string(path).map_err(failed("read", path))?;
    match text.strip_prefix(CHECKSUM_PREFIX).and_then(|rest| rest.split_once('\n')) {
        Some((stored, object)) if stored == checksum(object) => yaml::read(object),
        None if !text.is_empty() && !text.starts_with(CHECKSUM_PREFIX) => yaml::read(&text),
        _ => Err("its checksum is wrong (to accept its content, remove its first line)".to_owned()),
    }
    .map_err(content)
}

fn checksum(text: &str) -> String {
    format!("{:08x}", crc32c(text.as_bytes()))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let path = path.to_owned();
    move |source| FileError::Io { action, path, source }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Object = BTreeMap<String, String>;

    fn object(value: &str) -> Object {
        Object::from([("key".to_owned(), value.to_owned())])
    }

    #[test]
    fn objects_are_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let files = ObjectFiles::open(dir.path().join("cluster")).unwrap();
        files.put("things", "a", &object("1")).unwrap();
        files.put("things", "a", &object("2")).unwrap();
        files.put_all("things", &[("b", &object("3")), ("c", &object("4"))]).unwrap();
        files.remove("things", "b").unwrap();
        files.remove("things", "b").unwrap();
        let again = ObjectFiles::open(dir.path().join("cluster")).unwrap();
        let mut found = again.load::<Object>("things").unwrap();
        found.sort();
        assert_eq!(found, [object("2"), object("4")]);
        assert!(again.load::<Object>("others").unwrap().is_empty());
    }

    #[test]
    fn leftover_temporary_file_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let files = ObjectFiles::open(dir.path().to_owned()).unwrap();
        files.put("things", "a", &object("1")).unwrap();
        fs::write(dir.path().join("things/b.yaml.new"), "half").unwrap();
        assert_eq!(files.load::<Object>("things").unwrap().len(), 1);
        fs::write(dir.path().join("things/c.yaml"), "half").unwrap();
        assert!(files.load::<Object>("things").unwrap_err().to_string().contains("c.yaml"));
    }
}
