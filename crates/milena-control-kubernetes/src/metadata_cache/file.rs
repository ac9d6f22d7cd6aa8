//! The file format of the metadata cache.
//!
//! Each line is a record: a CRC-32 in 8 hex digits, a space, and the JSON object that the checksum covers.
//! The first record is the header, with the format version and the log generation of the data directory.
//! Later records override earlier ones. Each group of records that is written together ends with a record
//! that holds the write's sequence number. Reading stops at a line that a crash left incomplete.

use std::{
    collections::BTreeMap,
    fs, io,
    io::{BufRead as _, BufReader, BufWriter, Read as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use milena_control::{
    Origin,
    cluster::{BrokerInfo, ClusterImage, Features, Settings, Topic},
};
use milena_crds::{
    configs::Config,
    partition::{Generation, PartitionState},
    rollback::Revision,
    topic::MAX_PARTITIONS,
    user::Authorization,
};
use milena_storage::StateFile;
use serde::{Deserialize, Serialize};
use tracing::warn;
use uuid::Uuid;

use crate::retention_guard::{self, History, RestoreState};

/// Version of the format.
const VERSION: u32 = 1;
/// Maximum record size in bytes, enough for a topic with 10,000 partitions and many replicas.
const MAX_RECORD: u64 = 64 * 1024 * 1024;
/// Size in bytes below which a file is never compacted.
const MIN_COMPACTION_BYTES: u64 = 64 * 1024;

/// An error in reading or writing the metadata cache.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// An I/O operation failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The operation that failed, such as `open`.
        action: &'static str,
        /// Path of the metadata cache file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file has the format of another version of Milena.
    #[error(
        "{path} has format {version}, and this version of Milena reads {VERSION}: move the file away to start with an empty metadata cache"
    )]
    Version {
        /// Path of the metadata cache file.
        path: PathBuf,
        /// The file's format version.
        version: u32,
    },
    /// All log directories are offline.
    #[error("all log directories are offline")]
    NoDirectory,
}

/// One line of the metadata cache file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Record {
    /// The cluster's ID and configuration.
    Cluster {
        /// Kafka cluster ID.
        id: String,
        /// Cluster-wide broker config.
        settings: Config,
        /// Per-broker config.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        own: BTreeMap<i32, Config>,
        /// Per-group config.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        groups: BTreeMap<String, Config>,
        /// The authorization config with the super users; `None` if authorization is disabled.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        authorization: Option<Authorization>,
    },
    /// A broker's addresses, rack and features.
    Broker {
        /// Broker id.
        id: i32,
        /// Host name for clients.
        host: Option<String>,
        /// Port for clients.
        port: u16,
        /// Failure domain.
        rack: Option<String>,
        /// The features that the broker supports. Empty if an earlier Milena release wrote the record.
        #[serde(default)]
        features: String,
        /// The IP address of the broker's pod. The cached address is used while the API server is down, and a
        /// pod's address does not change during that time.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pod_ip: Option<String>,
        /// The broker's internal port and public key.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        internal: Option<String>,
    },
    /// The removal of a broker.
    BrokerGone {
        /// Broker id.
        id: i32,
    },
    /// A topic with the states of its partitions, as text.
    Topic {
        /// Topic id.
        id: Uuid,
        /// Kafka topic name.
        name: String,
        /// Topic config overrides.
        config: Config,
        /// The requested replication factor, or 0 if none was requested.
        replicas: i32,
        /// Partition states by partition index.
        partitions: Vec<Option<String>>,
        /// Whether each partition has records in the bucket, by partition number.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        remote: BTreeMap<i32, String>,
        /// The KafkaMirror that the topic belongs to.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        mirror: Option<String>,
        /// The topic at the mirror's source that this topic copies.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        origin: Option<String>,
    },
    /// The removal of a topic.
    TopicGone {
        /// Topic id.
        id: Uuid,
    },
    /// A topic that disappeared from the cluster metadata although no deletion was recorded for it. Unlike
    /// with `TopicGone`, the cache keeps the topic's metadata.
    TopicMissing {
        /// Topic id.
        id: Uuid,
        /// Whether the topic was soft-deleted. Earlier releases ignore this field.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        deleted: bool,
    },
    /// The broker epoch of the incarnation that wrote the file.
    BrokerEpoch {
        /// The broker epoch, which Kubernetes stores as `leaseTransitions` in the broker's Lease.
        epoch: i32,
    },
    /// A change of the retention guard's history. Earlier releases skip this record.
    History {
        /// The changed revisions, with `None` for forgotten topics.
        revisions: BTreeMap<Uuid, Option<Revision>>,
        /// The state of the latest restore, if it has changed.
        restore: Option<RestoreState>,
    },
    /// Marks the end of the records that were written together.
    Written {
        /// The sequence number, which increases with each write.
        number: u64,
    },
}

#[derive(Serialize, Deserialize)]
struct Header {
    version: u32,
    generation: String,
}

