//! The numbers of a node.

use crate::jute::Frame;

/// What clients are told of a node beside its data (`Stat`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// Transaction that made it.
    pub created: i64,
    /// Transaction that wrote its data last.
    pub modified: i64,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: i64,
    /// When its data was written last.
    pub modified_ms: i64,
    /// How often its data was written.
    pub version: i32,
    /// How often children came and went.
    pub children_version: i32,
    /// How often its access list was written.
    pub acl_version: i32,
    /// The session that it goes with; 0 for none.
    pub owner: i64,
    /// Length of its data.
    pub data_length: i32,
    /// How many children it has.
    pub children: i32,
    /// Transaction in which children came or went last.
    pub children_modified: i64,
}

impl Stat {
    /// Writes them.
    pub fn write(&self, frame: &mut Frame) {
        frame.long(self.created).long(self.modified).long(self.created_ms).long(self.modified_ms);
        frame.int(self.version).int(self.children_version).int(self.acl_version).long(self.owner);
        frame.int(self.data_length).int(self.children).long(self.children_modified);
    }
}

/// A count as the protocol has it.
pub fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}
