//! Encoding and decoding of message fields.

use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::codec::EncodeError;
use crate::encoding::Encoding;
use crate::fetch_response::Records;
use crate::gather::{FramePiece, FrameWriter, ResponseFrame};
use crate::head;
use crate::legacy::WireError;
use crate::shape::WireType;

/// Maximum number of elements to preallocate for an array, whatever count the message declares.
const RESERVED_ELEMENTS: usize = 16;

/// The state of decoding a message.
pub(crate) struct Input {
    pub rest: Bytes,
    pub version: i16,
    /// Whether the version uses compact lengths and tagged fields (KIP-482).
    pub is_flexible: bool,
}

/// The state of encoding a message.
pub(crate) struct Output {
    frame: FrameWriter,
    pub version: i16,
    encoding: Encoding,
    /// The first error that occurred while encoding the message, if any.
    error: Option<EncodeError>,
}

/// A type that a message field can have. The methods are not inlined, because hundreds of fields share a few
/// types.
pub(crate) trait Wire: Default {
    /// The Kafka protocol type that values of this Rust type are encoded as.
    const KIND: WireType;
    /// Whether the value may be null.
    const IS_NULLABLE: bool = false;

    /// Decodes the next value into `self`, which must hold its default.
    fn read(&mut self, input: &mut Input) -> Result<(), WireError>;

    fn write(&self, output: &mut Output);
}

impl Input {
    fn take(&mut self, length: usize) -> Result<Bytes, WireError> {
        if length > self.rest.len() { Err(WireError::Short) } else { Ok(self.rest.split_to(length)) }
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let bytes = *self.rest.first_chunk::<N>().ok_or(WireError::Short)?;
        self.rest.advance(N);
        Ok(bytes)
    }

    /// Reads the length or count of a value of type `kind`. Returns -1 for null.
    #[inline(never)]
    fn nullable_length(&mut self, kind: &WireType) -> Result<i64, WireError> {
        Ok(match kind {
            _ if self.is_flexible => {
                i64::from(head::varint(&mut self.rest, "a length").map_err(|_| WireError::Short)?) - 1
            }
            WireType::Text => i16::from_be_bytes(self.fixed()?).into(),
            _ => i32::from_be_bytes(self.fixed()?).into(),
        })
    }

    /// Reads a non-null length or count. It cannot exceed the remaining bytes, because every element takes at
    /// least 1 byte.
    #[inline(never)]
    fn length(&mut self, kind: &WireType) -> Result<usize, WireError> {
        let length = self.nullable_length(kind)?;
        if length < 0 {
            return Err(WireError::Length(i32::try_from(length).unwrap_or(-1)));
        }
        usize::try_from(length).ok().filter(|length| *length <= self.rest.len()).ok_or(WireError::Short)
    }

    #[inline(never)]
    pub(crate) fn skip_tagged_fields(&mut self) -> Result<(), WireError> {
        if self.is_flexible {
            head::skip_tagged_fields(&mut self.rest).map_err(|_| WireError::Short)
        } else {
            Ok(())
        }
    }

    /// Reads the next value.
    pub(crate) fn value<T: Wire>(&mut self) -> Result<T, WireError> {
        let mut value = T::default();
        value.read(self)?;
        Ok(value)
    }

    /// Reads an array of structures that do not implement [`Wire`], calling `fields` for each. Returns `None`
    /// for a null array.
    pub(crate) fn structures<T>(
        &mut self,
        fields: impl Fn(&mut Input) -> Result<T, WireError>,
    ) -> Result<Option<Vec<T>>, WireError> {
        let count = self.nullable_length(&WireType::Array(&[]))?;
        let mut structures = Vec::new();
        for _ in 0..count {
            structures.push(fields(self)?);
            self.skip_tagged_fields()?;
        }
        Ok((count >= 0).then_some(structures))
    }
}

