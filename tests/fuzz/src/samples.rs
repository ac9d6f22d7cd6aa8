//! Seed inputs: files and frames as Milena writes them.

use bytes::Bytes;
use milena_cluster_protocol::{
    Introduction, IntroductionResponse, Member,
    log_ends::{Deletion, PartitionRequest, Request, Response},
};
use milena_crds::partition::{Generation, PartitionKey, Report};
use milena_records::{Batch, BatchBuilder, Codec, Compression, MessageFormat, RecordsError, down_convert};
use milena_storage::{Log, LogDir, Origin, Owner, StorageError, TopicPartition};
use uuid::Uuid;

use crate::{
    files,
    logs::{DIRECTORY_FILES, LOG_FILES, NOW, config},
};

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

/// Returns arbitrary byte patterns.
pub(crate) fn noise() -> Vec<Vec<u8>> {
    (0..19_u8).map(|version| (version..).step_by(7).take(30).collect()).collect()
}

/// Returns every version of every request, with default field values.
pub(crate) fn requests() -> Vec<Vec<u8>> {
    milena_protocol::fuzzing::examples()
        .map(|(key, version, body)| {
            let head = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 9, 0, 1, b'c']].concat();
            let tags: &[u8] =
                if milena_protocol::request_header_version(key, version) >= 2 { &[0] } else { &[] };
            [&head, tags, &body].concat()
        })
        .collect()
}

/// Returns messages of Milena's internal protocol, and values of the annotations that Milena parses.
pub(crate) fn inquiries() -> Vec<Vec<u8>> {
    let key = |partition| PartitionKey { topic_id: Uuid::from_u128(7), partition };
    let question = |missed_deletion| {
        let request = |leader_epoch| PartitionRequest { leader_epoch, missed_deletion };
        Request { partitions: [(key(0), request(3)), (key(1), request(9))].into() }
    };
    let generation = Generation { disk: 0xa, unclean_starts: 2 };
    let report = Report { generation, last_epoch: 3, log_start: 0, log_end: 70, refuses: 5 };
    let response = Response { broker: 1, reports: [(key(5), report.into())].into() };
    let body = |frame: Vec<u8>| frame.get(4..).unwrap_or_default().to_vec();
    let key = "5c".repeat(32);
    vec![
        body(question(None).encode()),
        body(question(Some(Deletion { leader_epoch: 3, offset: 50 })).encode()),
        body(response.encode()),
        body(Introduction { from: Member::Broker(1), to: 2, encrypt: false }.encode()),
        body(IntroductionResponse { broker: 2, encrypt: true, refused: None }.encode()),
        format!("epoch=1 port=9091 key={key}").into_bytes(),
        b"preferred:0@3,unclean:5".to_vec(),
    ]
}

fn records(codec: Compression, control: bool) -> Result<Bytes, RecordsError> {
    let mut builder = BatchBuilder::new(0).compression(Codec::from(codec));
    if control {
        builder = builder.producer(7, 0, -1).transactional().control();
        builder.append(NOW, Some(&[0, 0, 0, 0]), Some(&[0; 6]), &[])?;
        return builder.build();
    }
    let header = milena_records::Header { key: b"header", value: Some(b"of one") };
    builder.append(NOW, Some(b"key"), Some(b"value value value value"), &[header])?;
    builder.append(NOW + 1, None, Some(b"value"), &[])?;
    builder.append(NOW + 1, Some(b"key"), None, &[])?;
    builder.build()
}

/// Returns one batch per codec and a transaction marker.
pub(crate) fn batches() -> Vec<Vec<u8>> {
    let plain = CODECS.iter().map(|codec| records(*codec, false));
    let all: Vec<Bytes> = plain.chain([records(Compression::None, true)]).map_while(Result::ok).collect();
    all.iter().flat_map(|bytes| [0, 1, 7].map(|flags| [&[flags][..], bytes].concat())).collect()
}

/// Returns message sets in both legacy formats with every codec.
pub(crate) fn message_sets() -> Vec<Vec<u8>> {
    let formats = [MessageFormat::V0, MessageFormat::V1];
    let batches: Vec<Bytes> = CODECS.iter().filter_map(|codec| records(*codec, false).ok()).collect();
    batches
        .iter()
        .flat_map(|batch| formats.map(|format| down_convert(batch, format, 0, 1 << 20)))
        .map_while(Result::ok)
        .map(|set| [&[1][..], &set].concat())
        .collect()
}

