//! Placeholders: log offsets that a mirror's cutover reserves for transactions that are still open in the
//! source cluster.
//!
//! When such a transaction ends, the source appends a commit or abort marker, which takes up an offset there.
//! If this cluster had given that offset to a record, a failback could not copy the record to the source at
//! the same offset.

use super::Producer;

/// A reserved log offset for a transaction that was open in the mirror's source cluster when the partition
/// was cut over.
///
/// It is stored as an abort marker of [`Placeholder::PRODUCER`], which consumers skip, with this value in a
/// record header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placeholder {
    /// The transactional id, if it is known.
    pub id: Option<String>,
    /// The producer id and epoch of the transaction.
    pub producer: Producer,
    /// Whether the transaction has records in this partition and, if not, which cluster ends it.
    pub kind: PlaceholderKind,
}

/// Whether a transaction that was open in the source cluster at cutover has records in a partition and, if
/// not, which cluster ends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlaceholderKind {
    /// The transaction has records in the partition. Both clusters must commit it, or both must abort it.
    Records = 0,
    /// The transaction has no records in the partition, and a coordinator of this cluster ends it.
    Empty = 1,
    /// The transaction has no records in the partition, and only the source cluster ends it, because its
    /// producer is connected directly to the source.
    Direct = 2,
}

const FORMAT: u8 = 1;

impl Placeholder {
    /// The synthetic producer whose abort markers store placeholders in the log. It never writes data
    /// records.
    pub const PRODUCER: Producer = Producer { id: 0x7ffd << 48, epoch: 0 };
    /// The key of the record header.
    pub const HEADER: &'static [u8] = b"milena.placeholder";

    /// Encodes the header value: format, kind, producer id, producer epoch, transactional id.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT, self.kind as u8];
        bytes.extend(self.producer.id.to_be_bytes());
        bytes.extend(self.producer.epoch.to_be_bytes());
        bytes.extend(self.id.as_deref().unwrap_or_default().as_bytes());
        bytes
    }

    /// Decodes a header value. Returns None for an unknown format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Placeholder> {
        let [FORMAT, kind, rest @ ..] = bytes else { return None };
        let kinds = [PlaceholderKind::Records, PlaceholderKind::Empty, PlaceholderKind::Direct];
        let (producer_id, rest) = rest.split_first_chunk()?;
        let (epoch, id) = rest.split_first_chunk()?;
        Some(Placeholder {
            id: str::from_utf8(id).ok().filter(|id| !id.is_empty()).map(str::to_owned),
            producer: Producer { id: i64::from_be_bytes(*producer_id), epoch: i16::from_be_bytes(*epoch) },
            kind: kinds.into_iter().find(|known| *known as u8 == *kind)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_round_trips_and_other_input_is_rejected() {
        let bytes = b"\x01\x02\0\0\0\0\0\0\0\x07\0\x03sink";
        let producer = Producer { id: 7, epoch: 3 };
        let placeholder =
            Placeholder { id: Some("sink".to_owned()), producer, kind: PlaceholderKind::Direct };
        assert_eq!(placeholder.encode(), bytes);
        assert_eq!(Placeholder::decode(bytes), Some(placeholder));
        assert!((0..12).all(|length| Placeholder::decode(&bytes[..length]).is_none()));
        assert_eq!(Placeholder::decode(&[2; 16]), None);
    }
}
