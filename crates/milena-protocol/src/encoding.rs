//! Version-dependent encoding of lengths, strings and tagged fields in responses.

use bytes::{BufMut, BytesMut};
use milena_records::varint::write_unsigned;

use crate::codec::EncodeError;

/// The encoding of variable-length fields in an API version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encoding {
    /// Whether the version uses compact lengths and tagged fields (KIP-482).
    pub flexible: bool,
}

/// The address of a partition leader.
#[derive(Debug, Clone)]
pub struct LeaderEndpoint {
    /// Broker ID.
    pub node_id: i32,
    /// Host name or IP address.
    pub host: String,
    /// TCP port.
    pub port: i32,
    /// The broker's rack, if it has one.
    pub rack: Option<String>,
}

impl Encoding {
    /// Writes the element count of an array.
    pub(crate) fn array(self, out: &mut impl BufMut, count: usize) {
        if self.flexible {
            varint(out, count + 1);
        } else {
            // The count always fits, because a frame holds at most 2 GiB and each element takes several
            // bytes.
            out.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
        }
    }

    /// Writes a string. `text` need not be UTF-8, because responses echo what the client sent.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLarge`] for 32 KiB or more.
    pub(crate) fn string(self, out: &mut impl BufMut, text: &[u8]) -> Result<(), EncodeError> {
        let length = text.len();
        match i16::try_from(length) {
            Ok(_) if self.flexible => varint(out, length + 1),
            Ok(fits) => out.put_i16(fits),
            Err(_) => return Err(EncodeError::TooLarge { length }),
        }
        out.put_slice(text);
        Ok(())
    }

    /// Writes a nullable string.
    ///
    /// # Errors
    /// Fails like [`Encoding::string`].
    pub(crate) fn nullable_string(
        self,
        out: &mut impl BufMut,
        text: Option<&str>,
    ) -> Result<(), EncodeError> {
        match text {
            Some(text) => self.string(out, text.as_bytes())?,
            None if self.flexible => out.put_u8(0),
            None => out.put_i16(-1),
        }
        Ok(())
    }

    /// Ends a structure with an empty set of tagged fields, if the version has tagged fields.
    pub(crate) fn no_tags(self, out: &mut impl BufMut) {
        if self.flexible {
            out.put_u8(0);
        }
    }
}

/// Writes an unsigned varint.
pub(crate) fn varint(out: &mut impl BufMut, value: usize) {
    write_unsigned(value as u64, |byte| out.put_u8(byte));
}

/// Writes the top-level tagged fields of a response, which hold the endpoints of the leaders that its
/// partitions refer to (KIP-951).
///
/// # Errors
/// Returns [`EncodeError::TooLarge`] for a host or rack of 32 KiB or more.
pub(crate) fn leader_endpoints(
    out: &mut impl BufMut,
    endpoints: &[LeaderEndpoint],
) -> Result<(), EncodeError> {
    let encoding = Encoding { flexible: true };
    if endpoints.is_empty() {
        encoding.no_tags(out);
        return Ok(());
    }
    // Encode into a separate buffer, because the field's size precedes its value.
    let mut field = BytesMut::new();
    encoding.array(&mut field, endpoints.len());
    for endpoint in endpoints {
        field.put_i32(endpoint.node_id);
        encoding.string(&mut field, endpoint.host.as_bytes())?;
        field.put_i32(endpoint.port);
        encoding.nullable_string(&mut field, endpoint.rack.as_deref())?;
        encoding.no_tags(&mut field);
    }
    out.put_slice(&[1, 0]);
    varint(out, field.len());
    out.put_slice(&field);
    Ok(())
}

/// Writes the tagged field with the ID and epoch of a partition's current leader.
pub(crate) fn current_leader(out: &mut impl BufMut, tag: u8, (id, epoch): (i32, i32)) {
    out.put_slice(&[tag, 9]);
    out.put_i32(id);
    out.put_i32(epoch);
    out.put_u8(0);
}
