//! The API server's last answers, in a file that nobody else may read.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    time::{SystemTime, UNIX_EPOCH},
};

use milena_auth::acl::{AccessReview, SavedGrant, SavedGrants};
use milena_control::private_file;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tracing::warn;

/// Largest file that is read, in bytes.
const MAX_BYTES: u64 = 64 * 1024 * 1024;

/// What is remembered of all users.
pub struct Memory {
    file: PathBuf,
    answers: Mutex<SavedGrants>,
    is_new: AtomicBool,
}

impl Memory {
    /// What that file has.
    pub fn of(file: PathBuf) -> Memory {
        let kept = private_file::read(&file, MAX_BYTES).and_then(|found| {
            let kept: Option<Vec<SavedGrant>> =
                found.map(|found| serde_json::from_slice(&found)).transpose()?;
            Ok(kept.unwrap_or_default())
        });
        let kept = kept.unwrap_or_else(|error| {
            warn!(file = %file.display(), %error, "what the API server allowed to users cannot be read");
            Vec::new()
        });
        let answers = Mutex::new(kept.into_iter().collect());
        Memory { file, answers, is_new: AtomicBool::new(false) }
    }

    /// Whether this was allowed when it was asked last.
    pub fn allows(&self, user: &str, question: &AccessReview) -> bool {
        self.answers.lock().allows(user, question)
    }

    /// Notes what the API server has just said.
    pub fn note(&self, user: &str, question: &AccessReview, allowed: bool) {
        let hour = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs() / 3600);
        if self.answers.lock().note(user, question, allowed, hour) {
            self.is_new.store(true, Ordering::Release);
        }
    }

    /// Writes what is new.
    pub async fn keep(&self) {
        if !self.is_new.swap(false, Ordering::AcqRel) {
            return;
        }
        let (file, kept) = (self.file.clone(), self.answers.lock().kept());
        let written = spawn_blocking(move || private_file::replace(&file, &serde_json::to_vec(&kept)?)).await;
        if let Ok(Err(error)) = written {
            warn!(file = %self.file.display(), %error, "rights are not kept for a start without the API server");
        }
    }
}
