//! The simulated disk: its fault plan and its durable state.

use std::{
    collections::{BTreeMap, HashMap},
    ffi::OsString,
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use rustix::io::Errno;

use super::content::{Content, Entries, EntryChange, Id, PowerCut};

/// A kind of system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Opening an existing file, or listing a directory.
    Open,
    /// Creating a file or directory.
    Create,
    Read,
    /// Overwriting existing bytes.
    Write,
    /// Writing past the end of a file.
    Extend,
    SetLen,
    Allocate,
    Sync,
    Rename,
    Remove,
    /// Writing pages back without a sync.
    WriteBack,
}

impl Op {
    /// All operations except write-back, which runs on another thread.
    pub(crate) const ALL: [Op; 10] = [
        Op::Open,
        Op::Create,
        Op::Read,
        Op::Write,
        Op::Extend,
        Op::SetLen,
        Op::Allocate,
        Op::Sync,
        Op::Rename,
        Op::Remove,
    ];
}

/// A single injected failure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failure {
    pub(crate) op: Op,
    /// Number of calls of `op` that succeed before one fails.
    pub(crate) after: u32,
    pub(crate) errno: Errno,
}

/// The faults to inject.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Plan {
    /// Number of calls after which the process counts as crashed. Later calls have no effect.
    pub(crate) dies_after: Option<u64>,
    pub(crate) failure: Option<Failure>,
    /// Whether the disk is full.
    pub(crate) full: bool,
    /// Whether reads and writes are occasionally interrupted or short.
    pub(crate) short_io: bool,
}

impl Plan {
    /// Returns whether any fault is planned that makes an operation fail. Short and interrupted I/O does not
    /// count, because it is retried.
    pub(crate) fn is_harmful(&self) -> bool {
        self.dies_after.is_some() || self.failure.is_some() || self.full
    }
}

/// How a system call on the simulated disk ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Pass,
    /// Only some of the bytes are read or written.
    Short,
    Fail(Errno),
}

const ROOT: Id = 0;

/// A simulated disk mounted on a directory.
pub(crate) struct Disk {
    root: PathBuf,
    rng: StdRng,
    plan: Plan,
    dead: bool,
    /// Failures injected so far.
    failed: Vec<(Op, Errno)>,
    files: HashMap<Id, Content>,
    dirs: HashMap<Id, Entries>,
    /// IDs by inode number. A reused inode number gets a new ID.
    ids: HashMap<u64, Id>,
    next_id: Id,
    boots: u32,
    mounts: u32,
}

impl Disk {
    pub(super) fn new(root: &Path, seed: u64) -> Disk {
        let mut disk = Disk {
            root: root.to_path_buf(),
            rng: StdRng::seed_from_u64(seed),
            plan: Plan::default(),
            dead: false,
            failed: Vec::new(),
            files: HashMap::new(),
            dirs: HashMap::new(),
            ids: HashMap::new(),
            next_id: ROOT,
            boots: 0,
            mounts: 0,
        };
        disk.take_as_durable(root);
        disk
    }

    /// Replaces the fault plan.
    pub(crate) fn plan(&mut self, plan: Plan) {
        self.plan = plan;
        self.failed.clear();
    }

    /// Returns whether the simulated process has crashed.
    pub(crate) fn is_dead(&self) -> bool {
        self.dead
    }

    /// Returns the failures injected under the current plan.
    pub(crate) fn failed(&self) -> &[(Op, Errno)] {
        &self.failed
    }

    pub(super) fn boot_id(&self) -> String {
        format!("boot {}", self.boots)
    }

    pub(super) fn mount_id(&self) -> String {
        format!("mount {}", self.mounts)
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.rng.random_range(0..bound)
    }

    pub(super) fn inject_fault(&mut self, op: Op) -> Verdict {
        if let Some(left) = &mut self.plan.dies_after {
            match left.checked_sub(1) {
                Some(less) => *left = less,
                None => self.dead = true,
            }
        }
        if self.dead {
            return Verdict::Fail(Errno::IO);
        }
        if let Some(failure) = self.plan.failure.as_mut().filter(|failure| failure.op == op) {
            let errno = failure.errno;
            match failure.after.checked_sub(1) {
                Some(less) => failure.after = less,
                None => {
                    self.plan.failure = None;
                    self.failed.push((op, errno));
                    return Verdict::Fail(errno);
                }
            }
        }
        if self.plan.full && matches!(op, Op::Create | Op::Extend | Op::Allocate) {
            self.failed.push((op, Errno::NOSPC));
            return Verdict::Fail(Errno::NOSPC);
        }
        if self.plan.short_io && matches!(op, Op::Read | Op::Write | Op::Extend) {
            return match self.rng.random_range(0..6) {
                0 => Verdict::Fail(Errno::INTR),
                1 => Verdict::Short,
                _ => Verdict::Pass,
            };
        }
        Verdict::Pass
    }

    /// Simulates a process crash. Everything that it wrote survives.
    pub(crate) fn process_death(&mut self) {
        self.dead = false;
        self.plan = Plan::default();
    }

    /// Simulates a power loss and reboot. Any subset of the unsynced changes may survive.
    pub(crate) fn power_cut(&mut self) {
        self.boots += 1;
        self.mount_again();
    }

    /// Simulates detaching the volume from a running process and remounting it. Unsynced changes are lost as
    /// in a power loss.
    pub(crate) fn mount_again(&mut self) {
        self.process_death();
        self.mounts += 1;
        let cut = PowerCut::random(&mut self.rng);
        let root = self.root.clone();
        self.restore(ROOT, &root, cut);
        self.files.clear();
        self.dirs.clear();
        self.ids.clear();
        self.next_id = ROOT;
        self.take_as_durable(&root);
    }

