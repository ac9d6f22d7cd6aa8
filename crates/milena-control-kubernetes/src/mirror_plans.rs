//! Mirror plans: the operator's instructions to the brokers for each KafkaMirror, published in the cluster's
//! credentials Secret.
//!
//! During a cutover or failback, a plan makes the broker block some client writes. The broker saves each plan
//! to disk before it acts on it, so that it keeps blocking those writes if it restarts while the API server
//! is down (safety rule 15).

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use k8s_openapi::api::core::v1::Secret;
use milena_control::{cluster::ClusterImage, private_file};
use milena_crds::mirror::{MIRRORS_KEY, MirrorPlan, MirrorPlans, MirrorRecords, Phase, plans_of};
use milena_storage::StateFile;
use tracing::warn;

use super::json_error;

/// Name of the cache file in the first log directory.
const FILE: &str = "last-known-mirrors";
/// Maximum size of the cache file, in bytes. Its content comes from a Secret, and the size limit of a Secret
/// is lower.
const MAX_BYTES: u64 = 2 * 1024 * 1024;

/// Reads the mirror plans (the operator's instructions for each KafkaMirror) from the credentials Secret.
/// Returns `None` if the plans are invalid, or if the Secret was re-created and the operator has not written
/// them again yet.
pub(crate) fn read(secret: &Secret) -> Option<MirrorPlans> {
    let text = secret.data.as_ref()?.get(MIRRORS_KEY)?;
    let records = serde_json::from_slice::<MirrorRecords>(&text.0);
    let unreadable = |error: &serde_json::Error| {
        warn!(
            error = %json_error::describe(error),
            "invalid mirror plans in the credentials Secret; keeping the current plans"
        )
    };
    records.inspect_err(unreadable).ok().map(|records| plans_of(&records))
}

/// The operator's instructions for each KafkaMirror (mirror plans) that this broker acts on, and the file
/// that caches them.
pub(crate) struct MirrorPlanCache {
    file: PathBuf,
    published: Arc<MirrorPlans>,
    /// Whether the cache file is out of date, because the last write to it failed.
    is_behind: bool,
}

impl MirrorPlanCache {
    /// Starts with the mirror plans that are cached in the given log directory.
    pub(crate) fn remembered(dir: &Path) -> MirrorPlanCache {
        let file = dir.join(FILE);
        let published = read_file(&file).unwrap_or_else(|error| {
            warn!(path = %file.display(), %error, "failed to read the cached mirror plans");
            MirrorPlans::new()
        });
        MirrorPlanCache { file, published: Arc::new(published), is_behind: false }
    }

    /// Returns whether the last write of the cache file failed. The next call to [`MirrorPlanCache::admit`]
    /// retries it.
    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Saves the image's mirror plans (the operator's instructions for each KafkaMirror) to disk, and returns
    /// the image with the plans that the broker may act on. A mirror keeps its previous plan if the new plan
    /// must not be applied yet. Blocks on disk I/O if the plans changed.
    pub(crate) fn admit(&mut self, image: Arc<ClusterImage>) -> Arc<ClusterImage> {
        if !image.from_cache && (self.is_behind || image.mirrors != self.published) {
            let admit = |(name, plan): (&String, &MirrorPlan)| {
                let before =
                    self.published.get(name).filter(|before| ends_failback_too_early(plan, before, &image));
                (name.clone(), before.unwrap_or(plan).clone())
            };
            let plans: MirrorPlans = image.mirrors.iter().map(admit).collect();
            if self.is_behind || plans != *self.published {
                self.remember(plans);
            }
        }
        if Arc::ptr_eq(&image.mirrors, &self.published)
            || image.mirrors.is_empty() && self.published.is_empty()
        {
            return image;
        }
        Arc::new(ClusterImage { mirrors: self.published.clone(), ..image.as_ref().clone() })
    }

    /// Writes the mirror plans to disk and applies them. If the write fails and any plan is in a cutover or
    /// failback, the previous plans stay in effect. Otherwise the broker could report that it blocks client
    /// writes, restart without the plan, and accept those writes.
    fn remember(&mut self, plans: MirrorPlans) {
        let written = write_file(&self.file, &plans);
        if let (Err(error), false) = (&written, self.is_behind) {
            warn!(
                path = %self.file.display(), %error,
                "failed to write the mirror plans to disk; no cutover can start until this succeeds"
            );
        }
        self.is_behind = written.is_err();
        let is_calm = |plan: &MirrorPlan| matches!(plan.phase, Phase::Following | Phase::Here);
        if written.is_ok() || plans.values().all(is_calm) {
            self.published = Arc::new(plans);
        }
    }
}