impl Output {
    pub(crate) fn new(version: i16, is_flexible: bool) -> Self {
        Self {
            frame: FrameWriter::default(),
            version,
            encoding: Encoding { flexible: is_flexible },
            error: None,
        }
    }

    /// Returns the encoded length of a value in a flexible version, or 0 if it cannot be encoded.
    pub(crate) fn measure(value: &impl Wire, version: i16) -> usize {
        let mut output = Self::new(version, true);
        value.write(&mut output);
        let length = output.into_frame().map_or(0, |frame| frame.pieces().map(|piece| piece.len()).sum());
        length.saturating_sub(crate::frame::LENGTH_BYTES)
    }

    /// Creates an output that starts with a flexible response header.
    pub(crate) fn for_response(version: i16, correlation_id: i32) -> Self {
        let mut output = Self::new(version, true);
        output.put(&correlation_id.to_be_bytes());
        output.no_tagged_fields();
        output
    }

    #[inline(never)]
    fn put(&mut self, bytes: &[u8]) {
        self.frame.tail().extend_from_slice(bytes);
    }

    #[inline(never)]
    fn length(&mut self, length: usize) {
        self.encoding.array(self.frame.tail(), length);
    }

    #[inline(never)]
    pub(crate) fn no_tagged_fields(&mut self) {
        self.encoding.no_tags(self.frame.tail());
    }

    pub(crate) fn value(&mut self, value: &impl Wire) {
        value.write(self);
    }

    /// Writes an array of structures that do not implement [`Wire`], calling `fields` for each.
    pub(crate) fn structures<T>(&mut self, structures: &[T], fields: impl Fn(&mut Output, &T)) {
        self.length(structures.len());
        for structure in structures {
            fields(self, structure);
            self.no_tagged_fields();
        }
    }

    pub(crate) fn into_frame(self) -> Result<ResponseFrame, EncodeError> {
        self.error.map_or_else(|| self.frame.into_frame(), Err)
    }

    /// Copies the encoded message to `buffer`. Fails if it contains a file range.
    pub(crate) fn copy_to(self, buffer: &mut dyn BufMut) -> anyhow::Result<()> {
        let mut frame = self.into_frame()?;
        frame.advance(crate::frame::LENGTH_BYTES);
        for piece in frame.pieces() {
            match piece {
                FramePiece::Memory(bytes) => buffer.put_slice(bytes),
                FramePiece::File(_) => anyhow::bail!("file-backed records can only be encoded as a frame"),
            }
        }
        Ok(())
    }
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Wire for $number {
            const KIND: WireType = WireType::Fixed(size_of::<$number>());

            #[inline(never)]
            fn read(&mut self, input: &mut Input) -> Result<(), WireError> {
                *self = Self::from_be_bytes(input.fixed()?);
                Ok(())
            }

            #[inline(never)]
            fn write(&self, output: &mut Output) {
                output.put(&self.to_be_bytes());
            }
        }
    )*};
}
numbers!(i8, i16, u16, i32, i64);

impl Wire for bool {
    const KIND: WireType = WireType::Fixed(1);

    #[inline(never)]
    fn read(&mut self, input: &mut Input) -> Result<(), WireError> {
        *self = input.fixed::<1>()? != [0];
        Ok(())
    }

    fn write(&self, output: &mut Output) {
        output.put(&[u8::from(*self)]);
    }
}

impl Wire for Uuid {
    const KIND: WireType = WireType::Fixed(16);

    #[inline(never)]
    fn read(&mut self, input: &mut Input) -> Result<(), WireError> {
        *self = Uuid::from_bytes(input.fixed()?);
        Ok(())
    }

    fn write(&self, output: &mut Output) {
        output.put(self.as_bytes());
    }
}

impl Wire for StrBytes {
    const KIND: WireType = WireType::Text;

