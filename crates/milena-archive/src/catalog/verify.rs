//! Checks what a restore can deliver before it begins, and names the topics that it cannot deliver in full.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{Catalog, History, RestorePlan, plan::SCHEMAS_TOPIC, show_time};
use crate::{
    bucket::{Bucket, BucketError},
    layout::PartitionFolder,
    manifest::Manifest,
    tier::TierError,
};

/// Maximum number of partitions that are checked concurrently.
const CONCURRENCY: usize = 16;

/// A reason why a topic cannot be restored exactly as it was at the restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shortfall {
    NotTiered,
    NoSchemas,
    Inconsistent,
    NoManifest,
    NoHistory,
    MissingObjects,
    CompactedSince,
    DeletedSince,
}

impl Shortfall {
    fn describe(self) -> &'static str {
        match self {
            Self::NotTiered => "these topics are restored without records because they were not tiered",
            Self::NoSchemas => {
                "the schema registry's topic was not tiered, so import the schemas with their old IDs before clients \
                 register new ones"
            }
            Self::Inconsistent => {
                "these topics were mirrored or had remote.log.copy.disable set, so their transactions and group offsets \
                 may not match other topics"
            }
            Self::NoManifest => {
                "these topics have partitions that are restored empty because their records were deleted or never \
                 reached the bucket"
            }
            Self::NoHistory => {
                "the restore-points.json files of these topics are missing or damaged, so the topics are restored from \
                 their current manifests and are not part of the consistent cut"
            }
            Self::MissingObjects => "these topics lack records because objects are missing from the bucket",
            Self::CompactedSince => {
                "these topics were compacted after the restore point, so they contain later records and lack the values \
                 that those replaced"
            }
            Self::DeletedSince => "these topics may lack records that were deleted after the restore point",
        }
    }

    /// Returns whether this shortfall needs an administrator's attention.
    fn is_damage(self) -> bool {
        matches!(self, Self::NoSchemas | Self::NoHistory | Self::MissingObjects | Self::CompactedSince)
    }
}

impl RestorePlan {
    /// Checks that the bucket has the records of each topic in `catalog`, and notes in this plan which
    /// records to restore. Lists what cannot be restored exactly in `warnings` and `incomplete`.
    ///
    /// # Errors
    /// The bucket of the cluster to restore from does not respond.
    pub async fn verify(&mut self, catalog: &Catalog, origin: &Bucket) -> Result<(), BucketError> {
        if catalog.sequence.is_some() {
            self.until_ms = Some(self.catalog_ms);
        }
        let (mut found, mut partitions) = (BTreeMap::<Shortfall, BTreeSet<String>>::new(), Vec::new());
        for (name, topic) in &catalog.topics {
            let Some(borrowed) = self.topics.get_mut(name) else { continue };
            if !topic.tiered {
                let shortfall =
                    if name == SCHEMAS_TOPIC { Shortfall::NoSchemas } else { Shortfall::NotTiered };
                found.entry(shortfall).or_default().insert(name.clone());
                continue;
            }
            if topic.inconsistent {
                found.entry(Shortfall::Inconsistent).or_default().insert(name.clone());
            }
            borrowed.sequence = catalog.sequence;
            let mut ends = topic.ends.iter().copied();
            for partition in 0..topic.partitions {
                match catalog.sequence.zip(ends.next()) {
                    Some((_, 0)) => borrowed.empty.push(partition),
                    cut => partitions.push((
                        name.clone(),
                        PartitionFolder { topic_id: topic.id, partition },
                        cut,
                    )),
                }
            }
        }
        let until_ms = self.until_ms;
        let checks = stream::iter(partitions).map(|(name, folder, cut)| async move {
            let checked = match cut {
                Some((sequence, end)) => check_cut(origin, folder, sequence, end).await,
                None => check_manifest(origin, folder, until_ms).await,
            };
            match checked {
                Ok(shortfall) => Ok((name, shortfall)),
                Err(TierError::Bucket(error)) => Err(error),
                Err(_) if cut.is_some() => Ok((name, Some(Shortfall::NoHistory))),
                Err(_) => Ok((name, Some(Shortfall::MissingObjects))),
            }
        });
        let checked: Vec<(String, Option<Shortfall>)> =
            checks.buffer_unordered(CONCURRENCY).try_collect().await?;
        for (name, shortfall) in checked {
            let Some(shortfall) = shortfall else { continue };
            if let Some(borrowed) = self.topics.get_mut(&name).filter(|_| shortfall == Shortfall::NoHistory) {
                borrowed.sequence = None;
            }
            found.entry(shortfall).or_default().insert(name);
        }
        self.report(catalog, &found);
        Ok(())
    }