/// Returns whether `plan` ends a failback before this broker sees all of the mirror's partitions marked as
/// mirrored again (`mirror=` in the partition state). Plans and partition states arrive on separate watches,
/// so the plan can come first. If the broker applied it now, it would accept writes to the unmarked
/// partitions, and those records would never reach the source cluster.
fn ends_failback_too_early(plan: &MirrorPlan, before: &MirrorPlan, image: &ClusterImage) -> bool {
    let topics = image.topics.values().filter(|topic| topic.mirror.as_deref() == Some(plan.name.as_str()));
    before.phase == Phase::Returning
        && !matches!(plan.phase, Phase::Here | Phase::Returning)
        && !plan.without_source
        && topics.flat_map(|topic| topic.partitions.iter().flatten()).any(|state| state.mirror.is_none())
}

fn read_file(file: &Path) -> io::Result<MirrorPlans> {
    let found = private_file::read(file, MAX_BYTES)?;
    let plans = found.map(|found| serde_json::from_slice(&found)).transpose();
    Ok(plans.map_err(|_| io::ErrorKind::InvalidData)?.unwrap_or_default())
}

fn write_file(file: &Path, plans: &MirrorPlans) -> io::Result<()> {
    let file = StateFile::at(file).private();
    if plans.is_empty() { file.remove() } else { file.write(&serde_json::to_vec(plans)?) }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use milena_control::cluster::Topic;

    use super::*;

    fn image(phase: Phase, flag: &str) -> Arc<ClusterImage> {
        let plan = MirrorPlan { name: "old".to_owned(), phase, ..MirrorPlan::default() };
        let mut image =
            ClusterImage { mirrors: Arc::new([("old".to_owned(), plan)].into()), ..Default::default() };
        let state = format!("replicas=0 leader=0 leaderEpoch=0 partitionEpoch=0 isr=0.0000000a-0 elr={flag}");
        image.put_topic(Arc::new(Topic {
            id: uuid::Uuid::max(),
            name: "a".into(),
            config: Default::default(),
            replicas: None,
            partitions: vec![Some(state.parse().unwrap())],
            mirror: Some("old".into()),
            origin: None,
            remote: Default::default(),
            moves: Default::default(),
        }));
        Arc::new(image)
    }

    fn phase(image: &ClusterImage) -> Phase {
        image.mirrors["old"].phase
    }

    #[test]
    fn writes_are_held_until_the_partitions_follow_again() {
        let dir = tempfile::tempdir().unwrap();
        let mut plans = MirrorPlanCache::remembered(dir.path());
        assert_eq!(phase(&plans.admit(image(Phase::Returning, ""))), Phase::Returning);
        assert_eq!(phase(&plans.admit(image(Phase::Following, ""))), Phase::Returning);
        assert_eq!(fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode() & 0o777, 0o600);
        // The broker also stays in the failback phase if it restarts while the API server is down.
        let mut plans = MirrorPlanCache::remembered(dir.path());
        let remembered = Arc::new(ClusterImage { from_cache: true, ..Default::default() });
        assert_eq!(phase(&plans.admit(remembered)), Phase::Returning);
        assert_eq!(phase(&plans.admit(image(Phase::Following, " mirror=old"))), Phase::Following);
        assert!(plans.admit(Arc::default()).mirrors.is_empty() && !dir.path().join(FILE).exists());
    }

    #[test]
    fn a_broker_joins_no_round_while_writes_fail() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("missing");
        let mut plans = MirrorPlanCache::remembered(&missing);
        assert_eq!(phase(&plans.admit(image(Phase::Here, ""))), Phase::Here);
        assert_eq!(phase(&plans.admit(image(Phase::Returning, ""))), Phase::Here);
        fs::create_dir(missing).unwrap();
        assert!(plans.is_behind());
        assert_eq!(phase(&plans.admit(image(Phase::Returning, ""))), Phase::Returning);
    }
}
