//! Lengths, texts and tagged fields of an answer, as its version writes them.

use bytes::{BufMut, BytesMut};

use crate::codec::EncodeError;

/// How a version writes what has no fixed size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Form {
    /// Compact lengths and tagged fields (KIP-482).
    pub flexible: bool,
}

/// Where a leader listens.
#[derive(Debug, Clone)]
pub struct LeaderEndpoint {
    /// Broker id.
    pub node_id: i32,
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: i32,
    /// Its rack.
    pub rack: Option<String>,
}

impl Form {
    /// The number of an array's elements.
    pub fn array(self, out: &mut impl BufMut, count: usize) {
        if self.flexible {
            varint(out, count + 1);
        } else {
            // A frame holds at most 2 GiB, and an element has several bytes.
            out.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
        }
    }

    /// A text, or what a client sent as one.
    ///
    /// # Errors
    /// [`EncodeError::TooLarge`] beyond 32 KiB.
    pub fn string(self, out: &mut impl BufMut, text: &[u8]) -> Result<(), EncodeError> {
        let length = text.len();
        match i16::try_from(length) {
            Ok(_) if self.flexible => varint(out, length + 1),
            Ok(fits) => out.put_i16(fits),
            Err(_) => return Err(EncodeError::TooLarge { length }),
        }
        out.put_slice(text);
        Ok(())
    }

    /// A text that may be null.
    ///
    /// # Errors
    /// As [`Form::string`].
    pub fn nullable_string(self, out: &mut impl BufMut, text: Option<&str>) -> Result<(), EncodeError> {
        match text {
            Some(text) => self.string(out, text.as_bytes())?,
            None if self.flexible => out.put_u8(0),
            None => out.put_i16(-1),
        }
        Ok(())
    }

    /// The end of a structure without tagged fields.
    pub fn no_tags(self, out: &mut impl BufMut) {
        if self.flexible {
            out.put_u8(0);
        }
    }
}

/// Seven bits a byte, the lowest first; the eighth says that more follow.
pub(crate) fn varint(out: &mut impl BufMut, value: usize) {
    let mut left = value;
    loop {
        let low = u8::try_from(left & 0x7f).unwrap_or(0);
        left >>= 7;
        if left == 0 {
            out.put_u8(low);
            return;
        }
        out.put_u8(low | 0x80);
    }
}

/// The tagged fields of a whole answer: where the leaders listen that its partitions name (KIP-951).
///
/// # Errors
/// [`EncodeError::TooLarge`] for a host or rack beyond 32 KiB.
pub(crate) fn leader_endpoints(
    out: &mut impl BufMut,
    endpoints: &[LeaderEndpoint],
) -> Result<(), EncodeError> {
    let form = Form { flexible: true };
    if endpoints.is_empty() {
        form.no_tags(out);
        return Ok(());
    }
    // The field's size comes before it.
    let mut field = BytesMut::new();
    form.array(&mut field, endpoints.len());
    for endpoint in endpoints {
        field.put_i32(endpoint.node_id);
        form.string(&mut field, endpoint.host.as_bytes())?;
        field.put_i32(endpoint.port);
        form.nullable_string(&mut field, endpoint.rack.as_deref())?;
        form.no_tags(&mut field);
    }
    out.put_slice(&[1, 0]);
    varint(out, field.len());
    out.put_slice(&field);
    Ok(())
}

/// The tagged field of a partition that names the leader to go to, and its epoch.
pub(crate) fn current_leader(out: &mut impl BufMut, tag: u8, (id, epoch): (i32, i32)) {
    out.put_slice(&[tag, 9]);
    out.put_i32(id);
    out.put_i32(epoch);
    out.put_u8(0);
}
