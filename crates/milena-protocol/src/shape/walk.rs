//! Traverses a request body according to its shape, the wire layout of its fields.

use milena_records::varint::{self, VarintError};

use super::notation::{Field, Shape, WireType};
use super::{MAX_ELEMENTS, ShapeError, ShapeErrorKind};

/// Estimated bytes per array element: the decoded element, its entry in the response, and that entry encoded.
const ELEMENT_BYTES: usize = 512;
/// Estimated number of copies of each string in a request. Responses repeat names, both as keys and in error
/// messages.
const TEXT_COPIES: usize = 3;

/// The state of checking a request body against its wire layout.
pub(super) struct Walk<'a> {
    rest: &'a [u8],
    version: i16,
    flexible: bool,
    elements_left: usize,
    /// Total size of the strings in the structures that contain the current field, in bytes. For a partition
    /// list, that is the topic name. The memory estimate adds this size for every array element, because the
    /// response may repeat the strings in each element's error message.
    enclosing_text: usize,
    /// Estimated memory for the fields visited so far, in bytes.
    memory: usize,
}

/// A length or count, `None` for null.
type Length = Option<usize>;

impl<'a> Walk<'a> {
    pub(super) fn new(shape: &Shape, version: i16, body: &'a [u8]) -> Self {
        let flexible = version >= shape.flexible_since;
        Self { rest: body, version, flexible, elements_left: MAX_ELEMENTS, enclosing_text: 0, memory: 0 }
    }

    /// Checks the body and returns the estimated memory in bytes.
    ///
    /// Like Kafka, ignores bytes after the last field. librdkafka 2.16 sends 3 extra bytes in Metadata v13.
    pub(super) fn run(mut self, shape: &Shape) -> Result<usize, ShapeError> {
        self.fields(shape.fields).map(|()| self.memory)
    }

    fn fields(&mut self, fields: &[Field]) -> Result<(), ShapeError> {
        let enclosing_text = self.enclosing_text;
        for field in fields {
            if field.tag.is_none() && field.is_in(self.version) {
                self.field(field)?;
            }
        }
        self.enclosing_text = enclosing_text;
        if self.flexible { self.tagged_fields(fields) } else { Ok(()) }
    }

    fn field(&mut self, field: &Field) -> Result<(), ShapeError> {
        let nullable = field.may_be_null(self.version);
        // A nullable structure is preceded by a byte, -1 for null.
        if nullable && matches!(field.kind, WireType::Structure(_)) && self.is_null_structure(field)? {
            return Ok(());
        }
        match self.value(&field.kind, field.name)? {
            Some(()) => Ok(()),
            None if nullable => Ok(()),
            None => Err(ShapeErrorKind::Null.at(field.name)),
        }
    }

    /// Checks and skips one value. Returns `None` if it is null.
    fn value(&mut self, kind: &WireType, name: &'static str) -> Result<Option<()>, ShapeError> {
        match kind {
            WireType::Fixed(size) => self.skip(*size, name).map(Some),
            WireType::Structure(fields) => self.fields(fields).map(Some),
            WireType::ArrayOf(element) => self.array_of(element, name),
            WireType::Array(fields) => self.array(fields, name),
            WireType::Text | WireType::Blob => {
                let length = match kind {
                    _ if self.flexible => self.compact_length(name)?,
                    WireType::Text => self.length16(name)?,
                    _ => self.length32(name)?,
                };
                if let (WireType::Text, Some(length)) = (kind, length) {
                    self.enclosing_text = self.enclosing_text.saturating_add(length);
                    self.memory = self.memory.saturating_add(length.saturating_mul(TEXT_COPIES));
                }
                length.map(|length| self.skip(length, name)).transpose()
            }
        }
    }

    fn array_of(&mut self, element: &WireType, name: &'static str) -> Result<Option<()>, ShapeError> {
        let Some(count) = self.count(name)? else { return Ok(None) };
        if let WireType::Fixed(size) = element {
            return self.skip(count.saturating_mul(*size), name).map(Some);
        }
        let enclosing_text = self.enclosing_text;
        for _ in 0..count {
            if self.value(element, name)?.is_none() {
                return Err(ShapeErrorKind::Null.at(name));
            }
            self.enclosing_text = enclosing_text;
        }
        Ok(Some(()))
    }

    fn array(&mut self, fields: &[Field], name: &'static str) -> Result<Option<()>, ShapeError> {
        let Some(count) = self.count(name)? else { return Ok(None) };
        // A Fetch request can list thousands of fixed-size partitions. Skip each of them in one step, unless it
        // is cut short or has tagged fields.
        let size = self.fixed_size(fields);
        for _ in 0..count {
            match size.and_then(|size| self.rest.get(size..)) {
                Some(rest) if !self.flexible => self.rest = rest,
                Some([0, rest @ ..]) => self.rest = rest,
                _ => self.fields(fields)?,
            }
        }
        Ok(Some(()))
    }

