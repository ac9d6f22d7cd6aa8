//! Decodes the records of Kafka's KRaft metadata log that an adoption needs. Each record (KIP-631) has a frame
//! version, a type, a type version, and then fields in Kafka's flexible encoding.

use std::collections::BTreeMap;

use milena_records::varint;
use uuid::Uuid;

/// Numbers of the record types that are decoded, from Kafka's schemas
/// (`metadata/src/main/resources/common/metadata`).
const TOPIC: u32 = 2;
const PARTITION: u32 = 3;
const CONFIG: u32 = 4;
const PARTITION_CHANGE: u32 = 5;
const REMOVE_TOPIC: u32 = 9;
const ACL: u32 = 18;
const REMOVE_ACL: u32 = 19;

/// The only version of the frame.
const FRAME_VERSION: u32 = 1;
/// `ConfigResource.Type.TOPIC`.
const TOPIC_RESOURCE: i8 = 2;
/// `ConfigResource.Type.BROKER`.
const BROKER_RESOURCE: i8 = 4;
/// Maximum length of a replica list.
const MAX_REPLICAS: u32 = 1 << 16;

/// A metadata record, reduced to the fields that an adoption needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MetadataRecord {
    /// A topic was created.
    Topic { name: String, id: Uuid },
    /// A partition was created, or is listed in a snapshot.
    Partition { topic: Uuid, index: i32, replicas: Vec<i32>, leader_epoch: i32 },
    /// A partition changed. Any leader field, even "no leader", starts a new leader epoch.
    PartitionChange { topic: Uuid, index: i32, replicas: Option<Vec<i32>>, new_leader: bool },
    /// A topic config key was set, or reset if there is no value.
    Config { topic: String, name: String, value: Option<String> },
    /// A topic was deleted.
    RemoveTopic { id: Uuid },
    /// A dynamic broker config was set, or reset if there is no value. `broker` is the broker's ID, or empty for
    /// the default of all brokers.
    BrokerConfig { broker: String, name: String, value: Option<String> },
    /// An ACL was created.
    Acl { id: Uuid },
    /// An ACL was deleted.
    RemoveAcl { id: Uuid },
    /// Any other record.
    Other,
}

/// Decodes a record's value.
///
/// # Errors
/// The frame is invalid, or a record of a supported type is truncated.
pub(crate) fn decode(value: &[u8]) -> Result<MetadataRecord, String> {
    let mut cursor = Cursor(value);
    let frame = cursor.unsigned_varint().ok_or("missing frame version")?;
    if frame != FRAME_VERSION {
        return Err(format!("unsupported frame version {frame}; expected {FRAME_VERSION}"));
    }
    let (Some(kind), Some(version)) = (cursor.unsigned_varint(), cursor.unsigned_varint()) else {
        return Err("missing record type".to_owned());
    };
    let record = match kind {
        TOPIC => topic(&mut cursor),
        PARTITION => partition(&mut cursor),
        CONFIG => config(&mut cursor),
        PARTITION_CHANGE => partition_change(&mut cursor),
        REMOVE_TOPIC => cursor.uuid().map(|id| MetadataRecord::RemoveTopic { id }),
        ACL => cursor.uuid().map(|id| MetadataRecord::Acl { id }),
        REMOVE_ACL => cursor.uuid().map(|id| MetadataRecord::RemoveAcl { id }),
        _ => Some(MetadataRecord::Other),
    };
    record.ok_or_else(|| format!("a record of type {kind}, version {version}, is truncated"))
}

fn topic(cursor: &mut Cursor<'_>) -> Option<MetadataRecord> {
    Some(MetadataRecord::Topic { name: cursor.string()??, id: cursor.uuid()? })
}

fn partition(cursor: &mut Cursor<'_>) -> Option<MetadataRecord> {
    let (index, topic) = (cursor.i32()?, cursor.uuid()?);
    let replicas = cursor.ids()?;
    let (_in_sync, _removing, _adding, _leader) =
        (cursor.ids()?, cursor.ids()?, cursor.ids()?, cursor.i32()?);
    // The remaining fields, the partition epoch and directories, matter only to Kafka's controller.
    Some(MetadataRecord::Partition { topic, index, replicas, leader_epoch: cursor.i32()? })
}

fn partition_change(cursor: &mut Cursor<'_>) -> Option<MetadataRecord> {
    /// Tag numbers of the leader and replicas fields in Kafka's `PartitionChangeRecord`.
    const LEADER: u32 = 1;
    const REPLICAS: u32 = 2;
    /// Kafka's `NO_LEADER_CHANGE`: the leader field's value if the leader stays the same.
    const UNCHANGED: i32 = -2;
    let (index, topic) = (cursor.i32()?, cursor.uuid()?);
    let mut tagged = cursor.tagged()?;
    let new_leader = match tagged.remove(&LEADER) {
        Some(field) => Cursor(field).i32()? != UNCHANGED,
        None => false,
    };
    let replicas = match tagged.remove(&REPLICAS) {
        Some(field) => Some(Cursor(field).ids()?),
        None => None,
    };
    Some(MetadataRecord::PartitionChange { topic, index, replicas, new_leader })
}

fn config(cursor: &mut Cursor<'_>) -> Option<MetadataRecord> {
    let resource = i8::from_be_bytes(cursor.take()?);
    let (resource_name, name, value) = (cursor.string()??, cursor.string()??, cursor.string()?);
    Some(match resource {
        TOPIC_RESOURCE => MetadataRecord::Config { topic: resource_name, name, value },
        BROKER_RESOURCE => MetadataRecord::BrokerConfig { broker: resource_name, name, value },
        _ => MetadataRecord::Other,
    })
}

