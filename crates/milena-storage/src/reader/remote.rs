//! Reading a sealed segment that is no file of a log.

use std::{ops::Range, path::Path, sync::Arc};

use super::LogReader;
use crate::{
    epochs::LeaderEpochs,
    log::{Offsets, Shared},
    segment::{Segment, SegmentSource},
};

/// A sealed segment whose batches are not on this disk.
#[derive(Clone, Debug)]
pub struct RemoteSegment {
    /// From its base offset to that of the next segment.
    pub offsets: Range<i64>,
    /// Bytes of its batches.
    pub size: u64,
    /// Where they are read from.
    pub source: Arc<dyn SegmentSource>,
}

impl RemoteSegment {
    /// A reader that looks up, verifies and reads as that of a log does; [`LogReader::locate`] finds no file. The segment's
    /// index files are looked for in `index_dir`, where those of offsets and times are built if they are missing.
    pub fn into_reader(self, index_dir: &Path) -> LogReader {
        let (dir, Range { start, end }) = (Arc::from(index_dir), self.offsets);
        let segments = vec![Arc::new(Segment::remote(&dir, start, self.size, self.source))];
        let offsets = Offsets { log_start: start, log_end: end, recovery_point: end };
        LogReader::new(Arc::new(Shared::new(dir, segments, offsets, LeaderEpochs::default())))
    }
}
