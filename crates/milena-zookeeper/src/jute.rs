//! Jute, in which ZooKeeper writes: numbers are big-endian; texts, bytes and lists have their length before them, which is
//! -1 for none.

use bytes::Bytes;

/// Bytes that are not what they should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the request is cut short, or has a length that cannot be")]
pub struct Malformed;

/// Reads one field after the other.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Of these bytes.
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    /// What is still to be read.
    pub fn rest(&self) -> &'a [u8] {
        self.0
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        self.0 = rest;
        Ok(*head)
    }

    /// `int`.
    pub fn int(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    /// `long`.
    pub fn long(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    /// `boolean`.
    pub fn bool(&mut self) -> Result<bool, Malformed> {
        self.array().map(|[byte]| byte != 0)
    }

    /// A length; none for -1.
    fn length(&mut self) -> Result<Option<usize>, Malformed> {
        match self.int()? {
            -1 => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| Malformed),
        }
    }

    /// `buffer`.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        let Some(length) = self.length()? else { return Ok(None) };
        let (head, rest) = self.0.split_at_checked(length).ok_or(Malformed)?;
        self.0 = rest;
        Ok(Some(head))
    }

    /// `ustring`; none is read as an empty one.
    pub fn text(&mut self) -> Result<&'a str, Malformed> {
        std::str::from_utf8(self.buffer()?.unwrap_or_default()).map_err(|_| Malformed)
    }

    /// `vector`; none is read as an empty one.
    pub fn list<T>(
        &mut self,
        mut one: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        // No room is made for what is only announced.
        (0..self.length()?.unwrap_or_default()).map(|_| one(self)).collect()
    }
}

/// Writes a frame: its length, then its fields.
#[derive(Clone, Debug)]
pub struct Frame(Vec<u8>);

impl Frame {
    /// One without fields.
    pub fn new() -> Frame {
        Frame(vec![0; 4])
    }

    /// `int`.
    pub fn int(&mut self, value: i32) -> &mut Frame {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// `long`.
    pub fn long(&mut self, value: i64) -> &mut Frame {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// `boolean`.
    pub fn bool(&mut self, value: bool) -> &mut Frame {
        self.0.push(value.into());
        self
    }

    fn length(&mut self, value: usize) -> &mut Frame {
        // Nothing here is longer than a frame of 1 MB, or than the names of all topics.
        self.int(i32::try_from(value).unwrap_or(i32::MAX))
    }

    /// `buffer`.
    pub fn buffer(&mut self, value: Option<&[u8]>) -> &mut Frame {
        let Some(value) = value else { return self.int(-1) };
        self.length(value.len()).0.extend_from_slice(value);
        self
    }

    /// `ustring`.
    pub fn text(&mut self, value: &str) -> &mut Frame {
        self.buffer(Some(value.as_bytes()))
    }

    /// `vector`.
    pub fn list<T>(&mut self, all: &[T], mut one: impl FnMut(&mut Frame, &T)) -> &mut Frame {
        self.length(all.len());
        all.iter().for_each(|each| one(self, each));
        self
    }

    /// The frame, ready for the wire.
    pub fn finish(mut self) -> Bytes {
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
    fn what_is_written_is_read() {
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
    fn lengths_that_cannot_be_are_refused() {
        for length in [-2_i32, 5, i32::MAX] {
            let bytes = [&length.to_be_bytes()[..], b"abcd"].concat();
            assert_eq!(Reader::new(&bytes).buffer(), Err(Malformed), "{length}");
            assert_eq!(Reader::new(&bytes).list(|reader| reader.long()), Err(Malformed), "{length}");
        }
    }
}
