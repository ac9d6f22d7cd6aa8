//! Kafka's variable-length integers (varints), for records, requests and internal topics.
//!
//! Each byte holds 7 bits of the value, least significant first, and its high bit is set if another byte follows.
//! The readers take from the start of `input` and advance `input` past the bytes that they read. Like Kafka, they
//! accept an encoding that is padded with zero bits, up to the maximum length of the type.

/// Maximum length of an encoded 32-bit integer, in bytes.
const MAX_LEN_32: usize = 5;
/// Maximum length of an encoded 64-bit integer, in bytes.
pub(crate) const MAX_LEN_64: usize = 10;

/// An error from decoding a varint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VarintError {
    /// The input ends before the last byte of the varint.
    #[error("varint is truncated")]
    Truncated,
    /// The varint has more bytes than its type allows, or, for [`read_u32_strict`], more than 32 bits.
    #[error("varint is too long")]
    Overlong,
}

/// Reads an unsigned 32-bit integer. Discards bits beyond the 32nd, as Kafka does.
///
/// # Errors
/// Fails if the varint is truncated or longer than 5 bytes.
#[inline]
pub fn read_u32(input: &mut &[u8]) -> Result<u32, VarintError> {
    let value = read(input, MAX_LEN_32)? & u64::from(u32::MAX);
    Ok(u32::try_from(value).unwrap_or_default())
}

/// Reads an unsigned 32-bit integer, and rejects a value that needs more than 32 bits.
///
/// # Errors
/// Fails if the varint is truncated, longer than 5 bytes, or greater than `u32::MAX`.
#[inline]
pub fn read_u32_strict(input: &mut &[u8]) -> Result<u32, VarintError> {
    u32::try_from(read(input, MAX_LEN_32)?).map_err(|_| VarintError::Overlong)
}

