//! State that the programs in one container share through a directory under `/tmp`.

use std::{
    env,
    fs::{self, DirBuilder, OpenOptions},
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::PathBuf,
};

/// File with the cluster ID passed to `kafka-storage format`.
pub(crate) const CLUSTER_ID: &str = "cluster-id";

/// Returns the path of a state file.
pub(crate) fn path(name: &str) -> PathBuf {
    env::temp_dir().join("milena-kafka").join(name)
}

/// Returns the path of a state file after creating its directory and removing any existing file.
pub(crate) fn new_path(name: &str) -> Result<PathBuf, String> {
    let dir = path("");
    // The broker may run as another user and must be able to reach its key files.
    let made = DirBuilder::new().recursive(true).mode(0o711).create(&dir);
    made.map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
    let file = path(name);
    let _ = fs::remove_file(&file);
    Ok(file)
}

/// Writes a state file that only its owner can read.
pub(crate) fn write(name: &str, text: &str) -> Result<PathBuf, String> {
    let file = new_path(name)?;
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&file);
    let written = opened.and_then(|mut opened| opened.write_all(text.as_bytes()));
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    Ok(file)
}

/// Returns the content of a state file, if it exists.
pub(crate) fn read(name: &str) -> Option<String> {
    fs::read_to_string(path(name)).ok()
}
