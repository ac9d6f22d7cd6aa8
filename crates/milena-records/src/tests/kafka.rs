//! Tests against bytes that Apache Kafka wrote. `vectors/Vectors.java` generates them.

use std::ops::ControlFlow;

use super::message_sets::{Inner, open};
use super::{Owned, records_of};
use crate::{
    Batch, BatchBuilder, BatchHeader, Batches, Compression, Header, MessageFormat, RecordsError,
    TimestampType, down_convert, up_convert,
};

const VECTORS: &str = include_str!("../../vectors/kafka-4.3.hex");

struct Vector {
    name: &'static str,
    codec: Compression,
    append_time: bool,
    bytes: Vec<u8>,
}

/// Returns all test vectors whose name starts with `magic`.
fn vectors(magic: &str) -> Vec<Vector> {
    let of_magic = VECTORS.lines().filter(|line| line.starts_with(magic));
    let parsed: Vec<_> = of_magic
        .map(|line| {
            let (name, hex) = line.split_once(' ').unwrap();
            let mut parts = name.split('-').skip(1);
            Vector {
                name,
                codec: Compression::from_name(parts.next().unwrap()).unwrap(),
                append_time: parts.next() == Some("append"),
                bytes: unhex(hex),
            }
        })
        .collect();
    assert!(parsed.len() >= 4, "{magic}");
    parsed
}

