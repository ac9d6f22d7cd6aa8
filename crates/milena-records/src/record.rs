//! Reads the records of a batch with magic 2 in place, and writes them.

use crate::reader::Reader;
use crate::{Fault, varint};

/// A record header (KIP-82).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header<'a> {
    /// The key. The specification requires UTF-8, but like Kafka, the broker does not check it.
    pub key: &'a [u8],
    /// The value, which may be null.
    pub value: Option<&'a [u8]>,
}

/// An iterator over the encoded headers of one record. They were validated when the record was read.
#[derive(Debug, Clone, Copy)]
pub struct Headers<'a> {
    count: i32,
    encoded: Reader<'a>,
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        if self.count == 0 {
            return None;
        }
        self.count -= 1;
        read_header(&mut self.encoded).ok()
    }
}

/// A record as a consumer sees it. It borrows from the batch or from the decompressed buffer.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a> {
    /// Offset in the partition.
    pub offset: i64,
    /// Timestamp in milliseconds, or [`crate::NO_TIMESTAMP`].
    pub timestamp: i64,
    /// The key, which may be null.
    pub key: Option<&'a [u8]>,
    /// The value, which may be null.
    pub value: Option<&'a [u8]>,
    /// The record headers.
    pub headers: Headers<'a>,
}

/// A record as it is encoded, with its offset and timestamp relative to the batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RawRecord<'a> {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: Headers<'a>,
}

impl<'a> RawRecord<'a> {
    /// Reads one record and checks that its length is the sum of its fields.
    // Once inlined into validation, the fields that it ignores are never built.
    #[inline(always)]
    pub(crate) fn read(batch: &mut Reader<'a>) -> Result<Self, Fault> {
        let mut body = Reader::new(batch.bytes()?);
        let _attributes = body.u8()?;
        let timestamp_delta = body.varlong()?;
        let offset_delta = body.varint()?;
        let key = body.nullable_bytes()?;
        let value = body.nullable_bytes()?;
        let headers = read_headers(&mut body)?;
        match body.remaining() {
            0 => Ok(Self { timestamp_delta, offset_delta, key, value, headers }),
            left => Err(Fault::LeftOver(left)),
        }
    }
}

#[inline(always)]
fn read_headers<'a>(body: &mut Reader<'a>) -> Result<Headers<'a>, Fault> {
    let headers = Headers { count: body.varint()?, encoded: *body };
    if headers.count != 0 {
        *body = check_headers(headers.count, *body)?;
    }
    Ok(headers)
}

/// Validates and skips `count` headers. Kept out of the inlined path, because most records have no headers.
/// It takes the reader by value, so that the caller can keep its reader in registers.
fn check_headers(count: i32, mut body: Reader<'_>) -> Result<Reader<'_>, Fault> {
    if count < 0 {
        return Err(Fault::NegativeLength(count));
    }
    for _ in 0..count {
        read_header(&mut body)?;
    }
    Ok(body)
}

fn read_header<'a>(body: &mut Reader<'a>) -> Result<Header<'a>, Fault> {
    Ok(Header { key: body.bytes()?, value: body.nullable_bytes()? })
}

/// The fields of a record to be written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewRecord<'a, 'h> {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: &'h [Header<'a>],
}

impl NewRecord<'_, '_> {
    /// Appends the record to `out`. Returns `None` if a length does not fit in an `i32`.
    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Option<()> {
        let body_len = i32::try_from(self.body_len()).ok()?;
        varint::put_varint(out, body_len);
        out.push(0);
        varint::put_varlong(out, self.timestamp_delta);
        varint::put_varint(out, self.offset_delta);
        put_nullable(out, self.key)?;
        put_nullable(out, self.value)?;
        varint::put_varint(out, i32::try_from(self.headers.len()).ok()?);
        for header in self.headers {
            put_nullable(out, Some(header.key))?;
            put_nullable(out, header.value)?;
        }
        Some(())
    }

    fn body_len(&self) -> usize {
        let headers: usize = self
            .headers
            .iter()
            .map(|header| nullable_len(Some(header.key)) + nullable_len(header.value))
            .sum();
        1 + varint::varlong_len(self.timestamp_delta)
            + varint::varlong_len(i64::from(self.offset_delta))
            + nullable_len(self.key)
            + nullable_len(self.value)
            + varint::length_len(self.headers.len())
            + headers
    }
}

fn nullable_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| varint::length_len(bytes.len()) + bytes.len())
}

fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) -> Option<()> {
    match bytes {
        None => varint::put_varint(out, -1),
        Some(bytes) => {
            varint::put_varint(out, i32::try_from(bytes.len()).ok()?);
            out.extend_from_slice(bytes);
        }
    }
    Some(())
}
