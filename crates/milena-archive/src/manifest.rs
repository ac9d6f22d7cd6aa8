//! The manifest of a partition: the one truth about what the bucket has of it, and its legal changes. Pure, but for
//! [`Manifest::read`].

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    bucket::{Bucket, BucketError, Version},
    layout::{ObjectId, PartitionFolder},
    tier::TierError,
};

/// A manifest of a higher format is neither read nor replaced.
const FORMAT: u32 = 1;
/// The leader epoch of every record that comes from an origin: the epochs of another cluster mean nothing here.
pub const BORROWED_EPOCH: i32 = 0;

/// What the bucket has of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    format: u32,
    /// Leader epoch of the broker that wrote it: a leader of a lower one may not (rule 16).
    pub leader_epoch: i32,
    /// Counts replacements. Buckets tell versions apart by content, so no two may be the same.
    pub sequence: u64,
    /// Version of the partition's remote state when this was written; 0 if it had none or an earlier release wrote this.
    #[serde(default)]
    pub remote_version: u32,
    /// Series of the takeover after which the records were last found to be the owner's (rule 22).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) takeover: Option<Uuid>,
    /// Log end offset at the first upload of a compacted partition. Replicas may have dropped different tombstones below it, so
    /// all segments up to here have to come from one replica (rule 18).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) baseline_end: Option<i64>,
    /// The log start offset.
    pub start: i64,
    /// Records below have been compacted.
    pub cleaned_to: i64,
    /// In the order of their offsets. Offsets between two of them have no records.
    pub segments: Vec<Segment>,
    /// Leader epochs, each with its first offset.
    pub epochs: Vec<(i32, i64)>,
    /// Where borrowed segments lie.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub origins: Vec<Place>,
    /// Objects that no manifest will name again, each with the time from which on it may be deleted, ms (rule 19).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<(ObjectId, i64)>,
}

/// One object with records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Segment {
    /// Its name.
    pub id: ObjectId,
    /// The first offset that is served from it.
    pub start: i64,
    /// The offset behind the last one that is served from it.
    pub end: i64,
    /// Bytes of its batches.
    pub bytes: u64,
    /// Bytes of the index that follows them.
    pub index_bytes: u32,
    /// Bytes of the producers that follow that.
    pub producer_bytes: u32,
    /// The largest timestamp of its records, -1 for none.
    pub newest_ms: i64,
    /// When its last record came to the bucket.
    pub copied_ms: i64,
    /// Which of the manifest's origins it belongs to; none for this cluster's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<u16>,
}

/// A topic in another cluster's bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Place {
    /// The bucket and its prefix.
    pub url: String,
    /// The topic's id there.
    pub topic_id: Uuid,
}

impl Segment {
    /// The time that retention goes by.
    pub fn retained_from_ms(&self) -> i64 {
        if self.newest_ms < 0 { self.copied_ms } else { self.newest_ms }
    }
}

impl Manifest {
    /// Of a partition that begins at `start` and has nothing in the bucket.
    pub fn empty(start: i64) -> Manifest {
        Manifest {
            format: FORMAT,
            leader_epoch: -1,
            sequence: 0,
            remote_version: 0,
            takeover: None,
            baseline_end: None,
            start,
            cleaned_to: 0,
            segments: Vec::new(),
            epochs: Vec::new(),
            origins: Vec::new(),
            retired: Vec::new(),
        }
    }

