//! The two legacy message formats and their differences.

use crate::attributes::TIMESTAMP_TYPE_BIT;
use crate::compression::Lz4Header;
use crate::{Attributes, Compression, TimestampType};

/// The format of a message set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageFormat {
    /// Magic 0, used by Fetch v0 and v1 and by Produce v0 and v1.
    V0,
    /// Magic 1, used by Fetch v2 and v3 and by Produce v2.
    V1,
}

impl MessageFormat {
    /// Returns the magic byte.
    #[must_use]
    pub(crate) const fn magic(self) -> i8 {
        match self {
            Self::V0 => 0,
            Self::V1 => 1,
        }
    }

    /// Returns the format with this magic byte, if there is one.
    #[must_use]
    pub(crate) const fn from_magic(magic: i8) -> Option<Self> {
        match magic {
            0 => Some(Self::V0),
            1 => Some(Self::V1),
            _ => None,
        }
    }

    /// Returns the attributes for a message in this format.
    pub(super) fn attributes(self, codec: Compression, timestamp_type: TimestampType) -> Attributes {
        let attributes = Attributes::default().with_compression(codec).with_timestamp_type(timestamp_type);
        match self {
            Self::V0 => Attributes(attributes.0 & !TIMESTAMP_TYPE_BIT),
            Self::V1 => attributes,
        }
    }

    /// Returns the variant of the LZ4 header checksum that this format uses.
    pub(super) const fn lz4_header(self) -> Lz4Header {
        match self {
            Self::V0 => Lz4Header::Kafka08,
            Self::V1 => Lz4Header::Standard,
        }
    }
}