/// The content of a cache file.
#[derive(Debug, Default)]
pub(crate) struct Content {
    /// The broker's log generation when the file was written, or `None` if there was no file. The generation
    /// changes whenever the broker may have lost records.
    pub generation: Option<Generation>,
    /// Sequence number of the last complete write.
    pub number: u64,
    /// The records, oldest first.
    pub records: Vec<Record>,
}

/// One metadata cache file. Tracks the file's growth to decide when to rewrite it.
#[derive(Debug)]
pub(crate) struct File {
    path: PathBuf,
    generation: Generation,
    open: Option<fs::File>,
    /// Size of the file right after it was last rewritten in full, in bytes. The field `length` is its
    /// current size.
    whole: u64,
    length: u64,
}

impl File {
    /// Reads the file at `path`. A missing file counts as empty.
    ///
    /// # Errors
    /// The file is unreadable or has an unknown format.
    pub(crate) fn open(path: PathBuf, generation: Generation) -> Result<(File, Content), FileError> {
        let content = match fs::File::open(&path) {
            Ok(file) => read(&path, file)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Content::default(),
            Err(error) => return Err(failed("open", &path)(error)),
        };
        Ok((File { path, generation, open: None, whole: 0, length: 0 }, content))
    }

    /// Makes later appends fail in tests. They go to the path `as_in`, such as `/dev/full`, instead of the
    /// cache file.
    #[cfg(test)]
    pub(super) fn let_writes_fail(&mut self, as_in: &str) {
        self.open = Some(fs::File::options().write(true).open(as_in).unwrap());
    }

    /// Returns whether the file has doubled since its last rewrite and is large enough to compact.
    pub(crate) fn needs_compaction(&self) -> bool {
        self.length > MIN_COMPACTION_BYTES.max(self.whole.saturating_mul(2))
    }

    /// Appends records, and syncs them if `durable` is set.
    ///
    /// # Errors
    /// An I/O operation failed. The file's content is then unknown.
    pub(crate) fn append(&mut self, records: &[Record], durable: bool) -> Result<(), FileError> {
        let Some(file) = &mut self.open else {
            return Err(failed("append to", &self.path)(io::ErrorKind::NotFound.into()));
        };
        let mut bytes = Vec::new();
        for record in records {
            line(&mut bytes, record).map_err(failed("write", &self.path))?;
        }
        file.write_all(&bytes).map_err(failed("write", &self.path))?;
        if durable {
            file.sync_data().map_err(failed("sync", &self.path))?;
        }
        self.length = self.length.saturating_add(length(&bytes));
        Ok(())
    }

    /// Atomically replaces the file with one that has these records.
    ///
    /// # Errors
    /// An I/O operation failed. The file has either the old or the new records.
    pub(crate) fn replace(&mut self, records: impl Iterator<Item = Record>) -> Result<(), FileError> {
        self.open = None;
        let (file, length) = self.write_whole(records).map_err(failed("write", &self.path))?;
        self.open = Some(file);
        (self.whole, self.length) = (length, length);
        Ok(())
    }

    /// Writes the header and the records. Returns the new file, positioned for appends, and its length.
    fn write_whole(&self, records: impl Iterator<Item = Record>) -> io::Result<(fs::File, u64)> {
        let mut out = BufWriter::new(StateFile::at(&self.path).stage()?);
        let mut bytes = Vec::new();
        line(&mut bytes, &Header { version: VERSION, generation: self.generation.to_string() })?;
        out.write_all(&bytes)?;
        for record in records {
            bytes.clear();
            line(&mut bytes, &record)?;
            out.write_all(&bytes)?;
        }
        let mut file = out.into_inner()?.commit()?;
        let length = file.seek(SeekFrom::End(0))?;
        Ok((file, length))
    }
}

/// Appends a line to `out` without a temporary buffer, because thousands are written when a broker dies.
fn line(out: &mut Vec<u8>, value: &impl Serialize) -> io::Result<()> {
    let begin = out.len();
    out.extend_from_slice(b"00000000 ");
    let json = out.len();
    serde_json::to_writer(&mut *out, value)?;
    let sum = format!("{:08x}", crc32fast::hash(out.get(json..).unwrap_or_default()));
    out.iter_mut().skip(begin).zip(sum.bytes()).for_each(|(place, digit)| *place = digit);
    out.push(b'\n');
    Ok(())
}

fn read(path: &Path, file: fs::File) -> Result<Content, FileError> {
    let mut reader = BufReader::new(file);
    let mut content = Content::default();
    let mut bytes = Vec::new();
    loop {
        bytes.clear();
        reader.by_ref().take(MAX_RECORD).read_until(b'\n', &mut bytes).map_err(failed("read", path))?;
        if bytes.is_empty() {
            return Ok(content);
        }
        let Some(json) = checked(&bytes) else {
            warn!(path = %path.display(), records = content.records.len(), "ignoring the corrupt end of the metadata cache");
            return Ok(content);
        };
        if content.generation.is_none() {
            let Ok(header) = serde_json::from_slice::<Header>(json) else { return Ok(content) };
            if header.version != VERSION {
                return Err(FileError::Version { path: path.to_owned(), version: header.version });
            }
            let Ok(generation) = header.generation.parse() else { return Ok(content) };
            content.generation = Some(generation);
        } else if let Ok(record) = serde_json::from_slice(json) {
            match record {
                Record::Written { number } => content.number = content.number.max(number),
                record => content.records.push(record),
            }
        } else {
            warn!(path = %path.display(), "skipping an unreadable record in the metadata cache");
        }
    }
}

