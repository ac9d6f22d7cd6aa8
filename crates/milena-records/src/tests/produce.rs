use super::{compressed, produced, records_of, with_header, with_records};
use crate::{
    Attributes, Batch, BatchBuilder, BatchHeader, CONTROL_BIT, Compression, Fault, KafkaError, ProduceRules,
    RecordFault, RecordsError, RefusedRecords, TRANSACTIONAL_BIT, TimestampType,
    attributes::TIMESTAMP_TYPE_BIT, validate_produce,
};

const NOW: i64 = 2000;

fn rules() -> ProduceRules {
    ProduceRules::defaults(NOW)
}

#[track_caller]
fn refused(bytes: &[u8], rules: &ProduceRules, expected: RecordsError, code: KafkaError) {
    let error = validate_produce(bytes, rules).unwrap_err();
    assert_eq!(error, expected);
    assert_eq!(error.kafka_error(), code);
}

#[test]
fn valid_batches_of_every_codec_are_accepted_unchanged() {
    for codec in Compression::ALL {
        let bytes = produced(codec);
        let batch = validate_produce(&bytes, &rules()).unwrap();
        assert_eq!(batch.header, BatchHeader::parse(&bytes).unwrap());
        assert_eq!((batch.compression, batch.max_timestamp), (codec, 1002));
        assert!(!batch.needs_restamp());
    }
}

#[test]
fn framing_faults() {
    let bytes = produced(Compression::None);
    let size = bytes.len();
    refused(&[], &rules(), RecordsError::Empty, KafkaError::InvalidRecord);
    refused(
        &bytes[..size - 1],
        &rules(),
        RecordsError::Incomplete { needed: size, available: size - 1 },
        KafkaError::InvalidRecord,
    );
    refused(
        &[&bytes[..], &bytes[..]].concat(),
        &rules(),
        RecordsError::TrailingBytes { trailing: size },
        KafkaError::InvalidRecord,
    );
    refused(
        &bytes,
        &ProduceRules { max_message_bytes: size - 1, ..rules() },
        RecordsError::TooLarge { size, limit: size - 1 },
        KafkaError::MessageTooLarge,
    );
    assert!(validate_produce(&bytes, &ProduceRules { max_message_bytes: size, ..rules() }).is_ok());

    let mut flipped = bytes.to_vec();
    flipped[size - 1] ^= 1;
    let error = validate_produce(&flipped, &rules()).unwrap_err();
    assert!(matches!(error, RecordsError::CrcMismatch { .. }));
    assert_eq!(error.kafka_error(), KafkaError::CorruptMessage);
}

#[test]
fn header_faults() {
    type Change = fn(&mut BatchHeader);
    let producer = |producer_id, producer_epoch, base_sequence| RecordsError::ProducerState {
        producer_id,
        producer_epoch,
        base_sequence,
    };
    let count = |count, last_offset_delta| RecordsError::RecordCount { count, last_offset_delta };
    let cases: [(Change, RecordsError, KafkaError); 11] = [
        (|h| h.base_offset = 1, RecordsError::BaseOffset { base_offset: 1 }, KafkaError::InvalidRecord),
        (|h| h.record_count = 0, count(0, 2), KafkaError::InvalidRecord),
        (|h| h.record_count = i32::MIN, count(i32::MIN, 2), KafkaError::InvalidRecord),
        (|h| h.record_count = 4, count(4, 2), KafkaError::InvalidRecord),
        (|h| h.last_offset_delta = -1, count(3, -1), KafkaError::InvalidRecord),
        (|h| h.attributes.0 |= CONTROL_BIT, RecordsError::ControlBatch, KafkaError::InvalidRecord),
        (|h| h.base_sequence = -1, producer(7, 3, -1), KafkaError::InvalidRecord),
        (|h| h.producer_epoch = -1, producer(7, -1, 10), KafkaError::InvalidRecord),
        (
            |h| (h.attributes, h.producer_id) = (Attributes(TRANSACTIONAL_BIT), -1),
            RecordsError::TransactionalWithoutProducer,
            KafkaError::InvalidRecord,
        ),
        (
            |h| h.attributes.0 |= TIMESTAMP_TYPE_BIT,
            RecordsError::LogAppendTimeFromProducer,
            KafkaError::InvalidTimestamp,
        ),
        (
            |h| h.attributes.0 |= 7,
            RecordsError::UnknownCompression { id: 7 },
            KafkaError::UnsupportedCompressionType,
        ),
    ];
    for (change, expected, code) in cases {
        refused(&with_header(&produced(Compression::None), change), &rules(), expected, code);
    }
}

#[test]
fn old_formats_and_codecs_that_the_request_does_not_allow() {
    let message_set =
        crate::down_convert(&produced(Compression::None), crate::MessageFormat::V1, 0, 0).unwrap();
    refused(&message_set, &rules(), RecordsError::UnexpectedMagic { magic: 1 }, KafkaError::InvalidRecord);
    refused(
        &produced(Compression::Zstd),
        &ProduceRules { allow_zstd: false, ..rules() },
        RecordsError::CompressionNotAllowed { codec: Compression::Zstd },
        KafkaError::UnsupportedCompressionType,
    );
}