/// Reads consecutive fields. Methods return `None` at the end of the input.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }

    fn bytes(&mut self, len: u32) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(usize::try_from(len).ok()?)?;
        self.0 = rest;
        Some(head)
    }

    fn i32(&mut self) -> Option<i32> {
        self.take().map(i32::from_be_bytes)
    }

    fn uuid(&mut self) -> Option<Uuid> {
        self.take().map(Uuid::from_bytes)
    }

    fn unsigned_varint(&mut self) -> Option<u32> {
        varint::read_u32(&mut self.0).ok()
    }

    /// Reads a compact nullable string. The inner `None` is null.
    fn string(&mut self) -> Option<Option<String>> {
        match self.unsigned_varint()?.checked_sub(1) {
            None => Some(None),
            Some(len) => Some(Some(String::from_utf8(self.bytes(len)?.to_vec()).ok()?)),
        }
    }

    /// Reads a compact array of broker ids, treating null as empty.
    fn ids(&mut self) -> Option<Vec<i32>> {
        let count = self.unsigned_varint()?.saturating_sub(1);
        (count <= MAX_REPLICAS).then_some(())?;
        (0..count).map(|_| self.i32()).collect()
    }

    fn tagged(&mut self) -> Option<BTreeMap<u32, &'a [u8]>> {
        let count = self.unsigned_varint()?;
        let mut fields = BTreeMap::new();
        for _ in 0..count {
            let (tag, size) = (self.unsigned_varint()?, self.unsigned_varint()?);
            fields.insert(tag, self.bytes(size)?);
        }
        Some(fields)
    }
}

#[cfg(test)]
#[allow(clippy::string_slice)]
mod tests {
    use super::*;

    /// Values of records that Apache Kafka 4.3 wrote.
    const ORDERS: &str = "010200076f7264657273439d6004bc0d48b188551dcb1950344e00";
    const SEGMENT_BYTES: &str = "01040002076f72646572730e7365676d656e742e6279746573083130343835373600";
    const BROKER_DEFAULT: &str = "0104000401146d696e2e696e73796e632e7265706c69636173023100";
    const PARTITION_1: &str = "010302000000016afc3d93fbc649f2a781fdcb3fda9622020000000102000000010101000000010000\
                               0000000000000256d88fd0a3582116de2d9f934593efca00";
    const STOPPED: &str =
        "01050200000000cbb8632300254b2e8c5c4f317c8b83fc040001010104ffffffff0605020000000107050200000001";
    const REMOVED: &str = "0109002561145eba6b416f865b6cfca3b4a11000";
    const FEATURE: &str = "010c00116d657461646174612e76657273696f6e001e00";

    fn hex(text: &str) -> Vec<u8> {
        (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
    }

    fn id(text: &str) -> Uuid {
        Uuid::parse_str(text).unwrap()
    }

    #[test]
    fn records_of_topics_are_read() {
        let orders = id("439d6004bc0d48b188551dcb1950344e");
        assert_eq!(decode(&hex(ORDERS)), Ok(MetadataRecord::Topic { name: "orders".to_owned(), id: orders }));
        let topic = id("6afc3d93fbc649f2a781fdcb3fda9622");
        let expected = MetadataRecord::Partition { topic, index: 1, replicas: vec![1], leader_epoch: 0 };
        assert_eq!(decode(&hex(PARTITION_1)), Ok(expected));
        let removed = id("2561145eba6b416f865b6cfca3b4a110");
        assert_eq!(decode(&hex(REMOVED)), Ok(MetadataRecord::RemoveTopic { id: removed }));
        assert_eq!(decode(&hex(FEATURE)), Ok(MetadataRecord::Other));
    }

    #[test]
    fn leader_field_starts_a_new_epoch() {
        let topic = id("cbb8632300254b2e8c5c4f317c8b83fc");
        let of =
            |replicas, new_leader| MetadataRecord::PartitionChange { topic, index: 0, replicas, new_leader };
        assert_eq!(decode(&hex(STOPPED)), Ok(of(None, true)));
        let head = &STOPPED[..46];
        let with = |tagged: &str| decode(&hex(&format!("{head}{tagged}")));
        assert_eq!(with("00"), Ok(of(None, false)));
        assert_eq!(with("010104fffffffe"), Ok(of(None, false)));
        assert_eq!(with("010209030000000100000002"), Ok(of(Some(vec![1, 2]), false)));
    }

    #[test]
    fn topic_and_broker_configs_are_decoded() {
        let (topic, name) = ("orders".to_owned(), "segment.bytes".to_owned());
        let value = Some("1048576".to_owned());
        assert_eq!(decode(&hex(SEGMENT_BYTES)), Ok(MetadataRecord::Config { topic, name, value }));
        let expected = MetadataRecord::BrokerConfig {
            broker: String::new(),
            name: "min.insync.replicas".to_owned(),
            value: Some("1".to_owned()),
        };
        assert_eq!(decode(&hex(BROKER_DEFAULT)), Ok(expected));
    }

    #[test]
    fn truncated_record_is_an_error() {
        for whole in [ORDERS, SEGMENT_BYTES, STOPPED, REMOVED].map(hex) {
            for end in 0..whole.len() - 1 {
                assert!(decode(&whole[..end]).is_err(), "{end} bytes of {whole:02x?}");
            }
        }
        assert!(decode(&hex("0204")).is_err(), "another frame version");
        assert!(decode(&hex("010302000000016afc3d93fbc649f2a781fdcb3fda9622ffffffff0f")).is_err());
    }
}
