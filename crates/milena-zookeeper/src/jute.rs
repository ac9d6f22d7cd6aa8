//! Jute, ZooKeeper's serialization format. Numbers are big-endian. Strings, buffers and vectors have a length
//! prefix, which is -1 for null.

use bytes::Bytes;

/// A decoding error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the request is truncated or has an invalid length")]
pub struct Malformed;

/// Decodes fields in sequence.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Creates a reader over these bytes.
    pub(crate) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    /// Returns the unread bytes.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.0
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        self.0 = rest;
        Ok(*head)
    }

    /// Reads an `int`.
    pub(crate) fn int(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a `long`.
    pub(crate) fn long(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a `boolean`.
    pub(crate) fn bool(&mut self) -> Result<bool, Malformed> {
        self.array().map(|[byte]| byte != 0)
    }

    /// Reads a length prefix. Returns `None` for -1.
    fn length(&mut self) -> Result<Option<usize>, Malformed> {
        match self.int()? {
            -1 => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| Malformed),
        }
    }

    /// Reads a `buffer`.
    pub(crate) fn buffer(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        let Some(length) = self.length()? else { return Ok(None) };
        let (head, rest) = self.0.split_at_checked(length).ok_or(Malformed)?;
        self.0 = rest;
        Ok(Some(head))
    }

    /// Reads a `ustring`, treating null as empty.
    pub(crate) fn text(&mut self) -> Result<&'a str, Malformed> {
        std::str::from_utf8(self.buffer()?.unwrap_or_default()).map_err(|_| Malformed)
    }

    /// Reads a `vector`, treating null as empty.
    pub(crate) fn list<T>(
        &mut self,
        mut one: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        // Do not preallocate, because the length is untrusted.
        (0..self.length()?.unwrap_or_default()).map(|_| one(self)).collect()
    }
}

/// Builds a length-prefixed frame.
#[derive(Clone, Debug)]
pub(crate) struct Frame(Vec<u8>);

impl Frame {
    /// Creates an empty frame.
    pub(crate) fn new() -> Frame {
        Frame(vec![0; 4])
    }

    /// Writes an `int`.
    pub(crate) fn int(&mut self, value: i32) -> &mut Frame {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// Writes a `long`.
    pub(crate) fn long(&mut self, value: i64) -> &mut Frame {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// Writes a `boolean`.
    pub(crate) fn bool(&mut self, value: bool) -> &mut Frame {
        self.0.push(value.into());
        self
    }

    fn length(&mut self, value: usize) -> &mut Frame {
        // The length always fits in an `i32`: the longest values are a 1 MB frame and the list of all topic
        // names.
        self.int(i32::try_from(value).unwrap_or(i32::MAX))
    }

    /// Writes a `buffer`.
    pub(crate) fn buffer(&mut self, value: Option<&[u8]>) -> &mut Frame {
        let Some(value) = value else { return self.int(-1) };
        self.length(value.len()).0.extend_from_slice(value);
        self
    }

    /// Writes a `ustring`.
    pub(crate) fn text(&mut self, value: &str) -> &mut Frame {
        self.buffer(Some(value.as_bytes()))
    }

    /// Writes a `vector`.
    pub(crate) fn list<T>(&mut self, all: &[T], mut one: impl FnMut(&mut Frame, &T)) -> &mut Frame {
        self.length(all.len());
        all.iter().for_each(|each| one(self, each));
        self
    }

    /// Fills in the length prefix and returns the encoded frame.
    pub(crate) fn finish(mut self) -> Bytes {
        let length = u32::try_from(self.0.len().saturating_sub(4)).unwrap_or(u32::MAX);
        if let Some(head) = self.0.first_chunk_mut() {
            *head = length.to_be_bytes();
        }
        self.0.into()
    }
}

impl Default for Frame {
    fn default() -> Self {
        Frame::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_round_trip() {
        let mut frame = Frame::new();
        frame.int(-5).long(1 << 40).bool(true).text("/a").buffer(None).list(&["b", "c"], |frame, text| {
            frame.text(text);
        });
        let bytes = frame.finish();
        let mut reader = Reader::new(&bytes);
        assert_eq!(reader.int().unwrap(), i32::try_from(bytes.len() - 4).unwrap());
        assert_eq!((reader.int(), reader.long(), reader.bool()), (Ok(-5), Ok(1 << 40), Ok(true)));
        assert_eq!((reader.text(), reader.buffer()), (Ok("/a"), Ok(None)));
        assert_eq!(reader.list(Reader::text).unwrap(), ["b", "c"]);
        assert_eq!((reader.rest().len(), reader.int()), (0, Err(Malformed)));
    }

    #[test]
    fn invalid_lengths_are_rejected() {
        for length in [-2_i32, 5, i32::MAX] {
            let bytes = [&length.to_be_bytes()[..], b"abcd"].concat();
            assert_eq!(Reader::new(&bytes).buffer(), Err(Malformed), "{length}");
            assert_eq!(Reader::new(&bytes).list(|reader| reader.long()), Err(Malformed), "{length}");
        }
    }
}