/// Reads a zigzag-encoded `i32`. Discards bits beyond the 32nd, as Kafka does.
#[inline]
pub(crate) fn read_i32(input: &mut &[u8]) -> Result<i32, VarintError> {
    let value = read_u32(input)?;
    Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

/// Reads a zigzag-encoded `i64`. Discards bits beyond the 64th, as Kafka does.
#[inline]
pub(crate) fn read_i64(input: &mut &[u8]) -> Result<i64, VarintError> {
    let value = read(input, MAX_LEN_64)?;
    Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

/// Returns whether `byte` is the last byte of a varint.
#[inline(always)]
pub(crate) const fn is_last_byte(byte: u8) -> bool {
    byte < 0x80
}

/// Reads a varint of at most `max_len` bytes.
///
/// Varints of 1 and 2 bytes are decoded inline, because nearly all varints in a record are that short and decoding
/// them dominates the cost of validating a record.
#[inline(always)]
fn read(input: &mut &[u8], max_len: usize) -> Result<u64, VarintError> {
    match **input {
        [low, ref rest @ ..] if is_last_byte(low) => {
            *input = rest;
            Ok(u64::from(low))
        }
        [low, high, ref rest @ ..] if is_last_byte(high) => {
            *input = rest;
            Ok(u64::from(low & 0x7f) | u64::from(high) << 7)
        }
        _ => read_long(input, max_len),
    }
}

#[inline]
fn read_long(input: &mut &[u8], max_len: usize) -> Result<u64, VarintError> {
    let mut value = 0_u64;
    for position in 0..max_len {
        let (&byte, rest) = input.split_first().ok_or(VarintError::Truncated)?;
        *input = rest;
        value |= u64::from(byte & 0x7f) << (7 * position);
        if is_last_byte(byte) {
            return Ok(value);
        }
    }
    Err(VarintError::Overlong)
}

/// Encodes an unsigned integer, and passes each byte to `put`.
#[inline]
pub fn write_unsigned(mut value: u64, mut put: impl FnMut(u8)) {
    loop {
        let [low, ..] = value.to_le_bytes();
        value >>= 7;
        if value == 0 {
            return put(low);
        }
        put(low | 0x80);
    }
}

/// Appends a zigzag-encoded `i32`.
pub(crate) fn put_varint(out: &mut Vec<u8>, value: i32) {
    put_varlong(out, i64::from(value));
}

/// Appends a zigzag-encoded `i64`.
pub(crate) fn put_varlong(out: &mut Vec<u8>, value: i64) {
    write_unsigned(zigzag(value), |byte| out.push(byte));
}

/// Returns the number of bytes that [`put_varlong`] writes for `value`.
pub(crate) fn varlong_len(value: i64) -> usize {
    let bits = (u64::BITS - zigzag(value).leading_zeros()).max(1);
    usize::try_from(bits.div_ceil(7)).unwrap_or_default()
}

/// Returns the encoded size of the length prefix `len`, in bytes.
pub(crate) fn length_len(len: usize) -> usize {
    varlong_len(i64::try_from(len).unwrap_or(i64::MAX))
}

const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::VarintError::{Overlong, Truncated};
    use super::*;

    /// Returns `count` copies of `byte`, followed by `last`.
    fn repeated(byte: u8, count: usize, last: &[u8]) -> Vec<u8> {
        [&vec![byte; count], last].concat()
    }

    #[test]
    fn reads_unsigned_values_of_every_length() {
        let cases: [(&[u8], u32); 7] = [
            (&[0], 0),
            (&[0x7f], 127),
            (&[0x80, 0x01], 128),
            (&[0xff, 0x7f], (1 << 14) - 1),
            (&[0x80, 0x80, 0x01], 1 << 14),
            (&[0x80, 0x80, 0x80, 0x01], 1 << 21),
            (&[0xff, 0xff, 0xff, 0xff, 0x0f], u32::MAX),
        ];
        for (encoded, value) in cases {
            for read in [read_u32, read_u32_strict] {
                let bytes = [encoded, b"rest"].concat();
                let mut input = bytes.as_slice();
                assert_eq!(read(&mut input), Ok(value));
                assert_eq!(input, b"rest");
            }
        }
    }

    #[test]
    fn rejects_truncated_input() {
        for len in 0..MAX_LEN_32 {
            let bytes = repeated(0x80, len, &[]);
            assert_eq!(read_u32(&mut &bytes[..]), Err(Truncated));
            assert_eq!(read_u32_strict(&mut &bytes[..]), Err(Truncated));
            assert_eq!(read_i32(&mut &bytes[..]), Err(Truncated));
        }
        for len in 0..MAX_LEN_64 {
            assert_eq!(read_i64(&mut &repeated(0x80, len, &[])[..]), Err(Truncated));
        }
    }

    #[test]
    fn rejects_overlong_input_whether_or_not_it_ends() {
        for last in [&[][..], &[0]] {
            let bytes = repeated(0x80, MAX_LEN_32, last);
            assert_eq!(read_u32(&mut &bytes[..]), Err(Overlong));
            assert_eq!(read_u32_strict(&mut &bytes[..]), Err(Overlong));
            assert_eq!(read_i32(&mut &bytes[..]), Err(Overlong));
            assert_eq!(read_i64(&mut &repeated(0x80, MAX_LEN_64, last)[..]), Err(Overlong));
        }
    }

    #[test]
    fn accepts_zero_padding_up_to_the_maximum_length() {
        let bytes = repeated(0x80, MAX_LEN_32 - 1, &[0]);
        assert_eq!(read_u32(&mut &bytes[..]), Ok(0));
        assert_eq!(read_u32_strict(&mut &bytes[..]), Ok(0));
        assert_eq!(read_i64(&mut &repeated(0x80, MAX_LEN_64 - 1, &[0])[..]), Ok(0));
    }

    #[test]
    fn only_the_strict_reader_rejects_excess_bits() {
        let bytes = [0x81, 0x80, 0x80, 0x80, 0x10];
        assert_eq!(read_u32(&mut &bytes[..]), Ok(1));
        assert_eq!(read_i32(&mut &bytes[..]), Ok(-1));
        assert_eq!(read_u32_strict(&mut &bytes[..]), Err(Overlong));
        assert_eq!(read_i64(&mut &repeated(0xff, MAX_LEN_64 - 1, &[0x7f])[..]), Ok(i64::MIN));
    }

    proptest! {
        #[test]
        fn signed_values_round_trip(int: i32, long: i64, shift in 0..64_u32) {
            let (int, long) = (int >> (shift / 2), long >> shift);
            let mut bytes = Vec::new();
            put_varint(&mut bytes, int);
            put_varlong(&mut bytes, long);
            let mut input = bytes.as_slice();
            prop_assert_eq!(read_i32(&mut input), Ok(int));
            prop_assert_eq!(read_i64(&mut input), Ok(long));
            prop_assert!(input.is_empty());
        }
    }
}
