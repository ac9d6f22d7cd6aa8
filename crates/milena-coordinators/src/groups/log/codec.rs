use milena_records::varint::{self, VarintError};
use uuid::Uuid;

/// An error for a record that is not in Kafka's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The record ends inside a field, or a length exceeds the remaining bytes.
    #[error("the record is truncated")]
    Truncated,
    /// A length is negative where the field cannot be null.
    #[error("a length is negative")]
    NegativeLength,
    /// A variable-length integer has more than 32 bits.
    #[error("a variable-length integer is too long")]
    Varint,
    /// A string is not valid UTF-8.
    #[error("a string is not UTF-8")]
    Text,
    /// The value has an unsupported format version.
    #[error("unknown record value version {0}")]
    Version(i16),
}

/// An error for a field that is too long for its record format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a field is longer than the record's format allows")]
pub struct EncodeError;

/// Reads the fields of a record. It never allocates based on an unchecked length.
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let (head, rest) = self.rest.split_at_checked(length).ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(head)
    }

    pub(crate) fn skip(&mut self, length: usize) -> Result<(), DecodeError> {
        self.take(length).map(|_| ())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (head, rest) = self.rest.split_first_chunk::<N>().ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(*head)
    }

    pub(crate) fn i8(&mut self) -> Result<i8, DecodeError> {
        self.array().map(i8::from_be_bytes)
    }

    pub(crate) fn i16(&mut self) -> Result<i16, DecodeError> {
        self.array().map(i16::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, DecodeError> {
        self.array().map(i64::from_be_bytes)
    }

    pub(crate) fn uuid(&mut self) -> Result<Uuid, DecodeError> {
        self.array().map(Uuid::from_bytes)
    }

    fn varint(&mut self) -> Result<u32, DecodeError> {
        varint::read_u32_strict(&mut self.rest).map_err(|error| match error {
            VarintError::Truncated => DecodeError::Truncated,
            VarintError::Overlong => DecodeError::Varint,
        })
    }

    /// Reads a compact length, which is stored as length + 1 so that 0 means null.
    pub(crate) fn compact_length(&mut self) -> Result<Option<usize>, DecodeError> {
        let Some(length) = self.varint()?.checked_sub(1) else { return Ok(None) };
        usize::try_from(length).map(Some).map_err(|_| DecodeError::Varint)
    }

    fn text(&mut self, length: usize) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.take(length)?).map_err(|_| DecodeError::Text)
    }

    pub(crate) fn string(&mut self) -> Result<&'a str, DecodeError> {
        self.nullable_string()?.ok_or(DecodeError::NegativeLength)
    }

    pub(crate) fn nullable_string(&mut self) -> Result<Option<&'a str>, DecodeError> {
        match usize::try_from(self.i16()?) {
            Ok(length) => self.text(length).map(Some),
            Err(_) => Ok(None),
        }
    }

    pub(crate) fn compact_nullable_string(&mut self) -> Result<Option<&'a str>, DecodeError> {
        self.compact_length()?.map(|length| self.text(length)).transpose()
    }

    pub(crate) fn compact_string(&mut self) -> Result<&'a str, DecodeError> {
        self.compact_nullable_string()?.ok_or(DecodeError::NegativeLength)
    }

    /// Reads the length of a non-null compact list. The value is untrusted, so do not preallocate from it.
    pub(crate) fn compact_list_length(&mut self) -> Result<usize, DecodeError> {
        self.compact_length()?.ok_or(DecodeError::NegativeLength)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = usize::try_from(self.i32()?).map_err(|_| DecodeError::NegativeLength)?;
        self.take(length)
    }

    pub(crate) fn compact_bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.compact_length()?.ok_or(DecodeError::NegativeLength)?;
        self.take(length)
    }

    /// Reads tagged fields (KIP-482) and calls `field` with each tag and value.
    pub(crate) fn tagged_fields(
        &mut self,
        mut field: impl FnMut(u32, &mut Reader<'a>) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let length = usize::try_from(self.varint()?).map_err(|_| DecodeError::Varint)?;
            field(tag, &mut Reader::new(self.take(length)?))?;
        }
        Ok(())
    }
}

pub(crate) fn put_i16(out: &mut Vec<u8>, value: i16) {
    out.extend_from_slice(&value.to_be_bytes());
}

pub(crate) fn put_i32(out: &mut Vec<u8>, value: i32) {
    out.extend_from_slice(&value.to_be_bytes());
}

pub(crate) fn put_i64(out: &mut Vec<u8>, value: i64) {
    out.extend_from_slice(&value.to_be_bytes());
}

pub(crate) fn put_varint(out: &mut Vec<u8>, value: u32) {
    varint::write_unsigned(value.into(), |byte| out.push(byte));
}

pub(crate) fn put_string(out: &mut Vec<u8>, text: &str) -> Result<(), EncodeError> {
    put_i16(out, i16::try_from(text.len()).map_err(|_| EncodeError)?);
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

pub(crate) fn put_nullable_string(out: &mut Vec<u8>, text: Option<&str>) -> Result<(), EncodeError> {
    match text {
        Some(text) => put_string(out, text),
        None => {
            put_i16(out, -1);
            Ok(())
        }
    }
}

/// Writes a compact length, which is stored as length + 1 so that 0 means null.
pub(crate) fn put_compact_length(out: &mut Vec<u8>, length: usize) -> Result<(), EncodeError> {
    put_varint(out, u32::try_from(length).ok().and_then(|length| length.checked_add(1)).ok_or(EncodeError)?);
    Ok(())
}

pub(crate) fn put_compact_bytes(out: &mut Vec<u8>, bytes: &[u8]) -> Result<(), EncodeError> {
    put_compact_length(out, bytes.len())?;
    out.extend_from_slice(bytes);
    Ok(())
}

pub(crate) fn put_compact_string(out: &mut Vec<u8>, text: &str) -> Result<(), EncodeError> {
    put_compact_bytes(out, text.as_bytes())
}

pub(crate) fn put_compact_nullable_string(out: &mut Vec<u8>, text: Option<&str>) -> Result<(), EncodeError> {
    match text {
        Some(text) => put_compact_string(out, text),
        None => {
            put_varint(out, 0);
            Ok(())
        }
    }
}

/// Writes a tagged-field section with at most one field (KIP-482).
pub(crate) fn put_tagged_field(out: &mut Vec<u8>, field: Option<(u32, &[u8])>) -> Result<(), EncodeError> {
    let Some((tag, value)) = field else {
        put_varint(out, 0);
        return Ok(());
    };
    put_varint(out, 1);
    put_varint(out, tag);
    put_varint(out, u32::try_from(value.len()).map_err(|_| EncodeError)?);
    out.extend_from_slice(value);
    Ok(())
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) -> Result<(), EncodeError> {
    put_i32(out, i32::try_from(bytes.len()).map_err(|_| EncodeError)?);
    out.extend_from_slice(bytes);
    Ok(())
}
