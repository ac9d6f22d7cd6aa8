use super::{
    Pairs, VERSION, begin_value, end_struct, put_pairs, read_pairs, read_text, skip_tags, versioned_reader,
};
use crate::groups::log::codec::{
    DecodeError, EncodeError, put_compact_nullable_string, put_compact_string, put_i32,
};

/// The metadata of a member, which is one stream thread of an application.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberMetadata {
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// The client's id.
    pub client_id: String,
    /// The client's address, as Kafka prints it.
    pub client_host: String,
    /// Time allowed for revoking tasks, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The epoch of the member's topology.
    pub topology_epoch: i32,
    /// The process id, which is the same for all threads that share a state directory.
    pub process_id: String,
    /// The endpoint for interactive queries.
    pub endpoint: Option<Endpoint>,
    /// The member's `client.tag.*` config, by key.
    pub tags: Pairs,
}

/// An application's `application.server`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// A nullable struct starts with `PRESENT`, or is the single byte `NULL`.
const PRESENT: u8 = 1;
const NULL: u8 = 0xff;

impl MemberMetadata {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = begin_value();
        put_compact_nullable_string(&mut out, self.instance_id.as_deref())?;
        put_compact_nullable_string(&mut out, self.rack_id.as_deref())?;
        put_compact_string(&mut out, &self.client_id)?;
        put_compact_string(&mut out, &self.client_host)?;
        put_i32(&mut out, self.rebalance_timeout_ms);
        put_i32(&mut out, self.topology_epoch);
        put_compact_string(&mut out, &self.process_id)?;
        out.push(if self.endpoint.is_some() { PRESENT } else { NULL });
        if let Some(endpoint) = &self.endpoint {
            put_compact_string(&mut out, &endpoint.host)?;
            out.extend_from_slice(&endpoint.port.to_be_bytes());
            end_struct(&mut out);
        }
        put_pairs(&mut out, &self.tags)?;
        end_struct(&mut out);
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut versioned_reader(bytes, VERSION)?;
        let mut member = Self {
            instance_id: reader.compact_nullable_string()?.map(str::to_owned),
            rack_id: reader.compact_nullable_string()?.map(str::to_owned),
            client_id: read_text(reader)?,
            client_host: read_text(reader)?,
            rebalance_timeout_ms: reader.i32()?,
            topology_epoch: reader.i32()?,
            process_id: read_text(reader)?,
            ..Self::default()
        };
        if reader.i8()? >= 0 {
            member.endpoint =
                Some(Endpoint { host: read_text(reader)?, port: reader.i16()?.cast_unsigned() });
            skip_tags(reader)?;
        }
        member.tags = read_pairs(reader)?;
        skip_tags(reader)?;
        Ok(member)
    }
}
