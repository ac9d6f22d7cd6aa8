//! The metadata of a ZooKeeper node (znode).

use crate::jute::Frame;

/// ZooKeeper's `Stat` structure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stat {
    /// The zxid that created the node.
    pub created: i64,
    /// The zxid of the last data change.
    pub modified: i64,
    /// Creation time in milliseconds since the Unix epoch.
    pub created_ms: i64,
    /// Time of the last data change in milliseconds since the Unix epoch.
    pub modified_ms: i64,
    /// Number of data changes.
    pub version: i32,
    /// Number of child creations and deletions.
    pub children_version: i32,
    /// Number of ACL changes.
    pub acl_version: i32,
    /// The session that owns an ephemeral node, or 0 for a persistent node.
    pub owner: i64,
    /// Data length in bytes.
    pub data_length: i32,
    /// Number of children.
    pub children: i32,
    /// The zxid of the last child creation or deletion.
    pub children_modified: i64,
}

impl Stat {
    /// Encodes the structure.
    pub(crate) fn write(&self, frame: &mut Frame) {
        frame.long(self.created).long(self.modified).long(self.created_ms).long(self.modified_ms);
        frame.int(self.version).int(self.children_version).int(self.acl_version).long(self.owner);
        frame.int(self.data_length).int(self.children).long(self.children_modified);
    }
}

/// Converts a count to the protocol's `int`, saturating on overflow.
pub(crate) fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}
