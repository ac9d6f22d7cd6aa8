//! Models which file content and directory entries survive a power loss.

use std::{collections::BTreeMap, ffi::OsString, fs::File, os::unix::fs::FileExt};

use rand::{Rng, rngs::StdRng};

/// How a simulated power loss treats unsynced changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct PowerCut {
    /// Probability that each page and each length change survives.
    survival: f64,
    /// Size in bytes of the units that survive or are lost together.
    page: usize,
}

/// Sizes in bytes of the units in which a simulated power loss drops data. A real disk loses at least a
/// 512-byte sector, but the test files are small, so smaller units are used too.
///
/// The minimum is 8, because no checksum covers a batch's 4-byte leader epoch, so losing only the epoch could
/// go unnoticed. Any 8 bytes that overlap the epoch also overlap the length before it or the magic byte after
/// it.
const PAGES: [usize; 4] = [8, 64, 512, 4096];

impl PowerCut {
    pub(super) fn random(rng: &mut StdRng) -> PowerCut {
        PowerCut {
            survival: [0.0, 0.3, 0.5, 0.9, 1.0][rng.random_range(0..5)],
            page: PAGES[rng.random_range(0..PAGES.len())],
        }
    }
}

/// A change to a file that is not known to be durable.
#[derive(Clone, Debug)]
enum Change {
    Write {
        at: usize,
        bytes: Vec<u8>,
        /// Whether a failed sync dropped this write. The kernel then considers the pages clean and never
        /// writes them.
        lost: bool,
    },
    SetLen(usize),
}

/// The durable content and the pending changes of a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    durable: Vec<u8>,
    pending: Vec<Change>,
    /// Whether a sync of this file has failed.
    lost: bool,
}

impl Content {
    pub(super) fn durable(bytes: Vec<u8>) -> Content {
        Content { durable: bytes, ..Content::default() }
    }

    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        self.pending.push(Change::Write { at, bytes: bytes.to_vec(), lost: false });
    }

    pub(super) fn set_len(&mut self, len: usize) {
        self.pending.push(Change::SetLen(len));
    }

    /// Simulates a successful sync.
    pub(super) fn sync(&mut self) {
        self.durable = self.survivors(|_| true, usize::MAX);
        self.pending.clear();
    }

    /// Asserts that the model has missed no write: its durable content must equal the real file.
    pub(super) fn assert_matches_file(&self, file: &File) {
        let mut held = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
        file.read_exact_at(&mut held, 0).unwrap();
        assert!(
            self.durable == held || self.lost,
            "the simulated disk missed a write: its content differs from the real file"
        );
    }

    /// Simulates a failed sync: some pages become clean without reaching the disk.
    pub(super) fn fail_sync(&mut self, rng: &mut StdRng) {
        self.lost = true;
        for change in &mut self.pending {
            if let Change::Write { lost, .. } = change {
                *lost |= rng.random::<bool>();
            }
        }
    }

    /// Returns the file's content without the writes whose sync failed. Reads see this content once the page
    /// cache has evicted those writes.
    pub(super) fn without_lost(&self) -> Vec<u8> {
        self.survivors(|_| true, usize::MAX)
    }

    /// Returns the content after a power loss.
    pub(super) fn after(&self, cut: PowerCut, rng: &mut StdRng) -> Vec<u8> {
        self.survivors(|_| rng.random_bool(cut.survival), cut.page)
    }

    fn survivors(&self, mut survives: impl FnMut(&Change) -> bool, page: usize) -> Vec<u8> {
        let mut data = self.durable.clone();
        let mut len = data.len();
        for change in &self.pending {
            match change {
                Change::SetLen(new) if survives(change) => {
                    len = *new;
                    data.resize(len, 0);
                }
                Change::SetLen(_) => {}
                Change::Write { at, bytes, lost } => {
                    let end = at + bytes.len();
                    // The file's new length can reach the disk without the data. The range then reads as
                    // zeros.
                    if end > len && survives(change) {
                        len = end;
                    }
                    let mut from = *at;
                    while from < end {
                        let to = (from / page + 1).saturating_mul(page).min(end);
                        if !lost && survives(change) {
                            data.resize(data.len().max(to), 0);
                            data[from..to].copy_from_slice(&bytes[from - at..to - at]);
                        }
                        from = to;
                    }
                }
            }
        }
        data.resize(len, 0);
        data
    }
}

/// Identifies a file or directory independently of its name.
pub(super) type Id = u64;

/// A change to a directory that is not known to be durable.
#[derive(Clone, Debug)]
pub(super) enum EntryChange {
    Add(OsString, Id),
    Remove(OsString),
    Move { from: OsString, to: OsString, id: Id },
}

/// The durable entries and the pending changes of a directory.
#[derive(Clone, Debug, Default)]
pub(super) struct Entries {
    durable: BTreeMap<OsString, Id>,
    pending: Vec<EntryChange>,
}

impl Entries {
    pub(super) fn durable(entries: BTreeMap<OsString, Id>) -> Entries {
        Entries { durable: entries, pending: Vec::new() }
    }

    pub(super) fn change(&mut self, change: EntryChange) {
        self.pending.push(change);
    }

    pub(super) fn sync(&mut self) {
        let all = std::mem::take(&mut self.pending);
        self.durable = self.with(all.iter());
    }

    /// Returns the entries after a power loss. A prefix of the pending changes survives, as with the journals
    /// of ext4, XFS and btrfs.
    pub(super) fn after(&self, cut: PowerCut, rng: &mut StdRng) -> BTreeMap<OsString, Id> {
        let up_to = match cut.survival {
            0.0 => 0,
            1.0 => self.pending.len(),
            _ => rng.random_range(0..=self.pending.len()),
        };
        self.with(self.pending.iter().take(up_to))
    }

    fn with<'a>(&self, changes: impl Iterator<Item = &'a EntryChange>) -> BTreeMap<OsString, Id> {
        let mut entries = self.durable.clone();
        for change in changes {
            match change {
                EntryChange::Add(name, id) => {
                    entries.insert(name.clone(), *id);
                }
                EntryChange::Remove(name) => {
                    entries.remove(name);
                }
                EntryChange::Move { from, to, id } => {
                    if entries.get(from) == Some(id) {
                        entries.remove(from);
                    }
                    entries.insert(to.clone(), *id);
                }
            }
        }
        entries
    }
}
