//! Which key a life of this broker has: a new one, and its Lease says so. A start without the API server could tell nobody, so
//! it goes on with the key of the last life, by which the others know this broker. That lies in its log directories, where
//! whoever could read it could read all records, too.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

use milena_internal::{KeyPair, keys::NoKeyPair};
use milena_storage::LogDirs;
use tracing::warn;

/// Name of the file in a log directory.
const NAME: &str = "internal-key";
/// It is read by its owner alone.
const MODE: u32 = 0o600;

/// The key of this life. `reached`: whether the API server answers.
///
/// # Errors
/// The system has no random numbers.
pub fn of_this_life(dirs: &LogDirs, reached: bool) -> Result<KeyPair, NoKeyPair> {
    let files = || dirs.in_service().map(|dir| dir.path().join(NAME));
    let former = || files().find_map(|file| KeyPair::from_pkcs8(&fs::read(file).ok()?).ok());
    if let Some(former) = (!reached).then(former).flatten() {
        return Ok(former);
    }
    let key = KeyPair::generate()?;
    for file in files() {
        if let Err(error) = write(&file, key.to_pkcs8()) {
            warn!(
                file = %file.display(), %error,
                "the key is not kept: after a start without the API server the other brokers will not know this one"
            );
        }
    }
    Ok(key)
}

/// What a crash leaves is the old file or the new one, or, after a power cut, one without a key.
fn write(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = file.with_extension("new");
    let mut open = OpenOptions::new().write(true).create(true).truncate(true).mode(MODE).open(&draft)?;
    // One that was there had its own.
    open.set_permissions(Permissions::from_mode(MODE))?;
    open.write_all(bytes)?;
    fs::rename(&draft, file)
}

#[cfg(test)]
mod tests {
    use milena_storage::Owner;

    use super::*;

    #[test]
    fn a_start_has_a_new_key_unless_it_can_tell_nobody() {
        let folder = tempfile::tempdir().unwrap();
        let owner = Owner { cluster_id: None, node_id: 0 };
        let dirs = LogDirs::open(&["a", "b"].map(|name| folder.path().join(name)), owner).unwrap();
        let key = |reached| of_this_life(&dirs, reached).unwrap().public();
        let first = key(false);
        assert_eq!(key(false), first);
        let second = key(true);
        assert_ne!(second, first);
        assert_eq!(key(false), second);
        let file = folder.path().join("a").join(NAME);
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, MODE);
        fs::write(&file, "").unwrap();
        assert_eq!(key(false), second, "the other directory has it");
    }
}
