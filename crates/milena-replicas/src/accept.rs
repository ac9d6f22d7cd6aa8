//! Validates a produced batch and prepares it for the log. The batch is stored unchanged whenever possible.

use bytes::Bytes;
use milena_config::TopicConfig;
use milena_records::{
    Batch, BatchHeader, Compression, MAX_LENGTH, ProduceRules, RecordsError, magic_of, restamped_header,
    up_convert, validate_produce,
};

/// Maximum decompressed size of a batch that has to be recompressed or up-converted.
const MAX_IN_MEMORY: usize = 100 * 1024 * 1024;
/// The message format version that logs store.
const MAGIC: i8 = 2;

// Batch sizes in bytes above which each kind of work can take a millisecond.
const LONG_CONVERSION_BYTES: usize = 4 << 10;
const LONG_GUNZIP_BYTES: usize = 32 << 10;
const LONG_VALIDATION_BYTES: usize = 1 << 20;

/// The version of a Produce request, which determines the record formats it may carry.
#[derive(Clone, Copy, Debug)]
pub struct ProduceVersion(pub i16);

impl ProduceVersion {
    /// Returns whether the request may carry legacy message sets (formats 0 and 1, before Kafka 0.11).
    pub fn takes_message_sets(self) -> bool {
        self.0 < 3
    }

    /// Converts `records` to a batch if they are a legacy message set that this version allows.
    ///
    /// # Errors
    /// The message set is invalid or too large.
    pub fn up_convert(self, records: Bytes) -> Result<Bytes, RecordsError> {
        match magic_of(&records) {
            Some(magic) if magic < MAGIC && self.takes_message_sets() => up_convert(&records, MAX_IN_MEMORY),
            _ => Ok(records),
        }
    }

    /// Returns whether the request may use zstd (KIP-110).
    pub fn takes_zstd(self) -> bool {
        self.0 >= 7
    }

    /// Returns whether `batch` belongs to a transaction that started at sequence number 0 (KIP-890). An open
    /// transaction never expires, so a log that does not know the producer has none of its batches.
    pub fn restarts_sequence(self, batch: &BatchHeader) -> bool {
        self.0 >= 12 && batch.is_transactional()
    }
}

/// A validated batch.
pub(crate) struct AcceptedBatch {
    /// The batch's bytes, still with the producer's header.
    pub bytes: Bytes,
    /// The header to store. The log fills in the offset and leader epoch.
    pub header: BatchHeader,
}

impl AcceptedBatch {
    /// Returns the batch in the form that the log appends.
    pub(crate) fn batch(&self) -> Batch<'_> {
        Batch { header: self.header, bytes: &self.bytes }
    }
}

/// Returns whether [`accept`] may take too long for a request thread.
pub(crate) fn is_long(records: &[u8], config: &TopicConfig) -> bool {
    if records.len() <= LONG_CONVERSION_BYTES {
        return false;
    }
    let header = BatchHeader::parse(records).ok().filter(|header| !header.is_message());
    match header.and_then(|header| header.compression().ok()) {
        Some(sent) if config.compression.is_some_and(|codec| codec.compression != sent) => true,
        Some(Compression::Gzip) => records.len() > LONG_GUNZIP_BYTES,
        Some(_) => records.len() > LONG_VALIDATION_BYTES,
        None => true,
    }
}

/// Validates a producer's records and converts them to the topic's format, compression and timestamp type.
///
/// # Errors
/// Fails for records that Kafka also rejects.
pub(crate) fn accept(
    records: Bytes,
    config: &TopicConfig,
    version: ProduceVersion,
    now_ms: i64,
) -> Result<AcceptedBatch, RecordsError> {
    let records = version.up_convert(records)?;
    let rules = ProduceRules {
        max_message_bytes: config.max_message_bytes,
        allow_zstd: version.takes_zstd(),
        require_keys: config.log.cleanup_compact,
        timestamp_type: config.timestamp_type,
        now_ms,
        timestamp_before_max_ms: config.timestamp_before_max_ms,
        timestamp_after_max_ms: config.timestamp_after_max_ms,
        max_decompressed_bytes: MAX_LENGTH,
        max_decompressed_record_bytes: config.max_decompressed_record_bytes,
    };
    let checked = validate_produce(&records, &rules)?;
    let other_codec = config.compression.filter(|codec| codec.compression != checked.compression);
    let bytes = match other_codec {
        _ if !checked.is_numbered => {
            let codec = other_codec.unwrap_or(checked.compression.into());
            Batch::parse(&records)?.renumbered(codec, MAX_IN_MEMORY)?
        }
        Some(codec) => Batch::parse(&records)?.recompressed(codec, MAX_IN_MEMORY)?,
        None => records,
    };
    if bytes.len() > config.max_message_bytes {
        return Err(RecordsError::TooLarge { size: bytes.len(), limit: config.max_message_bytes });
    }
    let header = if checked.needs_restamp() {
        restamped_header(&bytes, checked.timestamp_type, checked.max_timestamp)?
    } else {
        BatchHeader::parse(&bytes)?
    };
    Ok(AcceptedBatch { bytes, header })
}

#[cfg(test)]
mod tests {
    use milena_config::{BrokerConfig, Values};
    use milena_records::{BatchBuilder, HEADER_LEN, TimestampType};

    use super::*;

    const NEWEST: ProduceVersion = ProduceVersion(13);

