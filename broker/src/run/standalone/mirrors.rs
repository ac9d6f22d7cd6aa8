//! KafkaMirrors in standalone mode: watches their manifest files, and drives the mirrors from the brokers'
//! reports.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use milena_standalone::{
    Standalone,
    manifest::{self, Manifest},
};
use tokio::{
    task::{JoinSet, block_in_place},
    time::{sleep, timeout},
};
use tracing::warn;

use super::fleet::Probes;
use crate::reports::mirror_reports;

/// File polling interval. A file is read only after it was unchanged for one interval, in case an editor is
/// still writing.
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// File polling interval while no file contains a mirror.
const IDLE_FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a KafkaMirror must be missing from the `--apply` files before it is deleted.
const DELETION_DELAY: Duration = Duration::from_secs(2);
/// Maximum interval at which the brokers' mirror progress reports are collected. It can be short, because all
/// brokers run in this process.
const MAX_REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Starts the mirror tasks. Dropping the returned set stops them.
pub(crate) fn start(
    standalone: &Arc<Standalone>,
    brokers: Arc<Probes>,
    files: Vec<AppliedFile>,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(drive_mirrors(standalone.clone(), brokers));
    if !files.is_empty() {
        tasks.spawn(follow_files(standalone.clone(), files));
    }
    tasks
}

async fn drive_mirrors(standalone: Arc<Standalone>, brokers: Arc<Probes>) {
    loop {
        let reports =
            brokers.running().iter().map(|broker| (broker.node.id, mirror_reports(broker))).collect();
        let next = standalone.step_mirrors(&reports).unwrap_or_else(|error| {
            warn!(%error, "cannot update mirrors; retrying");
            Some(MAX_REPORT_INTERVAL)
        });
        match next {
            Some(next) => {
                drop(timeout(next.min(MAX_REPORT_INTERVAL), standalone.until_mirrors_change()).await)
            }
            None => standalone.until_mirrors_change().await,
        }
    }
}

/// A file's modification time and length. `None` if it is missing, or is a pipe, which can be read only once.
type Stamp = Option<(SystemTime, u64)>;

/// A manifest file that was passed to `--apply`.
pub(crate) struct AppliedFile {
    path: PathBuf,
    /// The file's modification time and length when it was last read.
    read: Stamp,
    /// The file's modification time and length when it was last polled.
    seen: Stamp,
    /// The KafkaMirrors and Secrets that this manifest file defines. They are reloaded when the file changes.
    followed: Vec<Manifest>,
}

impl AppliedFile {
    /// Reads a file, and returns it with all its manifests.
    ///
    /// # Errors
    /// The first error in the file.
    pub(crate) fn read(path: &Path) -> Result<(AppliedFile, Vec<Manifest>), String> {
        let stamp = stamp(path);
        let all = manifest::read(path).map_err(|error| error.to_string())?;
        let followed = all.iter().filter(|one| matches!(one, Manifest::Mirror(_) | Manifest::Secret(_)));
        let file = AppliedFile {
            path: path.to_owned(),
            read: stamp,
            seen: stamp,
            followed: followed.cloned().collect(),
        };
        Ok((file, all))
    }

    /// Reloads the file if it changed, and returns whether it did. An invalid file keeps its previous
    /// content.
    fn refresh(&mut self) -> bool {
        let now = stamp(&self.path);
        let is_at_rest = std::mem::replace(&mut self.seen, now) == now;
        if now.is_none() || now == self.read || !is_at_rest {
            return false;
        }
        self.read = now;
        match block_in_place(|| AppliedFile::read(&self.path)) {
            Ok((file, _)) if stamp(&self.path) == now => {
                *self = file;
                return true;
            }
            Ok(_) => {}
            Err(error) => warn!("{error}; mirrors are unchanged"),
        }
        false
    }
}

fn stamp(path: &Path) -> Stamp {
    let metadata = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    Some((metadata.modified().ok()?, metadata.len()))
}

fn mirror_names(files: &[AppliedFile]) -> BTreeSet<String> {
    let name = |manifest: &Manifest| match manifest {
        Manifest::Mirror(mirror) => mirror.metadata.name.clone(),
        _ => None,
    };
    files.iter().flat_map(|file| &file.followed).filter_map(name).collect()
}

async fn follow_files(standalone: Arc<Standalone>, mut files: Vec<AppliedFile>) {
    let (mut applied, mut changed) = (mirror_names(&files), Instant::now());
    loop {
        sleep(if applied.is_empty() { IDLE_FILE_POLL_INTERVAL } else { FILE_POLL_INTERVAL }).await;
        if files.iter_mut().map(AppliedFile::refresh).filter(|is_new| *is_new).count() > 0 {
            changed = Instant::now();
            let manifests: Vec<Manifest> = files.iter().flat_map(|file| file.followed.clone()).collect();
            if let Err(error) = block_in_place(|| super::manifests::apply(&standalone, &manifests)) {
                warn!("{error}; mirrors are unchanged");
            }
            applied.extend(mirror_names(&files));
        }
        if changed.elapsed() >= DELETION_DELAY {
            let stay = mirror_names(&files);
            for name in applied.difference(&stay) {
                match standalone.delete_mirror(name) {
                    Ok(()) => super::print_line(&format!("kafkamirror/{name} deleted")),
                    Err(error) => warn!(mirror = name, %error, "cannot delete the mirror"),
                }
            }
            applied = stay;
        }
    }
}
