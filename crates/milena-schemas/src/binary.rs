//! Integers of variable length and slices, as both Avro and Protobuf write them.

use prost::encoding::{decode_varint, encode_varint};

use crate::Error;

/// The bytes that are still to be read.
pub struct Reader<'a>(pub &'a [u8]);

fn cut_short() -> Error {
    Error("the data ends before the value does".to_owned())
}

impl<'a> Reader<'a> {
    pub fn take(&mut self, length: u64) -> Result<&'a [u8], Error> {
        let split = usize::try_from(length).ok().and_then(|length| self.0.split_at_checked(length));
        let (taken, rest) = split.ok_or_else(cut_short)?;
        self.0 = rest;
        Ok(taken)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (taken, rest) = self.0.split_first_chunk().ok_or_else(cut_short)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub fn varint(&mut self) -> Result<u64, Error> {
        match self.0 {
            [] => Err(cut_short()),
            _ => {
                decode_varint(&mut self.0).map_err(|_| Error("a varint is truncated or too long".to_owned()))
            }
        }
    }

    pub fn zigzag(&mut self) -> Result<i64, Error> {
        self.varint().map(|value| (value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }
}

pub fn put_zigzag(out: &mut Vec<u8>, value: i64) {
    encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), out);
}

/// A length or an index, as Avro and the message indexes have them.
pub fn put_count(out: &mut Vec<u8>, count: usize) {
    encode_varint((count as u64) << 1, out);
}