    /// Returns the size in bytes of a structure without its tagged fields, or `None` if the size varies.
    fn fixed_size(&self, fields: &[Field]) -> Option<usize> {
        let present = fields.iter().filter(|field| field.tag.is_none() && field.is_in(self.version));
        present.map(|field| if let WireType::Fixed(size) = field.kind { Some(size) } else { None }).sum()
    }

    /// Reads an array's element count, and checks it against the remaining bytes and the element limit.
    fn count(&mut self, name: &'static str) -> Result<Length, ShapeError> {
        let length = if self.flexible { self.compact_length(name)? } else { self.length32(name)? };
        let Some(count) = length else { return Ok(None) };
        // Every element takes at least 1 byte.
        if count > self.rest.len() {
            return Err(self.too_short(count).at(name));
        }
        self.count_elements(count, name)?;
        Ok(Some(count))
    }

    /// Checks the tagged fields at the end of a structure. A known field must fill its declared size exactly,
    /// because the decoder does not check this.
    fn tagged_fields(&mut self, fields: &[Field]) -> Result<(), ShapeError> {
        const NAME: &str = "tagged fields";
        let count = self.varint(NAME)?;
        self.count_elements(count, NAME)?;
        for _ in 0..count {
            let tag = self.varint(NAME)?;
            let size = self.varint(NAME)?;
            let value = self.take_bytes(size, NAME)?;
            let known = fields.iter().find(|field| {
                field.tag.is_some_and(|known| usize::try_from(known) == Ok(tag)) && field.is_in(self.version)
            });
            if let Some(field) = known {
                let outer = std::mem::replace(&mut self.rest, value);
                self.field(field)?;
                let left = std::mem::replace(&mut self.rest, outer).len();
                if left > 0 {
                    return Err(ShapeErrorKind::LeftOver(left).at(field.name));
                }
            }
        }
        Ok(())
    }

    fn is_null_structure(&mut self, field: &Field) -> Result<bool, ShapeError> {
        match self.take_bytes(1, field.name)? {
            [0xff] => Ok(true),
            [1] => Ok(false),
            _ => Err(ShapeErrorKind::Presence.at(field.name)),
        }
    }

    fn length16(&mut self, name: &'static str) -> Result<Length, ShapeError> {
        let bytes = self.bytes::<2>(name)?;
        signed_length(i32::from(i16::from_be_bytes(bytes)), name)
    }

    fn length32(&mut self, name: &'static str) -> Result<Length, ShapeError> {
        let bytes = self.bytes::<4>(name)?;
        signed_length(i32::from_be_bytes(bytes), name)
    }

    /// Reads a compact length, which is encoded as the length plus 1, or 0 for null.
    fn compact_length(&mut self, name: &'static str) -> Result<Length, ShapeError> {
        Ok(self.varint(name)?.checked_sub(1))
    }

    /// Reads an unsigned 32-bit varint.
    fn varint(&mut self, name: &'static str) -> Result<usize, ShapeError> {
        match varint::read_u32_strict(&mut self.rest) {
            Ok(value) => usize::try_from(value).map_err(|_| ShapeErrorKind::Varint.at(name)),
            Err(VarintError::Truncated) => Err(ShapeErrorKind::Short { wanted: 1, left: 0 }.at(name)),
            Err(VarintError::Overlong) => Err(ShapeErrorKind::Varint.at(name)),
        }
    }

    fn bytes<const N: usize>(&mut self, name: &'static str) -> Result<[u8; N], ShapeError> {
        let (first, rest) = self.rest.split_first_chunk::<N>().ok_or_else(|| self.too_short(N).at(name))?;
        self.rest = rest;
        Ok(*first)
    }

    fn take_bytes(&mut self, length: usize, name: &'static str) -> Result<&'a [u8], ShapeError> {
        let (first, rest) =
            self.rest.split_at_checked(length).ok_or_else(|| self.too_short(length).at(name))?;
        self.rest = rest;
        Ok(first)
    }

    fn skip(&mut self, length: usize, name: &'static str) -> Result<(), ShapeError> {
        self.take_bytes(length, name).map(|_| ())
    }

    fn count_elements(&mut self, count: usize, name: &'static str) -> Result<(), ShapeError> {
        self.elements_left =
            self.elements_left.checked_sub(count).ok_or_else(|| ShapeErrorKind::TooManyElements.at(name))?;
        let per_element = ELEMENT_BYTES.saturating_add(self.enclosing_text);
        self.memory = self.memory.saturating_add(count.saturating_mul(per_element));
        Ok(())
    }

    fn too_short(&self, wanted: usize) -> ShapeErrorKind {
        ShapeErrorKind::Short { wanted, left: self.rest.len() }
    }
}

fn signed_length(length: i32, name: &'static str) -> Result<Length, ShapeError> {
    match length {
        -1 => Ok(None),
        _ => usize::try_from(length).map(Some).map_err(|_| ShapeErrorKind::Negative(length).at(name)),
    }
}
