//! Tokens, which tie journal entries to a log's directory.

use std::path::{Path, PathBuf};

use super::{
    Journal,
    checkpoint::write_back,
    handle_error,
    planted::{Bug, is_planted},
};
use crate::{
    dir::Disk,
    error::StorageError,
    fs,
    segment::{SegmentFile, file_name, parse_file_name},
};

const PREFIX: &str = ".journal-";
/// Makes every release of Milena and Kafka delete the file when it opens the log.
const SUFFIX: &str = ".deleted";

/// The name of an empty file in a log's directory. Replay applies an entry only where it finds that file, so
/// removing the file cancels all of the log's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Token(pub(super) u128);

impl Token {
    pub(super) fn file_name(self) -> String {
        format!("{PREFIX}{:032x}{SUFFIX}", self.0)
    }

    pub(super) fn parse(file_name: &str) -> Option<Token> {
        let digits = file_name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
        u128::from_str_radix(digits, 16).ok().map(Token)
    }
}

impl Journal {
    pub(super) fn new_token(&self) -> Token {
        Token(u128::from(self.token_prefix) << 64 | u128::from(rand::random::<u64>()))
    }

    /// Revokes the token of the closed log in `dir` before it is opened again. Tokens of earlier processes need
    /// no sync, because replay has emptied the journal.
    pub(crate) fn revoke_closed(
        &self,
        disk: &Disk,
        dir: &Path,
        recovery_point: i64,
    ) -> Result<(), StorageError> {
        if self.limits.get().is_none() || is_planted(Bug::ReopenWithoutRevoking) {
            return Ok(());
        }
        let (tokens, mut segments) = self.list_tokens_and_segments(dir)?;
        if tokens.is_empty() {
            return Ok(());
        }
        segments.sort_unstable();
        let synced = segments.partition_point(|base| *base <= recovery_point).saturating_sub(1);
        for base_offset in segments.into_iter().skip(synced) {
            let synced = fs::sync_existing(&dir.join(file_name(base_offset, "log")));
            synced.inspect_err(|error| handle_error(disk, error))?;
        }
        disk.check()?;
        tokens.into_iter().try_for_each(|token| fs::remove(&dir.join(token.file_name())))?;
        // A retry would no longer find the tokens, so even a lack of descriptors is a failure here.
        fs::sync_dir(dir).inspect_err(|error| disk.fail(&error.to_string()))
    }

    /// Like [`Journal::revoke_closed`] for several logs, which share 2 syncs of the file system. Does nothing if the
    /// file system has no such sync.
    pub(crate) fn revoke_closed_together(&self, disk: &Disk, dirs: &[PathBuf]) -> Result<(), StorageError> {
        if self.limits.get().is_none() || !disk.supports_syncfs() {
            return Ok(());
        }
        let mut token_files = Vec::new();
        let mut segment_files = Vec::new();
        for dir in dirs {
            let (tokens, segments) = self.list_tokens_and_segments(dir)?;
            if !tokens.is_empty() {
                token_files.extend(tokens.into_iter().map(|token| dir.join(token.file_name())));
                segment_files.extend(segments.into_iter().map(|base| dir.join(file_name(base, "log"))));
            }
        }
        if token_files.is_empty() {
            return Ok(());
        }
        let sync = || disk.sync_all().inspect_err(|error| disk.fail(&error.to_string()));
        if !is_planted(Bug::RevokeWithoutSync) {
            write_back(segment_files.into_iter()).inspect_err(|error| handle_error(disk, error))?;
            sync()?;
        }
        disk.check()?;
        let removed = token_files.iter().try_for_each(|path| fs::remove(path));
        // Also sync after a failed removal, because a retry would not find the tokens that are already gone.
        sync().and(removed)
    }

    /// Returns this process's tokens in a log's directory, and the base offsets of its segments.
    fn list_tokens_and_segments(&self, dir: &Path) -> Result<(Vec<Token>, Vec<i64>), StorageError> {
        let mut tokens = Vec::new();
        let mut segments = Vec::new();
        fs::list(dir, |entry| {
            tokens
                .extend(Token::parse(entry.name()).filter(|it| it.0 >> 64 == u128::from(self.token_prefix)));
            if let SegmentFile::Log(base_offset) = parse_file_name(entry.name()) {
                segments.push(base_offset);
            }
            Ok(())
        })?;
        Ok((tokens, segments))
    }
}
