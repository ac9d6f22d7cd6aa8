//! The attribute bits of a batch or message, and the types that they encode.

use std::fmt;

use crate::RecordsError;

/// Mask of the compression codec ID.
pub(crate) const COMPRESSION_MASK: i16 = 0x07;
/// Set if the timestamp type is `LogAppendTime`, clear if it is `CreateTime`.
pub(crate) const TIMESTAMP_TYPE_BIT: i16 = 0x08;
/// Set if the batch is part of a transaction.
pub const TRANSACTIONAL_BIT: i16 = 0x10;
/// Set if the batch holds control records (transaction markers), which consumers do not see.
pub const CONTROL_BIT: i16 = 0x20;
/// Set if the base timestamp is the delete horizon: the time after which the log cleaner may remove
/// tombstones (KIP-534).
pub const DELETE_HORIZON_BIT: i16 = 0x40;

/// A compression codec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub enum Compression {
    /// Not compressed.
    #[default]
    None,
    /// gzip (RFC 1952).
    Gzip,
    /// Snappy, either raw or with xerial framing.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard frames (KIP-110).
    Zstd,
}

impl Compression {
    /// All codecs, in order of ID.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec ID, as stored in the attributes.
    #[must_use]
    pub(crate) const fn id(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// Returns the codec with this ID, if there is one.
    #[must_use]
    pub(crate) const fn from_id(id: u8) -> Option<Self> {
        match id {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            2 => Some(Self::Snappy),
            3 => Some(Self::Lz4),
            4 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Returns the name used in Kafka's `compression.type` config.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Returns the codec with this `compression.type` name, if there is one.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|codec| codec.name() == name)
    }
}

/// A compression codec and level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Codec {
    /// The codec.
    pub compression: Compression,
    /// The compression level (KIP-390): 1 to 9 for gzip, 1 to 17 for LZ4, and -131072 to 22 for Zstandard.
    /// `None` selects the codec's default. Snappy has no levels.
    pub level: Option<i32>,
}

impl From<Compression> for Codec {
    /// Selects the codec's default level.
    fn from(compression: Compression) -> Self {
        Self { compression, level: None }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The source of record timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub enum TimestampType {
    /// The producer sets the timestamps.
    #[default]
    CreateTime,
    /// The broker sets the timestamps when it appends the batch.
    LogAppendTime,
}

/// The attributes of a batch. Bits above the low byte are unused but preserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes(pub i16);

impl Attributes {
    /// Returns the compression codec.
    ///
    /// # Errors
    /// Returns [`RecordsError::UnknownCompression`] for IDs 5 to 7.
    pub(crate) fn compression(self) -> Result<Compression, RecordsError> {
        let [_, low] = (self.0 & COMPRESSION_MASK).to_be_bytes();
        Compression::from_id(low).ok_or(RecordsError::UnknownCompression { id: low })
    }

    /// Returns whether the codec ID is nonzero, even if the codec is unknown.
    #[must_use]
    pub(crate) const fn is_compressed(self) -> bool {
        self.0 & COMPRESSION_MASK != 0
    }

    /// Returns the timestamp type.
    #[must_use]
    pub(crate) const fn timestamp_type(self) -> TimestampType {
        if self.0 & TIMESTAMP_TYPE_BIT == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        }
    }

    /// Returns whether the batch is part of a transaction.
    #[must_use]
    pub(crate) const fn is_transactional(self) -> bool {
        self.0 & TRANSACTIONAL_BIT != 0
    }

    /// Returns whether the batch holds control records.
    #[must_use]
    pub(crate) const fn is_control(self) -> bool {
        self.0 & CONTROL_BIT != 0
    }

    /// Returns whether the base timestamp is a delete horizon.
    #[must_use]
    pub const fn has_delete_horizon(self) -> bool {
        self.0 & DELETE_HORIZON_BIT != 0
    }

    /// Returns a copy with the given codec.
    #[must_use]
    pub(crate) fn with_compression(self, codec: Compression) -> Self {
        Self((self.0 & !COMPRESSION_MASK) | i16::from(codec.id()))
    }

    /// Returns a copy with the given timestamp type.
    #[must_use]
    pub(crate) const fn with_timestamp_type(self, timestamp_type: TimestampType) -> Self {
        match timestamp_type {
            TimestampType::CreateTime => Self(self.0 & !TIMESTAMP_TYPE_BIT),
            TimestampType::LogAppendTime => Self(self.0 | TIMESTAMP_TYPE_BIT),
        }
    }

    /// Returns a copy with `bits` cleared.
    #[must_use]
    pub const fn without(self, bits: i16) -> Self {
        Self(self.0 & !bits)
    }

    /// Returns a copy with `bits` set.
    #[must_use]
    pub const fn with(self, bits: i16) -> Self {
        Self(self.0 | bits)
    }
}