#[test]
fn record_faults() {
    let bytes = produced(Compression::None);
    let header = BatchHeader::parse(&bytes).unwrap();
    let one = BatchHeader { record_count: 1, last_offset_delta: 0, ..header };
    let faulty = |records: &[u8], fault| {
        let expected = RecordsError::Malformed { index: 0, fault };
        for codec in Compression::ALL {
            let bytes = compressed(codec, one, records);
            refused(&bytes, &rules(), expected.clone(), KafkaError::InvalidRecord);
        }
    };
    // Length, attributes, timestamp delta, offset delta, null key, null value, no headers; all zigzag.
    let good = [12, 0, 0, 0, 1, 1, 0];
    assert!(validate_produce(&with_records(one, &good), &rules()).is_ok());
    faulty(&[], Fault::Overrun);
    faulty(&[14, 0, 0, 0, 1, 1, 0], Fault::Overrun);
    faulty(&[1, 0, 0, 0, 1, 1, 0], Fault::NegativeLength(-1));
    faulty(&[14, 0, 0, 0, 1, 1, 0, 0], Fault::LeftOver(1));
    faulty(&[12, 0, 0, 0, 1, 1, 1], Fault::NegativeLength(-1));
    faulty(&[12, 0, 0, 0, 8, 1, 0], Fault::Overrun);
    faulty(&[12, 0, 0, 0, 1, 1, 2], Fault::Overrun);
    faulty(&[16, 0, 0, 0, 1, 1, 2, 1, 1], Fault::NegativeLength(-1));
    faulty(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x00], Fault::Varint);
    for codec in Compression::ALL {
        let trailing = RecordsError::BytesAfterRecords { trailing: 1, count: 1 };
        let bytes = compressed(codec, one, &[12, 0, 0, 0, 1, 1, 0, 9]);
        refused(&bytes, &rules(), trailing, KafkaError::InvalidRecord);
    }
}

#[test]
fn non_consecutive_offsets_are_renumbered() {
    let two = |header: BatchHeader| BatchHeader { record_count: 2, last_offset_delta: 1, ..header };
    for codec in Compression::ALL {
        let header = two(BatchHeader::parse(&produced(codec)).unwrap());
        // Both records have offset delta 0.
        let bytes = compressed(codec, header, &[12, 0, 0, 0, 1, 1, 0, 12, 0, 4, 0, 1, 1, 0]);
        assert!(!validate_produce(&bytes, &rules()).unwrap().is_numbered);
        let renumbered = Batch::parse(&bytes).unwrap().renumbered(codec, 100).unwrap();
        let checked = validate_produce(&renumbered, &rules()).unwrap();
        assert!(checked.is_numbered);
        assert_eq!((checked.header.producer_id, checked.header.base_sequence), (7, 10));
        let found: Vec<_> =
            records_of(&renumbered).iter().map(|record| (record.offset, record.timestamp)).collect();
        assert_eq!(found, [(0, 1000), (1, 1002)]);
    }
}

#[test]
fn unreadable_compressed_data_is_rejected() {
    for codec in Compression::ALL.into_iter().filter(|codec| *codec != Compression::None) {
        let header = BatchHeader::parse(&produced(codec)).unwrap();
        let error = validate_produce(&with_records(header, b"no codec writes this"), &rules()).unwrap_err();
        assert!(matches!(error, RecordsError::Decompress { .. }), "{error}");
        assert_eq!(error.kafka_error(), KafkaError::InvalidRecord);
    }
    let header = BatchHeader::parse(&produced(Compression::Lz4)).unwrap();
    let info = lz4_flex::frame::FrameInfo::new().block_mode(lz4_flex::frame::BlockMode::Linked);
    let mut linked = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
    let whole = records_in(&produced(Compression::None));
    std::io::Write::write_all(&mut linked, &whole).unwrap();
    let error = validate_produce(&with_records(header, &linked.finish().unwrap()), &rules()).unwrap_err();
    assert!(error.to_string().contains("linked blocks"), "{error}");
}

fn records_in(batch: &[u8]) -> Vec<u8> {
    batch[crate::HEADER_LEN..].to_vec()
}

#[test]
fn record_count_mismatch_is_rejected() {
    let bytes = produced(Compression::None);
    let four = with_header(&bytes, |header| (header.record_count, header.last_offset_delta) = (4, 3));
    let missing = RecordsError::Malformed { index: 3, fault: Fault::Overrun };
    refused(&four, &rules(), missing, KafkaError::InvalidRecord);
    let two = with_header(&bytes, |header| (header.record_count, header.last_offset_delta) = (2, 1));
    let error = validate_produce(&two, &rules()).unwrap_err();
    assert!(matches!(error, RecordsError::BytesAfterRecords { count: 2, .. }), "{error}");
}

fn only(index: i32, fault: RecordFault) -> RecordsError {
    let mut refused = RefusedRecords::default();
    refused.add(index, fault);
    refused.into()
}