/// Returns a committed offset and a group with one member, in every value version.
pub(crate) fn group_records() -> Vec<Vec<u8>> {
    let offset_key: &[u8] = b"\0\x01\0\x05group\0\x06sample\0\0\0\0";
    let group_key: &[u8] = b"\0\x02\0\x05group";
    let mut inputs = Vec::new();
    for version in 0..5_u8 {
        let value = [&[0, version][..], &[0; 40]].concat();
        for (kind, key) in [(2, offset_key), (2, group_key), (0, offset_key)] {
            inputs.push(files::join([(kind, key), (2, value.as_slice()), (5, &[]), (2, &[])]));
        }
    }
    let member: &[u8] = b"\0\x01m\xff\xff\0\x01c\0\x01h\0\0\0\x01\0\0\0\x02\0\0\0\x01s\0\0\0\x01a";
    let value =
        [&b"\0\x03\0\x08consumer\0\0\0\x01\0\x05range\0\x01m\0\0\0\0\0\0\0\x01\0\0\0\x01"[..], member]
            .concat();
    inputs.push(files::join([(2, group_key), (2, value.as_slice())]));
    inputs
}

/// Returns partition states and a partition key.
pub(crate) fn states() -> Vec<Vec<u8>> {
    [
        "replicas=0,1 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.9f2c41d7-1,1.11d09ac2-0 elr=",
        "replicas=2 leader=none leaderEpoch=0 partitionEpoch=0 isr= elr=2.00000001-4",
        "67e55044-10b1-426f-9247-bb680e5fe0c8/12",
        "version=1 data=present since=120",
        "version=2 data=discarded leaderEpoch=7",
    ]
    .map(|text| text.as_bytes().to_vec())
    .to_vec()
}

/// Returns a two-segment log with an aborted transaction and a log in the legacy message formats. Each is
/// repeated with different leading flag bytes, which select how the fuzz target opens the log.
pub(crate) fn logs() -> Vec<Vec<u8>> {
    let folder = files::scratch();
    match write_log(&folder.path().join("sample-0")) {
        Ok(()) => {
            let content = files::gather(&folder.path().join("sample-0"), LOG_FILES);
            let old = [(b'l', MessageFormat::V0, 0), (b'L', MessageFormat::V1, 5)]
                .map(|(file, format, offset)| (file, stored_messages(format, offset)));
            let old = files::join(old.iter().map(|(file, content)| (*file, content.as_slice())));
            (0..32).flat_map(|flags| [&content, &old].map(|files| [&[flags][..], files].concat())).collect()
        }
        Err(error) => {
            eprintln!("failed to build the seed log: {error}");
            Vec::new()
        }
    }
}

/// Builds an uncompressed and a compressed message set of two records each, starting at `offset`.
fn stored_messages(format: MessageFormat, offset: i64) -> Vec<u8> {
    let mut all = Vec::new();
    for (codec, offset) in [Compression::None, Compression::Gzip].into_iter().zip([offset, offset + 2]) {
        let mut builder = BatchBuilder::new(offset).compression(codec);
        let added = [b"one", b"two"]
            .iter()
            .try_for_each(|value| builder.append(NOW, Some(b"key"), Some(value.as_slice()), &[]));
        let batch = added.and_then(|()| builder.build()).unwrap_or_default();
        all.extend(down_convert(&batch, format, 0, 1 << 20).unwrap_or_default());
    }
    all
}

fn write_log(path: &std::path::Path) -> Result<(), StorageError> {
    let mut log = Log::create(path, Some(Uuid::from_u128(5)), config(), NOW)?;
    let append = |log: &mut Log, builder: BatchBuilder, marker: bool, origin| {
        let mut builder = builder;
        let (key, value): (&[u8], &[u8]) =
            if marker { (&[0, 0, 0, 0], &[0; 6]) } else { (b"key", &[b'v'; 40]) };
        let built = builder.append(NOW, Some(key), Some(value), &[]).and_then(|()| builder.build());
        let bytes = built.unwrap_or_default();
        match Batch::parse(&bytes) {
            Ok(batch) => log.append(&batch, origin, 1, NOW).map(drop),
            Err(_) => Ok(()),
        }
    };
    append(&mut log, BatchBuilder::new(0), false, Origin::Client)?;
    append(&mut log, BatchBuilder::new(0).producer(3, 0, 0), false, Origin::Client)?;
    append(&mut log, BatchBuilder::new(0).producer(7, 0, 0).transactional(), false, Origin::Client)?;
    append(
        &mut log,
        BatchBuilder::new(0).producer(7, 0, -1).transactional().control(),
        true,
        Origin::Coordinator,
    )?;
    append(&mut log, BatchBuilder::new(0), false, Origin::Client)?;
    log.roll(NOW)?;
    for sequence in 1..5 {
        let builder = BatchBuilder::new(0).producer(3, 0, sequence).compression(Compression::Lz4);
        append(&mut log, builder, false, Origin::Client)?;
    }
    log.close_clean().map(drop)
}

