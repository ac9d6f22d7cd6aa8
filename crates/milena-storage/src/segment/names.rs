//! Names of the files of a log.

/// `base_offset` in 20 digits, a dot and the suffix.
pub(crate) fn file_name(base_offset: i64, suffix: &str) -> String {
    format!("{base_offset:020}.{suffix}")
}

/// A file of a log's directory, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentFile {
    /// `.log`
    Log(i64),
    /// `.index` or `.timeindex`
    Index(i64),
    /// `.txnindex`
    Aborted(i64),
    /// `.snapshot`, named by the offset that it was taken at
    Snapshot(i64),
    /// `.cut`: what a start has cut from the log
    Cut,
    /// `.deleted`, `.cleaned` or `.tmp`: left over from something that was interrupted
    Garbage,
    /// `.log.swap`: a cleaned segment whose sources may be gone
    Swap(i64),
    /// Another file
    Other,
}

/// What a file is.
pub(crate) fn parse_file_name(name: &str) -> SegmentFile {
    // No segment is ever written under such a name: it is a person's.
    let is_persons = name.ends_with(".log.tmp");
    if [".deleted", ".cleaned", ".tmp"].iter().any(|suffix| name.ends_with(suffix)) && !is_persons {
        return SegmentFile::Garbage;
    }
    let Some((digits, suffix)) = name.split_once('.') else { return SegmentFile::Other };
    let Some(offset) = (digits.len() == 20).then(|| digits.parse::<i64>().ok()).flatten() else {
        return SegmentFile::Other;
    };
    match suffix {
        "log" => SegmentFile::Log(offset),
        "log.swap" => SegmentFile::Swap(offset),
        "index" | "timeindex" => SegmentFile::Index(offset),
        "txnindex" => SegmentFile::Aborted(offset),
        "snapshot" => SegmentFile::Snapshot(offset),
        _ if suffix.ends_with(".cut") => SegmentFile::Cut,
        _ => SegmentFile::Other,
    }
}
