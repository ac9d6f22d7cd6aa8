//! The Protobuf wire format without a schema: a sequence of numbered values. Records and descriptors both use it.

use prost::encoding::encode_varint;

use crate::Error;
use crate::binary::Reader;
use crate::limits::check_depth;

#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    /// A length-delimited value, or the contents of a group.
    Bytes(&'a [u8]),
}

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
pub(crate) const BYTES: u64 = 2;
const GROUP_START: u64 = 3;
const GROUP_END: u64 = 4;
const FIXED32: u64 = 5;

/// The values of one message in wire order.
#[derive(Default)]
pub(crate) struct Raw<'a>(pub Vec<(i32, Value<'a>)>);

impl<'a> Raw<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, Error> {
        let (mut input, mut values) = (Reader(bytes), Vec::new());
        while !input.0.is_empty() {
            let tag = input.varint()?;
            let number = i32::try_from(tag >> 3).ok().filter(|number| *number > 0);
            values.push((number.ok_or_else(malformed)?, read_value(&mut input, tag & 7, 0)?));
        }
        Ok(Self(values))
    }

    pub(crate) fn all(&self, number: i32) -> impl Iterator<Item = Value<'a>> {
        self.0.iter().filter(move |(candidate, _)| *candidate == number).map(|(_, value)| *value)
    }

    pub(crate) fn integer(&self, number: i32) -> Option<u64> {
        self.all(number).last().map(Value::bits)
    }

    pub(crate) fn int32(&self, number: i32) -> Option<i32> {
        self.integer(number).map(|bits| low_half(bits).cast_signed())
    }

    pub(crate) fn flag(&self, number: i32) -> bool {
        self.integer(number).is_some_and(|bits| bits != 0)
    }

    pub(crate) fn bytes(&self, number: i32) -> Option<&'a [u8]> {
        self.all(number).last().map(Value::bytes)
    }

    pub(crate) fn text(&self, number: i32) -> Option<String> {
        self.all(number).last().map(Value::text)
    }

    pub(crate) fn messages(&self, number: i32) -> Result<Vec<Self>, Error> {
        self.all(number).map(|value| Self::parse(value.bytes())).collect()
    }

    /// Parses a message field. Returns an empty message if the field is absent.
    pub(crate) fn message(&self, number: i32) -> Result<Self, Error> {
        Self::parse(self.bytes(number).unwrap_or_default())
    }
}

impl<'a> Value<'a> {
    pub(crate) fn bits(self) -> u64 {
        match self {
            Self::Varint(bits) | Self::Fixed64(bits) => bits,
            Self::Fixed32(bits) => bits.into(),
            Self::Bytes(_) => 0,
        }
    }

    pub(crate) fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    pub(crate) fn text(self) -> String {
        String::from_utf8_lossy(self.bytes()).into_owned()
    }

    pub(crate) fn wire_type(self) -> u64 {
        match self {
            Self::Varint(_) => VARINT,
            Self::Fixed64(_) => FIXED64,
            Self::Fixed32(_) => FIXED32,
            Self::Bytes(_) => BYTES,
        }
    }
}

fn low_half(bits: u64) -> u32 {
    (bits & 0xffff_ffff) as u32
}

fn malformed() -> Error {
    Error("the data is not Protobuf".to_owned())
}

fn read_value<'a>(input: &mut Reader<'a>, wire_type: u64, depth: usize) -> Result<Value<'a>, Error> {
    check_depth(depth)?;
    Ok(match wire_type {
        VARINT => Value::Varint(input.varint()?),
        FIXED64 => Value::Fixed64(u64::from_le_bytes(input.array()?)),
        FIXED32 => Value::Fixed32(u32::from_le_bytes(input.array()?)),
        BYTES => {
            let length = input.varint()?;
            Value::Bytes(input.take(length)?)
        }
        GROUP_START => {
            let start = input.0;
            loop {
                let inside = start.get(..start.len() - input.0.len()).unwrap_or_default();
                match input.varint()? & 7 {
                    GROUP_END => break Value::Bytes(inside),
                    inner => read_value(input, inner, depth + 1)?,
                };
            }
        }
        _ => return Err(malformed()),
    })
}

fn put_tag(out: &mut Vec<u8>, number: i32, wire_type: u64) {
    encode_varint(u64::from(number.cast_unsigned()) << 3 | wire_type, out);
}

pub(crate) fn put_integer(out: &mut Vec<u8>, number: i32, value: i64) {
    put_tag(out, number, VARINT);
    encode_varint(value.cast_unsigned(), out);
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, number: i32, bytes: &[u8]) {
    put_tag(out, number, BYTES);
    encode_varint(bytes.len() as u64, out);
    out.extend(bytes);
}