    fn report(&mut self, catalog: &Catalog, found: &BTreeMap<Shortfall, BTreeSet<String>>) {
        let list = |names: &BTreeSet<String>| names.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let tiered = self.topics.iter().filter(|(_, topic)| topic.tiered);
        let tiered: BTreeSet<String> = tiered.map(|(name, _)| name.clone()).collect();
        if catalog.sequence.is_none() && !tiered.is_empty() {
            self.warnings.push(format!(
                "the restore point {} is not a consistent cut (`milena backup list` shows which are), so transactions \
                 may be partial and group offsets may be ahead of the records in these topics: {}",
                show_time(self.catalog_ms),
                list(&tiered)
            ));
        }
        for (shortfall, names) in found {
            self.warnings.push(format!("{}: {}", shortfall.describe(), list(names)));
            if shortfall.is_damage() {
                self.incomplete.extend(names.iter().cloned());
            }
        }
    }
}

async fn check_cut(
    origin: &Bucket,
    folder: PartitionFolder,
    sequence: u64,
    end: i64,
) -> Result<Option<Shortfall>, TierError> {
    let (history, _) = History::read(origin, folder).await?;
    let Some(contents) = history.at(sequence).filter(|contents| contents.end() == end) else {
        return Ok(Some(Shortfall::NoHistory));
    };
    Ok((!has_all_objects(origin, folder, &contents, end).await?).then_some(Shortfall::MissingObjects))
}

/// Checks a partition's current tiered storage manifest, and returns the reason if the partition cannot be
/// restored in full from it. This applies to restore points that did not capture all partitions as one
/// consistent state, because a restore then takes the segments from the current manifest.
async fn check_manifest(
    origin: &Bucket,
    folder: PartitionFolder,
    until_ms: Option<i64>,
) -> Result<Option<Shortfall>, TierError> {
    let Some((manifest, _)) = Manifest::read(origin, folder).await? else {
        return Ok(Some(Shortfall::NoManifest));
    };
    let time_ms = until_ms.unwrap_or(i64::MAX);
    let copied = manifest.segments.iter().take_while(|segment| segment.copied_ms <= time_ms);
    let copied_end = copied.last().map_or(manifest.start, |last| last.end);
    Ok(if !has_all_objects(origin, folder, &manifest, manifest.end_at(time_ms)).await? {
        Some(Shortfall::MissingObjects)
    } else if manifest.cleaned_to > copied_end {
        Some(Shortfall::CompactedSince)
    } else {
        (until_ms.is_some() && manifest.start > 0).then_some(Shortfall::DeletedSince)
    })
}

/// Returns whether all segment objects with records below offset `end` exist. If the cluster to restore was
/// itself restored or copied, some of them are under the prefix of that earlier cluster, and are checked
/// there.
async fn has_all_objects(
    origin: &Bucket,
    folder: PartitionFolder,
    manifest: &Manifest,
    end: i64,
) -> Result<bool, BucketError> {
    let sources: BTreeSet<Option<u16>> = manifest.segments.iter().map(|segment| segment.origin).collect();
    for source in sources {
        let (bucket, folder) = match source.and_then(|index| manifest.origins.get(usize::from(index))) {
            Some(place) => {
                let bucket = place.url.parse().and_then(|location| origin.at(&location));
                (bucket.map_err(BucketError::Denied)?, PartitionFolder { topic_id: place.topic_id, ..folder })
            }
            None => (origin.clone(), folder),
        };
        let listed = bucket.list(&folder.to_string()).await?;
        let names: BTreeSet<String> = listed.into_iter().map(|entry| entry.name).collect();
        let mut needed =
            manifest.segments.iter().filter(|segment| segment.origin == source && segment.start < end);
        if !needed.all(|segment| names.contains(&folder.segment(segment.id))) {
            return Ok(false);
        }
    }
    Ok(true)
}