    /// Rewrites a directory tree to its state after a power loss. Surviving files keep their inodes.
    fn restore(&mut self, dir: Id, path: &Path, cut: PowerCut) {
        let entries = self.dirs[&dir].after(cut, &mut self.rng);
        for found in fs::read_dir(path).unwrap().map(Result::unwrap) {
            let id = self.id(found.metadata());
            if entries.get(&found.file_name()) != Some(&id) {
                remove(&found.path());
            }
        }
        for (name, id) in entries {
            let path = path.join(name);
            if let Some(content) = self.files.get(&id) {
                fs::write(path, content.after(cut, &mut self.rng)).unwrap();
            } else {
                fs::create_dir_all(&path).unwrap();
                self.restore(id, &path, cut);
            }
        }
    }

    /// Registers everything at `path` as durable.
    fn take_as_durable(&mut self, path: &Path) -> Id {
        let id = self.assign_id(&fs::metadata(path).unwrap());
        if path.is_file() {
            self.files.insert(id, Content::durable(fs::read(path).unwrap()));
            return id;
        }
        let mut entries = BTreeMap::new();
        for entry in fs::read_dir(path).unwrap() {
            let entry = entry.unwrap();
            entries.insert(entry.file_name(), self.take_as_durable(&entry.path()));
        }
        self.dirs.insert(id, Entries::durable(entries));
        id
    }

    fn assign_id(&mut self, meta: &fs::Metadata) -> Id {
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert(meta.ino(), id);
        id
    }

    fn id(&self, meta: io::Result<fs::Metadata>) -> Id {
        self.ids[&meta.unwrap().ino()]
    }

    fn content(&mut self, file: &File) -> &mut Content {
        let id = self.id(file.metadata());
        self.files.get_mut(&id).unwrap()
    }

    /// Returns the entries of `path`'s parent directory, and its file name.
    fn parent_entries(&mut self, path: &Path) -> (&mut Entries, OsString) {
        let id = self.id(fs::metadata(path.parent().unwrap()));
        (self.dirs.get_mut(&id).unwrap(), path.file_name().unwrap().to_owned())
    }

    pub(super) fn created(&mut self, path: &Path, file: &File) {
        let id = self.assign_id(&file.metadata().unwrap());
        self.files.insert(id, Content::default());
        let (entries, name) = self.parent_entries(path);
        entries.change(EntryChange::Add(name, id));
    }

    pub(super) fn created_dir(&mut self, path: &Path) {
        let id = self.assign_id(&fs::metadata(path).unwrap());
        self.dirs.insert(id, Entries::default());
        let (entries, name) = self.parent_entries(path);
        entries.change(EntryChange::Add(name, id));
    }

    pub(super) fn written(&mut self, file: &File, position: u64, bytes: &[u8]) {
        self.content(file).write(usize::try_from(position).unwrap(), bytes);
    }

    pub(super) fn resized(&mut self, file: &File, len: u64) {
        self.content(file).set_len(usize::try_from(len).unwrap());
    }

    pub(super) fn renamed(&mut self, from: &Path, to: &Path) {
        assert_eq!(
            from.parent(),
            to.parent(),
            "the simulated disk does not support renames between directories"
        );
        let id = self.id(fs::metadata(to));
        let (entries, name) = self.parent_entries(to);
        let from = from.file_name().unwrap().to_owned();
        entries.change(EntryChange::Move { from, to: name, id });
    }

    pub(super) fn removed(&mut self, path: &Path) {
        let (entries, name) = self.parent_entries(path);
        entries.change(EntryChange::Remove(name));
    }

    pub(super) fn sync(&mut self, file: &File) -> io::Result<()> {
        match self.inject_fault(Op::Sync) {
            Verdict::Fail(errno) => {
                let id = self.id(file.metadata());
                if !self.dead {
                    self.files.get_mut(&id).unwrap().fail_sync(&mut self.rng);
                }
                Err(errno.into())
            }
            _ => {
                let content = self.content(file);
                content.sync();
                content.assert_matches_file(file);
                Ok(())
            }
        }
    }

    /// Simulates write-back, which makes nothing durable. A failure loses data like a failed sync.
    pub(super) fn write_back(&mut self, file: &File) -> io::Result<()> {
        let Verdict::Fail(errno) = self.inject_fault(Op::WriteBack) else { return Ok(()) };
        let id = self.id(file.metadata());
        self.files.get_mut(&id).unwrap().fail_sync(&mut self.rng);
        Err(errno.into())
    }

    pub(super) fn drop_cache(&mut self, file: &File) {
        let on_disk = self.content(file).without_lost();
        file.set_len(0).unwrap();
        file.write_all_at(&on_disk, 0).unwrap();
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        if let Verdict::Fail(errno) = self.inject_fault(Op::Sync) {
            return Err(errno.into());
        }
        let id = self.id(fs::metadata(path));
        self.dirs.get_mut(&id).unwrap().sync();
        Ok(())
    }

    pub(super) fn sync_everything(&mut self) -> io::Result<()> {
        if let Verdict::Fail(errno) = self.inject_fault(Op::Sync) {
            if self.dead {
                return Err(errno.into());
            }
            self.files.values_mut().for_each(|content| content.fail_sync(&mut self.rng));
            return Err(errno.into());
        }
        self.files.values_mut().for_each(Content::sync);
        self.dirs.values_mut().for_each(Entries::sync);
        Ok(())
    }
}

fn remove(path: &Path) {
    if path.is_dir() { fs::remove_dir_all(path).unwrap() } else { fs::remove_file(path).unwrap() }
}
