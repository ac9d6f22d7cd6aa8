//! What the programs of one container leave for each other, in a folder under `/tmp`.

use std::{
    env,
    fs::{self, DirBuilder, OpenOptions},
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::PathBuf,
};

/// Users of `kafka-storage format --add-scram`, and of `kafka-configs` before the start: `NAME=PASSWORD` a line.
pub const SCRAM_USERS: &str = "scram-users";
/// The id that `kafka-storage format` was given.
pub const CLUSTER_ID: &str = "cluster-id";

/// Where the file of that name is.
pub fn path(name: &str) -> PathBuf {
    env::temp_dir().join("milena-kafka").join(name)
}

/// The same, in a folder that is there.
pub fn new_path(name: &str) -> Result<PathBuf, String> {
    let dir = path("");
    // The broker may be another user, and has to reach its keys.
    let made = DirBuilder::new().recursive(true).mode(0o711).create(&dir);
    made.map_err(|error| format!("cannot make {}: {error}", dir.display()))?;
    let file = path(name);
    let _ = fs::remove_file(&file);
    Ok(file)
}

/// Writes a file that only its owner reads.
pub fn write(name: &str, text: &str) -> Result<PathBuf, String> {
    let file = new_path(name)?;
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&file);
    let written = opened.and_then(|mut opened| opened.write_all(text.as_bytes()));
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    Ok(file)
}

/// What was written, if it was.
pub fn read(name: &str) -> Option<String> {
    fs::read_to_string(path(name)).ok()
}