    #[inline(never)]
    fn read(&mut self, input: &mut Input) -> Result<(), WireError> {
        let length = input.length(&Self::KIND)?;
        // Limit strings to 32,767 bytes, as Kafka does. The coordinators rely on this limit when they write
        // strings from requests to their internal topics.
        if i16::try_from(length).is_err() {
            return Err(WireError::TooLong(length));
        }
        *self = StrBytes::from_utf8(input.take(length)?).map_err(|_| WireError::Utf8)?;
        Ok(())
    }

    #[inline(never)]
    fn write(&self, output: &mut Output) {
        if let Err(error) = output.encoding.string(output.frame.tail(), self.as_bytes()) {
            output.error.get_or_insert(error);
        }
    }
}

impl<T: Wire> Wire for Vec<T> {
    const KIND: WireType = WireType::ArrayOf(&T::KIND);

    #[inline(never)]
    fn read(&mut self, input: &mut Input) -> Result<(), WireError> {
        let count = input.length(&Self::KIND)?;
        *self = Vec::with_capacity(count.min(RESERVED_ELEMENTS));
        for _ in 0..count {
            self.push(input.value()?);
        }
        Ok(())
    }

    #[inline(never)]
    fn write(&self, output: &mut Output) {
        output.length(self.len());
        for element in self {
            element.write(output);
        }
    }
}

/// Null is encoded as length -1. A nullable structure is instead preceded by a byte: -1 for null, 1 for
/// present.
impl<T: Wire> Wire for Option<T> {
    const KIND: WireType = T::KIND;
    const IS_NULLABLE: bool = true;

    #[inline(never)]
    fn read(&mut self, input: &mut Input) -> Result<(), WireError> {
        let is_null = if matches!(T::KIND, WireType::Structure(_)) {
            i8::from_be_bytes(input.fixed()?) < 0
        } else {
            let before = input.rest.clone();
            let is_null = input.nullable_length(&T::KIND)? == -1;
            if !is_null {
                input.rest = before;
            }
            is_null
        };
        *self = None;
        if is_null { Ok(()) } else { self.insert(T::default()).read(input) }
    }

    #[inline(never)]
    fn write(&self, output: &mut Output) {
        let is_structure = matches!(T::KIND, WireType::Structure(_));
        match self {
            None => output.put(match T::KIND {
                WireType::Structure(_) => &[0xff],
                _ if output.encoding.flexible => &[0],
                WireType::Text => &[0xff; 2],
                _ => &[0xff; 4],
            }),
            Some(value) => {
                if is_structure {
                    output.put(&[1]);
                }
                value.write(output);
            }
        }
    }
}

/// Complete record batches, as pieces that are sent in order. A decoded value has at most one piece, which is
/// in memory.
#[derive(Debug, Clone, Default)]
pub struct RecordPieces(pub Vec<Records>);

impl RecordPieces {
    /// Returns the in-memory pieces.
    pub fn in_memory(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter().filter_map(|piece| match piece {
            Records::Memory(bytes) => Some(bytes),
            Records::File(_) => None,
        })
    }

    fn size(&self) -> usize {
        self.0.iter().map(Records::len).sum()
    }
}

/// File-backed pieces are compared by size only.
impl PartialEq for RecordPieces {
    fn eq(&self, other: &Self) -> bool {
        self.size() == other.size() && self.in_memory().flatten().eq(other.in_memory().flatten())
    }
}

impl Wire for RecordPieces {
    const KIND: WireType = WireType::Blob;

    fn read(&mut self, input: &mut Input) -> Result<(), WireError> {
        let length = input.length(&Self::KIND)?;
        if length > 0 {
            self.0.push(Records::Memory(input.take(length)?));
        }
        Ok(())
    }

    fn write(&self, output: &mut Output) {
        output.length(self.size());
        for piece in &self.0 {
            match piece {
                Records::Memory(bytes) => output.frame.put_memory(bytes.clone()),
                Records::File(range) => output.frame.put_file(range.clone()),
            }
        }
    }
}
