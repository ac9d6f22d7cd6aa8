//! A bounds-checked cursor over a byte slice.

use crate::Fault;
use crate::varint::{self, VarintError};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(crate) const fn remaining(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], Fault> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(Fault::Overrun)?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let (taken, rest) = self.rest.split_first_chunk::<N>().ok_or(Fault::Overrun)?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, Fault> {
        self.array::<1>().map(|[byte]| byte)
    }

    #[inline]
    pub(crate) fn i8(&mut self) -> Result<i8, Fault> {
        self.array().map(i8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i16(&mut self) -> Result<i16, Fault> {
        self.array().map(i16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i32(&mut self) -> Result<i32, Fault> {
        self.array().map(i32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Result<u32, Fault> {
        self.array().map(u32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i64(&mut self) -> Result<i64, Fault> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a zigzag-encoded `i32` of at most 5 bytes.
    #[inline]
    pub(crate) fn varint(&mut self) -> Result<i32, Fault> {
        varint::read_i32(&mut self.rest).map_err(varint_fault)
    }

    /// Reads a zigzag-encoded `i64` of at most 10 bytes.
    #[inline]
    pub(crate) fn varlong(&mut self) -> Result<i64, Fault> {
        varint::read_i64(&mut self.rest).map_err(varint_fault)
    }

    /// Reads bytes that are prefixed with a varint length. Like Kafka, treats any negative length as null.
    #[inline]
    pub(crate) fn nullable_bytes(&mut self) -> Result<Option<&'a [u8]>, Fault> {
        match usize::try_from(self.varint()?) {
            Ok(len) => self.take(len).map(Some),
            Err(_) => Ok(None),
        }
    }

    /// Reads bytes that are prefixed with a varint length, which must not be negative.
    #[inline]
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Fault> {
        let len = self.varint()?;
        self.take(usize::try_from(len).map_err(|_| Fault::NegativeLength(len))?)
    }

    /// Reads bytes that are prefixed with an `i32` length. Like Kafka, treats any negative length as null.
    pub(crate) fn nullable_bytes_i32(&mut self) -> Result<Option<&'a [u8]>, Fault> {
        match usize::try_from(self.i32()?) {
            Ok(len) => self.take(len).map(Some),
            Err(_) => Ok(None),
        }
    }
}

#[inline]
const fn varint_fault(error: VarintError) -> Fault {
    match error {
        VarintError::Truncated => Fault::Overrun,
        VarintError::Overlong => Fault::Varint,
    }
}