#[test]
fn all_record_errors_are_counted_and_the_first_100_listed() {
    let mut batch = BatchBuilder::new(0);
    (0..200).for_each(|_| batch.append(NOW, None, Some(b"a"), &[]).unwrap());
    let compacted = ProduceRules { require_keys: true, ..rules() };
    let error = validate_produce(&batch.build().unwrap(), &compacted).unwrap_err();
    let RecordsError::Refused(refused) = &error else { panic!("{error}") };
    assert_eq!(refused.named().len(), 100);
    assert!(error.to_string().contains(" 200 record errors"), "{error}");
}

#[test]
fn a_compressed_record_is_limited_by_its_own_size() {
    for codec in Compression::ALL {
        let mut batch = BatchBuilder::new(0).compression(codec);
        for length in [900, 900, 1_000] {
            batch.append(NOW, None, Some(&vec![0; length]), &[]).unwrap();
        }
        let bytes = batch.build().unwrap();
        let limited = |limit| ProduceRules { max_decompressed_record_bytes: limit, ..rules() };
        // The largest record has 1,007 bytes: a 1,000-byte value and 7 bytes of overhead.
        assert!(validate_produce(&bytes, &limited(1_007)).is_ok());
        if codec == Compression::None {
            assert!(validate_produce(&bytes, &limited(1)).is_ok());
        } else {
            let error = RecordsError::RecordTooLarge { size: 1_007, limit: 1_006 };
            refused(&bytes, &limited(1_006), error, KafkaError::InvalidRecord);
        }
    }
}

#[test]
fn compacted_topics_require_keys_with_every_codec() {
    let compacted = ProduceRules { require_keys: true, ..rules() };
    for codec in Compression::ALL {
        assert!(validate_produce(&produced(codec), &compacted).is_ok());
        let mut batch = BatchBuilder::new(0).compression(codec);
        batch.append(NOW, Some(b""), Some(b"a"), &[]).unwrap();
        batch.append(NOW, None, Some(b"b"), &[]).unwrap();
        let bytes = batch.build().unwrap();
        assert!(validate_produce(&bytes, &rules()).is_ok());
        refused(&bytes, &compacted, only(1, RecordFault::NoKey), KafkaError::InvalidRecord);
        if codec != Compression::None {
            let limited = ProduceRules { max_decompressed_bytes: 5, ..compacted };
            let bomb = RecordsError::DecompressedTooLarge { codec, limit: 5 };
            refused(&bytes, &limited, bomb, KafkaError::MessageTooLarge);
        }
    }
}

#[test]
fn timestamps_out_of_range() {
    for codec in Compression::ALL {
        let bytes = produced(codec);
        let late = ProduceRules { now_ms: 901, timestamp_after_max_ms: 100, ..rules() };
        let error = validate_produce(&bytes, &late).unwrap_err();
        assert!(
            matches!(&error, RecordsError::Refused(refused) if matches!(refused.named(),
            [(2, RecordFault::Timestamp { timestamp: 1002, latest: 1001, .. })])),
            "{error:?}"
        );
        assert_eq!(error.kafka_error(), KafkaError::InvalidTimestamp);
        assert!(validate_produce(&bytes, &ProduceRules { now_ms: 902, ..late }).is_ok());

        let early = ProduceRules { now_ms: 1101, timestamp_before_max_ms: 100, ..rules() };
        let too_old = RecordFault::Timestamp { timestamp: 1000, earliest: 1001, latest: 3_601_101 };
        refused(&bytes, &early, only(0, too_old), KafkaError::InvalidTimestamp);
        assert!(validate_produce(&bytes, &ProduceRules { now_ms: 1100, ..early }).is_ok());

        // With `LogAppendTime`, the producer's timestamps are not checked.
        let append_time = ProduceRules { timestamp_type: TimestampType::LogAppendTime, ..late };
        assert!(validate_produce(&bytes, &append_time).is_ok());
    }
}

#[test]
fn records_without_a_timestamp_are_never_out_of_range() {
    let mut batch = BatchBuilder::new(0);
    batch.append(-1, None, Some(b"a"), &[]).unwrap();
    let strict = ProduceRules { timestamp_before_max_ms: 0, timestamp_after_max_ms: 0, ..rules() };
    let batch = validate_produce(&batch.build().unwrap(), &strict).unwrap();
    assert_eq!((batch.max_timestamp, batch.needs_restamp()), (-1, false));
}

#[test]
fn wrong_max_timestamp_or_log_append_time_needs_restamp() {
    for codec in Compression::ALL {
        // Wrong maximum timestamps: the values that Sarama and KafkaJS write, and a value that no client
        // writes.
        for said in [-1, 1001, NOW * 1_000_000] {
            let wrong = with_header(&produced(codec), |header| header.max_timestamp = said);
            let batch = validate_produce(&wrong, &rules()).unwrap();
            assert_eq!((batch.max_timestamp, batch.needs_restamp()), (1002, true));
        }
    }

    let append_time = ProduceRules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
    for codec in Compression::ALL {
        let batch = validate_produce(&produced(codec), &append_time).unwrap();
        assert_eq!((batch.max_timestamp, batch.needs_restamp()), (NOW, true));
    }
}
