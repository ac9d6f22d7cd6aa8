//! The broker's key pair for the internal protocol.
//!
//! Each incarnation generates a new key and publishes it in its Lease. A broker that starts without the API
//! server cannot publish a key, so it reuses the previous one, which its peers know. The key is stored in the
//! log directories: anyone who can read it there can also read all records.

use std::fs;

use milena_cluster_protocol::{KeyPair, keys::NoKeyPair};
use milena_storage::{LogDirs, StateFile};
use tracing::warn;

/// Name of the file in each log directory that stores the broker's key pair.
const NAME: &str = "internal-key";

/// Returns the key pair with which this broker process authenticates to its peers. Generates a new pair, or
/// reuses the stored pair if the API server is unreachable (`reached` is false).
///
/// # Errors
/// The system's random number generator failed.
pub(crate) fn load_or_generate(dirs: &LogDirs, reached: bool) -> Result<KeyPair, NoKeyPair> {
    let files = || dirs.in_service().map(|dir| dir.path().join(NAME));
    let former = || files().find_map(|file| KeyPair::from_pkcs8(&fs::read(file).ok()?).ok());
    if let Some(former) = (!reached).then(former).flatten() {
        return Ok(former);
    }
    let key = KeyPair::generate()?;
    for file in files() {
        if let Err(error) = StateFile::at(&file).private().unsynced().write(key.to_pkcs8()) {
            warn!(
                file = %file.display(), %error,
                "failed to save the internal key; other brokers will reject this one if it restarts while the API server is down"
            );
        }
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use milena_storage::Owner;

    use super::*;

    #[test]
    fn the_key_is_reused_only_without_the_api_server() {
        let folder = tempfile::tempdir().unwrap();
        let owner = Owner { cluster_id: None, node_id: 0 };
        let dirs = LogDirs::open(&["a", "b"].map(|name| folder.path().join(name)), owner).unwrap();
        let key = |reached| load_or_generate(&dirs, reached).unwrap().public();
        let first = key(false);
        assert_eq!(key(false), first);
        let second = key(true);
        assert_ne!(second, first);
        assert_eq!(key(false), second);
        let file = folder.path().join("a").join(NAME);
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&file, "").unwrap();
        assert_eq!(key(false), second, "the other directory has it");
    }
}