    /// The manifest of a partition, if it has one.
    ///
    /// # Errors
    /// The bucket does not answer, or what it has is no manifest.
    pub async fn read(
        bucket: &Bucket,
        folder: PartitionFolder,
    ) -> Result<Option<(Manifest, Version)>, TierError> {
        let name = folder.manifest();
        match bucket.get(&name).await {
            Ok((bytes, version)) => match Manifest::decode(&bytes) {
                Ok(manifest) => Ok(Some((manifest, version))),
                Err(reason) => Err(TierError::Damaged { name, reason }),
            },
            Err(BucketError::NotFound) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads what [`Manifest::encode`] wrote.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, String> {
        let manifest: Manifest = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if manifest.format > FORMAT {
            return Err(format!("it has format {}, which only a later release knows", manifest.format));
        }
        let mut end = 0;
        for segment in &manifest.segments {
            let has_place = segment.origin.is_none_or(|origin| usize::from(origin) < manifest.origins.len());
            if segment.start < end || segment.end <= segment.start.max(manifest.start) || !has_place {
                return Err(format!("segment {} does not fit in", segment.id));
            }
            end = segment.end;
        }
        if manifest.start < 0 {
            return Err(format!("it starts at offset {}", manifest.start));
        }
        Ok(manifest)
    }

    /// As it is kept in the bucket.
    pub fn encode(&self) -> Vec<u8> {
        // Numbers, texts and lists of them cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The offset behind the last record.
    pub fn end(&self) -> i64 {
        self.segments.last().map_or(self.start, |last| last.end)
    }

    /// Returns whether the bucket may hold a value whose tombstone only the uploading replica still has.
    pub(crate) fn has_partial_baseline(&self) -> bool {
        !self.segments.is_empty() && self.baseline_end.is_some_and(|end| self.end() < end)
    }

    /// Where it ended at that time, ms. Never within what has been compacted since: keys would be missing.
    pub fn end_at(&self, moment_ms: i64) -> i64 {
        let there = self.segments.iter().take_while(|segment| segment.copied_ms <= moment_ms).last();
        there.map_or(self.start, |last| last.end).max(self.cleaned_to).min(self.end())
    }

    /// Bytes of all batches.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).fold(0, u64::saturating_add)
    }

    /// The segments that end above `offset`.
    pub fn segments_from(&self, offset: i64) -> &[Segment] {
        let first = self.segments.partition_point(|segment| segment.end <= offset);
        self.segments.get(first..).unwrap_or_default()
    }

    /// The leader epoch that wrote `offset`.
    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        self.epochs.iter().take_while(|(_, start)| *start <= offset).last().map(|(epoch, _)| *epoch)
    }

    /// The greatest leader epoch up to `epoch`, and where it ends; none where no later one is known.
    pub fn epoch_end(&self, epoch: i32) -> Option<(i32, i64)> {
        let later = self.epochs.iter().position(|(known, _)| *known > epoch)?;
        let floor =
            later.checked_sub(1).and_then(|at| self.epochs.get(at)).map_or(epoch, |(known, _)| *known);
        self.epochs.get(later).map(|(_, start)| (floor, self.start.max(*start)))
    }

    /// The objects that it names, be it as retired.
    pub fn known_objects(&self) -> std::collections::HashSet<ObjectId> {
        let retired = self.retired.iter().map(|(id, _)| *id);
        self.segments.iter().map(|segment| segment.id).chain(retired).collect()
    }

    /// Adds a segment behind all others, with the leader epochs that wrote it.
    pub fn push(&mut self, segment: Segment, epochs: &[(i32, i64)]) {
        if self.segments.is_empty() {
            self.start = self.start.max(segment.start);
            self.epochs.clear();
        }
        for (epoch, start) in epochs {
            if self.epochs.last().is_none_or(|(last, _)| last != epoch) {
                self.epochs.push((*epoch, segment.start.max(*start)));
            }
        }
        self.segments.push(segment);
    }

    /// Lets the records below `offset` go. Their objects may be deleted from `delete_at_ms` on.
    pub fn raise_start(&mut self, offset: i64, delete_at_ms: i64) {
        self.start = self.start.max(offset);
        let start = self.start;
        self.retire_where(|segment| segment.end <= start, delete_at_ms);
        let begun = self.epochs.iter().take_while(|(_, first)| *first <= start).count();
        self.epochs.drain(..begun.saturating_sub(1));
    }

    /// Lets the records from `offset` on go.
    pub fn cut(&mut self, offset: i64, delete_at_ms: i64) {
        let start = self.start;
        self.retire_where(|segment| segment.start.max(start) >= offset, delete_at_ms);
        if let Some(last) = self.segments.last_mut() {
            last.end = last.end.min(offset);
        }
        self.start = self.start.min(offset);
        self.cleaned_to = self.cleaned_to.min(offset);
        self.epochs.retain(|(_, first)| *first < offset);
    }

    /// Removes all records, so that the manifest describes a partition that starts at `start`.
    pub fn clear(&mut self, start: i64, delete_at_ms: i64) {
        self.cut(0, delete_at_ms);
        self.start = start;
    }

    /// Puts a compacted segment in the place of those that it was made of.
    pub fn replace(&mut self, cleaned: Segment, delete_at_ms: i64) {
        self.retire_where(|old| old.start >= cleaned.start && old.end <= cleaned.end, delete_at_ms);
        let at = self.segments.partition_point(|segment| segment.start < cleaned.start);
        self.segments.insert(at, cleaned);
    }

    fn retire_where(&mut self, goes: impl Fn(&Segment) -> bool, delete_at_ms: i64) {
        // What belongs to another cluster is never deleted (rule 21).
        let own = self.segments.iter().filter(|segment| segment.origin.is_none() && goes(segment));
        self.retired.extend(own.map(|segment| (segment.id, delete_at_ms)));
        self.segments.retain(|segment| !goes(segment));
    }

    /// The first manifest of a partition that begins with what `theirs`, which lies at `place`, has below `end`.
    pub fn borrowed(theirs: &Manifest, place: &Place, end: i64) -> Manifest {
        let end = end.clamp(0, theirs.end().max(0));
        let mut manifest = Manifest::empty(theirs.start.min(end));
        manifest.cleaned_to = theirs.cleaned_to.min(end);
        manifest.epochs = vec![(BORROWED_EPOCH, manifest.start)];
        manifest.segments = manifest.borrow(theirs, place, manifest.start..end);
        manifest
    }

    /// Takes what is borrowed from `place` anew, from what that has now: its owner has compacted or deleted some of it.
    pub fn borrow_anew(&mut self, theirs: &Manifest, place: &Place) {
        let origin =
            self.origins.iter().position(|known| known == place).and_then(|at| u16::try_from(at).ok());
        let is_theirs = |segment: &Segment| origin.is_some() && segment.origin == origin;
        let mut segments = Vec::new();
        let (before, end) = (std::mem::take(&mut self.segments), self.start);
        let end = before.last().map_or(end, |last| last.end);
        for run in before.chunk_by(|one, next| is_theirs(one) == is_theirs(next)) {
            match (run.first(), run.last()) {
                (Some(first), Some(last)) if is_theirs(first) => {
                    segments.extend(self.borrow(theirs, place, first.start.max(self.start)..last.end));
                }
                _ => segments.extend_from_slice(run),
            }
        }
        self.start = segments.first().map_or(end, |first| first.start).max(self.start);
        self.segments = segments;
    }

    /// The segments of `theirs` within `offsets`, as this manifest names them.
    fn borrow(&mut self, theirs: &Manifest, place: &Place, offsets: std::ops::Range<i64>) -> Vec<Segment> {
        let from = offsets.start.max(theirs.start);
        let mut segments = Vec::new();
        for segment in theirs.segments_from(from) {
            let (start, end) = (segment.start.max(from), segment.end.min(offsets.end));
            if start >= end {
                break;
            }
            // The origin may have borrowed it, too.
            let owner = segment.origin.and_then(|at| theirs.origins.get(usize::from(at))).unwrap_or(place);
            let at = self.origins.iter().position(|known| known == owner).unwrap_or_else(|| {
                self.origins.push(owner.clone());
                self.origins.len() - 1
            });
            segments.push(Segment {
                start,
                end,
                origin: Some(u16::try_from(at).unwrap_or(u16::MAX)),
                ..*segment
            });
        }
        segments
    }
}
