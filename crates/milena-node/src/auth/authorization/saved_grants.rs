//! Saves the last access review results in a file that only its owner can read.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    time::{SystemTime, UNIX_EPOCH},
};

use milena_auth::acl::{AccessReview, SavedGrant, SavedGrants};
use milena_control::private_file;
use milena_storage::StateFile;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tracing::warn;

/// Maximum size of the file of saved RBAC grants, in bytes.
const MAX_BYTES: u64 = 64 * 1024 * 1024;

/// The saved grants of all users.
pub(crate) struct SavedGrantsFile {
    file: PathBuf,
    decisions: Mutex<SavedGrants>,
    is_new: AtomicBool,
}

impl SavedGrantsFile {
    /// Loads the saved RBAC grants from `file`. Starts with none if the file is missing or unreadable.
    pub(crate) fn of(file: PathBuf) -> SavedGrantsFile {
        let kept = private_file::read(&file, MAX_BYTES).and_then(|found| {
            let kept: Option<Vec<SavedGrant>> =
                found.map(|found| serde_json::from_slice(&found)).transpose()?;
            Ok(kept.unwrap_or_default())
        });
        let kept = kept.unwrap_or_else(|error| {
            warn!(file = %file.display(), %error, "cannot read the saved RBAC grants; ignoring them");
            Vec::new()
        });
        let decisions = Mutex::new(kept.into_iter().collect());
        SavedGrantsFile { file, decisions, is_new: AtomicBool::new(false) }
    }

    /// Returns whether the last Kubernetes access review for `user` and `question` allowed the access.
    pub(crate) fn allows(&self, user: &str, question: &AccessReview) -> bool {
        self.decisions.lock().allows(user, question)
    }

    /// Records in memory whether an access review allowed `user` the access in `question`.
    pub(crate) fn note(&self, user: &str, question: &AccessReview, allowed: bool) {
        let hour = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs() / 3600);
        if self.decisions.lock().note(user, question, allowed, hour) {
            self.is_new.store(true, Ordering::Release);
        }
    }

    /// Writes the file if the grants have changed.
    pub(crate) async fn keep(&self) {
        if !self.is_new.swap(false, Ordering::AcqRel) {
            return;
        }
        let (file, kept) = (self.file.clone(), self.decisions.lock().kept());
        let written =
            spawn_blocking(move || StateFile::at(&file).private().write(&serde_json::to_vec(&kept)?)).await;
        if let Ok(Err(error)) = written {
            warn!(
                file = %self.file.display(),
                %error,
                "cannot save RBAC grants to disk; if this broker restarts while the API server is down, it \
                 will lack the latest grants"
            );
        }
    }
}
