//! Reads and writes the varints and byte slices that Avro and Protobuf share.

use prost::encoding::{decode_varint, encode_varint};

use crate::Error;

/// The unread part of the input.
pub(crate) struct Reader<'a>(pub &'a [u8]);

fn truncated() -> Error {
    Error("the data ends before the value does".to_owned())
}

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, length: u64) -> Result<&'a [u8], Error> {
        let split = usize::try_from(length).ok().and_then(|length| self.0.split_at_checked(length));
        let (taken, rest) = split.ok_or_else(truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (taken, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(crate) fn varint(&mut self) -> Result<u64, Error> {
        match self.0 {
            [] => Err(truncated()),
            _ => {
                decode_varint(&mut self.0).map_err(|_| Error("a varint is truncated or too long".to_owned()))
            }
        }
    }

    pub(crate) fn zigzag(&mut self) -> Result<i64, Error> {
        self.varint().map(|value| (value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }
}

pub(crate) fn put_zigzag(out: &mut Vec<u8>, value: i64) {
    encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), out);
}

/// Writes a length or an index as a zigzag varint, as used by Avro and by Protobuf message indexes.
pub(crate) fn put_count(out: &mut Vec<u8>, count: usize) {
    encode_varint((count as u64) << 1, out);
}