/// Returns the JSON of a line if the line is complete and its checksum matches.
fn checked(line: &[u8]) -> Option<&[u8]> {
    let (sum, json) = line.strip_suffix(b"\n")?.split_at_checked(9)?;
    let sum = std::str::from_utf8(sum).ok()?.strip_suffix(' ')?;
    (u32::from_str_radix(sum, 16).ok()? == crc32fast::hash(json)).then_some(json)
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let path = path.to_owned();
    move |source| FileError::Io { action, path, source }
}

impl Record {
    /// Builds the record for the cluster's ID and configuration.
    pub(crate) fn cluster(image: &ClusterImage) -> Record {
        let Settings { all, own, groups, .. } = image.settings.as_ref().clone();
        let authorization = image.users.authorization.as_deref().cloned();
        Record::Cluster { id: image.cluster_id.to_string(), settings: all, own, groups, authorization }
    }

    /// Builds the record that turns the history `old` into `new`, if they differ.
    pub(crate) fn history(old: &History, new: &History) -> Option<Record> {
        let changes = retention_guard::changes(&old.revisions, &new.revisions);
        let revisions: BTreeMap<_, _> =
            changes.map(|(id, new)| (id, new.map(|new| Revision::clone(new)))).collect();
        let restore = (old.restore != new.restore).then(|| new.restore.clone());
        (restore.is_some() || !revisions.is_empty()).then_some(Record::History { revisions, restore })
    }

    /// Builds the record for a broker.
    pub(crate) fn of_broker(id: i32, broker: &BrokerInfo) -> Record {
        let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
        Record::Broker {
            id,
            host: text(&broker.host),
            port: broker.port,
            rack: text(&broker.rack),
            features: encode_features(broker),
            pod_ip: text(&broker.pod_ip),
            internal: broker.internal.map(|endpoint| endpoint.to_string()),
        }
    }

    /// Builds the record for a topic.
    pub(crate) fn of_topic(topic: &Topic) -> Record {
        Record::Topic {
            id: topic.id,
            name: topic.name.to_string(),
            config: topic.config.clone(),
            replicas: topic.replicas.unwrap_or_default(),
            remote: topic.remote.iter().map(|(index, state)| (*index, state.to_string())).collect(),
            mirror: topic.mirror.as_deref().map(str::to_owned),
            origin: topic.origin.as_ref().map(Origin::text),
            partitions: topic
                .partitions
                .iter()
                .map(|state| state.as_ref().map(PartitionState::to_string))
                .collect(),
        }
    }

    /// Returns the broker if this is a broker record. Its liveness is unknown, so it counts as alive and
    /// clients may try it.
    pub(crate) fn broker(&self) -> Option<BrokerInfo> {
        let Record::Broker { host, port, rack, features, pod_ip, internal, .. } = self else { return None };
        let text = |text: &Option<String>| text.as_deref().map(Arc::from);
        let mut features: Features = features.parse().unwrap_or_default();
        let is_withdrawn = features.level(WITHDRAWN) > 0;
        features.remove(WITHDRAWN);
        Some(BrokerInfo {
            is_withdrawn,
            disk_fault: None,
            host: text(host),
            port: *port,
            rack: text(rack),
            pod_ip: text(pod_ip),
            alive: true,
            offline: Arc::default(),
            features,
            internal: internal.as_ref().and_then(|text| text.parse().ok()),
            operator: None,
        })
    }

    /// Returns the topic if this is a topic record.
    pub(crate) fn topic(&self) -> Option<Topic> {
        let Record::Topic { id, name, config, replicas, partitions, remote, mirror, origin } = self else {
            return None;
        };
        let most = usize::try_from(MAX_PARTITIONS).unwrap_or(usize::MAX);
        let state = |text: &Option<String>| text.as_deref().and_then(|text| text.parse().ok());
        Some(Topic {
            remote: remote.iter().filter_map(|(index, text)| Some((*index, text.parse().ok()?))).collect(),
            // No log is shortened on the grounds of a cached image.
            moves: BTreeMap::new(),
            mirror: mirror.as_deref().map(Arc::from),
            origin: origin.as_deref().and_then(Origin::read),
            id: *id,
            name: Arc::from(name.as_str()),
            config: config.clone(),
            replicas: Some(*replicas).filter(|requested| *requested > 0),
            partitions: partitions.iter().take(most).map(state).collect(),
        })
    }
}

/// The entry among a broker record's features that marks the broker as withdrawn.
const WITHDRAWN: &str = "milena.withdrawn";

fn encode_features(broker: &BrokerInfo) -> String {
    let entries = broker.features.iter().chain(broker.is_withdrawn.then_some((WITHDRAWN, 1)));
    entries.map(|(name, level)| format!("{name}={level}")).collect::<Vec<_>>().join(",")
}