fn unhex(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> =
        hex.chars().map(|digit| u8::try_from(digit.to_digit(16).unwrap()).unwrap()).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

fn expected(times: [i64; 3], with_headers: bool) -> Vec<Owned> {
    let large = "abc".repeat(200).into_bytes();
    let headers =
        vec![(b"h1".to_vec(), Some(b"x".to_vec())), (b"h2".to_vec(), None), (Vec::new(), Some(Vec::new()))];
    let fields = [
        (Some(b"k0".to_vec()), Some(b"v0".to_vec()), if with_headers { headers } else { Vec::new() }),
        (None, None, Vec::new()),
        (Some(Vec::new()), Some(large), Vec::new()),
    ];
    let offsets = 100..;
    offsets
        .zip(times)
        .zip(fields)
        .map(|((offset, timestamp), (key, value, headers))| Owned { offset, timestamp, key, value, headers })
        .collect()
}

fn times(append_time: bool) -> [i64; 3] {
    if append_time { [5000; 3] } else { [1000, 1001, 999] }
}

#[test]
fn kafkas_batches_are_read() {
    for vector in vectors("magic2") {
        let batch = Batch::parse(&vector.bytes).unwrap();
        batch.verify_crc().unwrap();
        let header = batch.header;
        assert_eq!(header.compression(), Ok(vector.codec), "{}", vector.name);
        assert_eq!((header.base_offset, header.last_offset(), header.record_count), (100, 102, 3));
        assert_eq!((header.producer_id, header.producer_epoch), (7, 3));
        assert_eq!((header.base_sequence, header.last_sequence()), (i32::MAX - 1, 0));
        assert_eq!(header.partition_leader_epoch, 5);
        assert!(header.is_transactional() && !header.is_control());
        assert_eq!(header.max_timestamp, if vector.append_time { 5000 } else { 1001 });
        assert_eq!(header.timestamp_type() == TimestampType::LogAppendTime, vector.append_time);
        assert_eq!(records_of(&vector.bytes), expected(times(vector.append_time), true), "{}", vector.name);
    }
}

#[test]
fn builder_output_is_identical_to_kafkas() {
    let vector = vectors("magic2").into_iter().find(|vector| vector.name == "magic2-none").unwrap();
    let mut batch = BatchBuilder::new(100).producer(7, 3, i32::MAX - 1).transactional().leader_epoch(5);
    for record in expected(times(false), true) {
        let headers: Vec<_> =
            record.headers.iter().map(|(key, value)| Header { key, value: value.as_deref() }).collect();
        batch.append(record.timestamp, record.key.as_deref(), record.value.as_deref(), &headers).unwrap();
    }
    assert_eq!(batch.build().unwrap(), vector.bytes);
}

#[test]
fn kafkas_message_sets_are_converted_up() {
    for (magic, known_times) in [("magic0", [-1; 3]), ("magic1", times(false))] {
        for vector in vectors(magic) {
            if vector.append_time {
                assert_eq!(up_convert(&vector.bytes, 5000), Err(RecordsError::LogAppendTimeFromProducer));
                continue;
            }
            let batch = up_convert(&vector.bytes, 5000).unwrap();
            assert_eq!(Batch::parse(&batch).unwrap().header.compression(), Ok(vector.codec));
            let mut records = records_of(&batch);
            // Up-conversion numbers the records from 0, while the expected records start at offset 100.
            records.iter_mut().for_each(|record| record.offset += 100);
            assert_eq!(records, expected(known_times, false), "{}", vector.name);
        }
    }
}

#[test]
fn kafkas_messages_in_a_log_are_read_like_batches() {
    for (magic, known_times) in [("magic0", [-1; 3]), ("magic1", times(false))] {
        for vector in vectors(magic) {
            let name = vector.name;
            let known_times = if vector.append_time { times(true) } else { known_times };
            let batches: Vec<_> = Batches::new(&vector.bytes).map(Result::unwrap).collect();
            let offsets: Vec<_> =
                batches.iter().map(|batch| (batch.header.base_offset, batch.header.last_offset())).collect();
            match vector.codec {
                Compression::None => assert_eq!(offsets, [(100, 100), (101, 101), (102, 102)], "{name}"),
                _ => assert_eq!(offsets, [(100, 102)], "{name}"),
            }
            let (mut records, mut heads, mut converted) = (Vec::new(), Vec::new(), Vec::new());
            for batch in &batches {
                batch.verify_crc().unwrap();
                assert_eq!(batch.header.compression(), Ok(vector.codec));
                records.extend(records_of(batch.bytes));
                batch
                    .each_record(5000, |head| {
                        heads.push((head.offset, head.timestamp, head.has_key));
                        ControlFlow::Continue(())
                    })
                    .unwrap();
                let batch = batch.recompressed(Compression::Zstd, 5000).unwrap();
                assert_eq!(BatchHeader::parse(&batch).unwrap().compression(), Ok(Compression::Zstd));
                converted.extend(records_of(&batch));
            }
            let all = expected(known_times, false);
            let newest = batches.iter().map(|batch| batch.header.max_timestamp).max();
            assert_eq!(newest, known_times.into_iter().max(), "{name}");
            let expected_heads: Vec<_> =
                all.iter().map(|record| (record.offset, record.timestamp, record.key.is_some())).collect();
            assert_eq!((&records, &converted, &heads), (&all, &all, &expected_heads), "{name}");

            // Down-converting legacy messages to magic 1 leaves them unchanged. Only magic 0 can require a
            // change.
            assert_eq!(
                down_convert(&vector.bytes, MessageFormat::V1, 0, 5000).unwrap(),
                vector.bytes,
                "{name}"
            );
            let oldest = down_convert(&vector.bytes, MessageFormat::V0, 0, 5000).unwrap();
            let wanted = name.replace("magic1", "magic0").replace("-append", "");
            let wanted = vectors("magic0").into_iter().find(|vector| vector.name == wanted).unwrap();
            assert_eq!(open(&oldest), open(&wanted.bytes), "{name}");
        }
    }
}

#[test]
fn a_flipped_bit_of_a_message_is_found() {
    for vector in ["magic0", "magic1"].into_iter().flat_map(vectors) {
        let size = Batch::parse(&vector.bytes).unwrap().bytes.len();
        for byte in 17..size {
            let mut bytes = vector.bytes.clone();
            bytes[byte] ^= 4;
            Batch::parse(&bytes).unwrap().verify_crc().unwrap_err();
        }
    }
}

#[test]
fn offset_gaps_in_a_wrapper_are_preserved() {
    for format in [MessageFormat::V0, MessageFormat::V1] {
        let mut batch = BatchBuilder::new(40).compression(Compression::Gzip);
        for offset in [43, 44, 49] {
            batch.append_at(offset, 7, Some(b"k"), None, &[]).unwrap();
        }
        let set = down_convert(&batch.build().unwrap(), format, 0, 5000).unwrap();
        let header = Batch::parse(&set).unwrap().header;
        assert!(header.is_wrapper() && (header.base_offset, header.last_offset()) == (43, 49), "{header:?}");
        let offsets: Vec<_> = records_of(&set).iter().map(|record| record.offset).collect();
        assert_eq!(offsets, [43, 44, 49]);
    }
}

#[test]
fn batches_are_converted_down_to_what_kafka_writes() {
    for (magic, format) in [("magic0", MessageFormat::V0), ("magic1", MessageFormat::V1)] {
        for vector in vectors(magic) {
            let name = vector.name.replace(magic, "magic2");
            let batch = vectors("magic2").into_iter().find(|batch| batch.name == name).unwrap();
            let set = down_convert(&batch.bytes, format, 0, 5000).unwrap();
            assert_eq!(open(&set), open(&vector.bytes), "{name}");
            if vector.codec == Compression::None {
                assert_eq!(set, vector.bytes, "{name}");
            }
        }
    }
}

#[test]
fn inner_offsets_are_kafkas() {
    for vector in vectors("magic").into_iter().filter(|vector| !vector.name.starts_with("magic2")) {
        let raw: Vec<i64> = open(&vector.bytes).inner.iter().map(|Inner { offset, .. }| *offset).collect();
        let relative = vector.name.starts_with("magic1") && vector.codec != Compression::None;
        assert_eq!(raw, if relative { [0, 1, 2] } else { [100, 101, 102] }, "{}", vector.name);
    }
}