    fn topic(settings: &[(&str, &str)]) -> TopicConfig {
        let own = settings.iter().map(|(n, v)| ((*n).to_owned(), (*v).into())).collect();
        TopicConfig::resolve(&BrokerConfig::new(Values::default()), &own)
    }

    fn produced(codec: Compression) -> Bytes {
        let mut builder = BatchBuilder::new(0).compression(codec);
        builder.append(1_000, Some(b"k"), Some(b"value value value value"), &[]).unwrap();
        builder.build().unwrap()
    }

    #[test]
    fn batch_is_stored_unchanged() {
        let sent = produced(Compression::None);
        let accepted = accept(sent.clone(), &topic(&[]), NEWEST, 2_000).unwrap();
        assert_eq!(accepted.bytes.as_ptr(), sent.as_ptr(), "not copied");
        assert_eq!(accepted.header, BatchHeader::parse(&sent).unwrap());
    }

    #[test]
    fn recompression_leaves_the_request_thread() {
        let mut builder = BatchBuilder::new(0);
        builder.append(1_000, None, Some(&[0; 16_000]), &[]).unwrap();
        let (large, gzip) = (builder.build().unwrap(), topic(&[("compression.type", "gzip")]));
        assert!(is_long(&large, &gzip));
        assert!(!is_long(&large, &topic(&[])) && !is_long(&produced(Compression::None), &gzip));
    }

    #[test]
    fn topic_codec_overrides_producer_codec() {
        let config = topic(&[("compression.type", "zstd")]);
        let accepted = accept(produced(Compression::Gzip), &config, NEWEST, 2_000).unwrap();
        assert_eq!(accepted.header.compression().unwrap(), Compression::Zstd);
        let batch = Batch::parse(&accepted.bytes).unwrap();
        batch.verify_crc().unwrap();
        let records = batch.records(1_000).unwrap();
        assert_eq!(records.iter().next().unwrap().unwrap().key, Some(&b"k"[..]));
    }

    #[test]
    fn topic_compression_level_is_used() {
        let mut builder = BatchBuilder::new(0);
        for i in 0..2_000u32 {
            let value = format!("{} {}", i % 97, i.wrapping_mul(2_654_435_761) >> 22);
            builder.append(1_000, Some(b"k"), Some(value.as_bytes()), &[]).unwrap();
        }
        let sent = builder.build().unwrap();
        let stored = |settings: &[(&str, &str)]| {
            accept(sent.clone(), &topic(settings), NEWEST, 2_000).unwrap().bytes.len()
        };
        for (codec, level, low, high) in [
            ("gzip", "compression.gzip.level", "1", "9"),
            ("lz4", "compression.lz4.level", "9", "12"),
            ("zstd", "compression.zstd.level", "-50", "19"),
        ] {
            let [low, high] = [low, high].map(|value| stored(&[("compression.type", codec), (level, value)]));
            assert!(high < low, "{codec}: {high} is not below {low}");
        }
    }

    /// Returns a batch whose header has a wrong maximum timestamp, as some clients send it.
    fn mistimed(codec: Compression) -> Bytes {
        let sent = produced(codec);
        let header = restamped_header(&sent, TimestampType::CreateTime, -1).unwrap();
        [&header.to_bytes(), &sent[HEADER_LEN..]].concat().into()
    }

    #[test]
    fn max_timestamp_is_corrected_without_recompression() {
        for codec in Compression::ALL {
            let sent = mistimed(codec);
            let accepted = accept(sent.clone(), &topic(&[]), NEWEST, 2_000).unwrap();
            assert_eq!(accepted.header.max_timestamp, 1_000, "{codec}");
            assert_eq!(accepted.bytes.as_ptr(), sent.as_ptr(), "{codec}: not recompressed");
            let stored = [&accepted.header.to_bytes(), &sent[HEADER_LEN..]].concat();
            Batch::parse(&stored).unwrap().verify_crc().unwrap();

            let recompressed = accept(sent, &topic(&[("compression.type", "lz4")]), NEWEST, 2_000).unwrap();
            assert_eq!(recompressed.header.max_timestamp, 1_000, "{codec} to lz4");
        }
    }

    #[test]
    fn future_timestamps_are_rejected_for_every_codec() {
        let config = topic(&[("message.timestamp.after.max.ms", "100")]);
        for codec in Compression::ALL {
            assert!(accept(mistimed(codec), &config, NEWEST, 899).is_err(), "{codec}");
            assert!(accept(mistimed(codec), &config, NEWEST, 900).is_ok(), "{codec}");
        }
    }

    #[test]
    fn log_append_time_uses_the_broker_clock() {
        let config = topic(&[("message.timestamp.type", "LogAppendTime")]);
        let accepted = accept(produced(Compression::None), &config, NEWEST, 2_000).unwrap();
        assert_eq!(accepted.header.max_timestamp, 2_000);
        assert_eq!(accepted.header.timestamp_type(), TimestampType::LogAppendTime);
    }

    #[test]
    fn compacted_topics_need_keys() {
        let mut builder = BatchBuilder::new(0);
        builder.append(1_000, None, Some(b"v"), &[]).unwrap();
        let sent = builder.build().unwrap();
        assert!(accept(sent.clone(), &topic(&[]), NEWEST, 2_000).is_ok());
        assert!(accept(sent, &topic(&[("cleanup.policy", "compact")]), NEWEST, 2_000).is_err());
    }
}