/// Returns a data directory before and after a clean shutdown.
pub(crate) fn directories() -> Vec<Vec<u8>> {
    let folder = files::scratch();
    let made = || -> Result<Vec<u8>, StorageError> {
        let path = folder.path();
        let dir = LogDir::open(path, Owner { cluster_id: None, node_id: 1 })?;
        let sample = TopicPartition::new("sample", 0);
        let mut log = dir.create_log(&sample, Uuid::from_u128(5), config(), NOW)?;
        log.assign_epoch(3)?;
        log.close_clean()?;
        dir.write_recovery_points([(&sample, 0)].into_iter())?;
        dir.write_log_start_offsets([(&sample, 0)].into_iter())?;
        dir.write_high_watermarks([(&sample, 0)].into_iter())?;
        let unclean = files::gather(path, DIRECTORY_FILES);
        dir.mark_clean_shutdown(3)?;
        drop(dir);
        Ok([unclean, files::gather(path, DIRECTORY_FILES)].concat())
    };
    match made() {
        Ok(bytes) => vec![bytes],
        Err(error) => {
            eprintln!("failed to build the seed directory: {error}");
            Vec::new()
        }
    }
}

/// Returns KRaft metadata records: a topic, a partition, a config, a change, and a deletion.
pub(crate) fn quorums() -> Vec<Vec<u8>> {
    let id = [7; 16];
    let topic = [&b"\x01\x02\0\x07sample"[..], &id, &[0]].concat();
    let partition = [
        &[1, 3, 1, 0, 0, 0, 0][..],
        &id,
        b"\x02\0\0\0\x01\x02\0\0\0\x01\x01\x01\0\0\0\x01\0\0\0\0\0\0\0\0\x01\0",
    ]
    .concat();
    let config = b"\x01\x04\0\x02\x07sample\x0dretention.ms\x025\0".to_vec();
    let change = [&[1, 5, 1, 0, 0, 0, 0][..], &id, &[1, 1, 4, 0xff, 0xff, 0xff, 0xff]].concat();
    let removal = [&[1, 9, 0][..], &id, &[0]].concat();
    let batch = |base_offset, records: &[&[u8]]| {
        let mut builder = BatchBuilder::new(base_offset);
        let added = records.iter().try_for_each(|record| builder.append(NOW, None, Some(record), &[]));
        added.and_then(|()| builder.build()).unwrap_or_default()
    };
    let first = batch(0, &[&topic, &partition, &config]);
    let second = batch(3, &[&change, &removal]);
    let log = [&first[..], &second].concat();
    vec![files::join([(b'l', &log[..])]), files::join([(b'c', &first[..]), (b'l', &log[..])])]
}

/// Returns a broker's metadata cache file, `last-known-state`, with one broker and one topic.
pub(crate) fn remembered() -> Vec<Vec<u8>> {
    let lines = concat!(
        r#"{"version":1,"generation":"00000001-0"}"#,
        "\n",
        r#"{"cluster":{"id":"4L6g3nShT-eMCtK--X86sw","settings":{"min.insync.replicas":"2"}}}"#,
        "\n",
        r#"{"broker":{"id":1,"host":"demo-1","port":9092,"rack":null}}"#,
        "\n",
        r#"{"topic":{"id":"67e55044-10b1-426f-9247-bb680e5fe0c8","name":"sample","config":{},"replicas":1,"#,
        r#""partitions":["replicas=1 leader=1 leaderEpoch=0 partitionEpoch=0 isr=1.00000001-0 elr="]}}"#,
        "\n",
        r#"{"brokerEpoch":{"epoch":4}}"#,
        "\n",
        r#"{"topicGone":{"id":"67e55044-10b1-426f-9247-bb680e5fe0c8"}}"#,
    );
    vec![[b"\x01", lines.as_bytes()].concat()]
}
