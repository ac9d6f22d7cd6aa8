//! A test replica with its broker's tiered storage, and a consumer for it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering::SeqCst},
};

use bytes::Bytes;
use milena_crds::partition::RemoteData;
use milena_records::{Batch, BatchBuilder, Batches};
use milena_storage::{CleanerLimits, Log, LogConfig, LogReader, Origin, StorageError, TierConfig};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::{
    bucket::Bucket,
    catalog::History,
    layout::PartitionFolder,
    manifest::Manifest,
    pages::{Head as _, PageId, PageKind},
    tier::{
        Archive, ArchivedLog, Keeper, Limits, LocalLog, Located, PageStore, Policy, ReadRequest,
        RemoteTracker, TierError,
    },
};

pub(crate) const FOLDER: PartitionFolder = PartitionFolder { topic_id: Uuid::from_u128(33), partition: 0 };
/// The value of `Node::epoch` for a replica that does not lead.
pub(crate) const FOLLOWS: i32 = -1;

/// Offset, key and value.
pub(crate) type Record = (i64, Vec<u8>, Option<Vec<u8>>);

/// Returns a policy with no local retention and unlimited retention in the bucket.
pub(crate) fn policy() -> Policy {
    Policy {
        log: LogConfig { retention_ms: -1, ..LogConfig::default() },
        tier: TierConfig {
            enabled: true,
            copy_disabled: false,
            delete_on_disable: false,
            local_retention_ms: -1,
            local_retention_bytes: 0,
            copy_lag_ms: 0,
            copy_lag_bytes: -1,
        },
        all_read_bucket: true,
        shorten_to: None,
        delete_delay_ms: 0,
        moments_ms: 0,
        copies_borrowed: false,
        cleaner: Some(CleanerLimits::default()),
        now_ms: 1_000,
    }
}

/// Returns a batch with one record, which is transactional if `producer` is given.
pub(crate) fn batch(time_ms: i64, key: &[u8], value: Option<&[u8]>, producer: Option<i64>) -> Bytes {
    let mut builder = match producer {
        Some(id) => BatchBuilder::new(0).producer(id, 0, 0).transactional(),
        None => BatchBuilder::new(0),
    };
    builder.append(time_ms, Some(key), value, &[]).unwrap();
    builder.build().unwrap()
}

/// Returns the marker that ends a producer's transaction.
pub(crate) fn marker(time_ms: i64, producer: i64, commit: bool) -> Bytes {
    let mut builder = BatchBuilder::new(0).producer(producer, 0, -1).transactional().control();
    builder.append(time_ms, Some(&[0, 0, 0, u8::from(commit)]), Some(&[0; 6]), &[]).unwrap();
    builder.build().unwrap()
}

pub(crate) struct Node {
    pub log: Mutex<Log>,
    pub archived: Arc<ArchivedLog>,
    /// The leader epoch in which this replica acts as leader, or [`FOLLOWS`].
    pub epoch: AtomicI32,
    pub high_watermark: AtomicI64,
    pub remote: Mutex<RemoteTracker>,
    /// Whether to skip the control plane, and apply at once each proposed change of the partition's
    /// `RemoteState`, which says whether the partition has records in the bucket.
    pub records_at_once: AtomicBool,
    pub is_held: AtomicBool,
    /// The log end offset of a new replica that may skip history, or `i64::MAX` if there is none.
    pub copied_to: AtomicI64,
    _dir: tempfile::TempDir,
}

impl Node {
    pub(crate) fn new(bucket: &Bucket, config: &LogConfig) -> Arc<Node> {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let limits = Limits { copiers: 1, readers: 2, cache_dirs: vec![dir.path().to_owned()] };
        Arc::new(Node {
            log: Mutex::new(Log::create(&dir.path().join("log"), None, Arc::new(config.clone()), 0).unwrap()),
            archived: ArchivedLog::new(Archive::new(bucket.clone(), limits, usize::MAX), FOLDER),
            epoch: AtomicI32::new(FOLLOWS),
            high_watermark: AtomicI64::new(0),
            remote: Mutex::default(),
            records_at_once: AtomicBool::new(true),
            is_held: AtomicBool::new(false),
            copied_to: AtomicI64::new(i64::MAX),
            _dir: dir,
        })
    }

    /// Enables pages of this many entries, unless it is 0. A head has 3 times as many.
    pub(crate) fn with_pages(self: Arc<Self>, entries: usize) -> Arc<Node> {
        self.archived.archive.set_paging(entries > 0);
        self.archived.archive.paging.page_entries.store(entries.max(1), SeqCst);
        self
    }

    /// Becomes the leader.
    pub(crate) fn lead(self: &Arc<Self>, epoch: i32) -> Keeper {
        self.epoch.store(epoch, SeqCst);
        self.log.lock().assign_epoch(epoch).unwrap();
        self.archived.forget();
        Keeper::new(self.archived.clone(), self.clone(), epoch)
    }

    /// Appends as the leader, and returns the offset.
    pub(crate) fn append(&self, batch: &[u8]) -> i64 {
        let batch = Batch::parse(batch).unwrap();
        self.log.lock().append(&batch, Origin::Replication, self.epoch.load(SeqCst), 0).unwrap().base_offset
    }

    /// Advances the high watermark to the log end.
    pub(crate) fn commit(&self) {
        self.high_watermark.store(self.reader().log_end_offset(), SeqCst);
    }

    /// Copies the leader's new records, and adopts its log start offset.
    pub(crate) fn follow(&self, leader: &Node) {
        let (source, mut log) = (leader.reader(), self.log.lock());
        if log.log_end_offset() < source.log_start_offset() {
            log.truncate_fully_and_start_at(source.log_start_offset(), 0).unwrap();
        }
        while log.log_end_offset() < source.log_end_offset() {
            let read = source.read(log.log_end_offset(), 1 << 20, i64::MAX, true).unwrap();
            assert!(!read.bytes.is_empty(), "no batch at offset {}", log.log_end_offset());
            log.append_as_follower(&read.bytes, 0).unwrap();
        }
        log.delete_records(source.log_start_offset()).unwrap();
        log.retention(0, 0).unwrap().remove().unwrap();
        self.high_watermark.store(source.log_end_offset(), SeqCst);
    }

    /// Handles DeleteRecords as the leader.
    pub(crate) fn delete_records(&self, offset: i64) {
        if !self.remote().may_have_records(self.reader().log_start_offset()) {
            self.log.lock().delete_records(offset).unwrap();
        }
        self.archived.delete_records(offset);
    }

    /// Compacts the log on disk.
    pub(crate) fn clean(&self, now_ms: i64, keeps_tombstones: bool) {
        let (mut log, limits) =
            (self.log.lock(), CleanerLimits { map_bytes: 4096, ..CleanerLimits::default() });
        if let Some(task) = log.clean_task(now_ms, self.high_watermark.load(SeqCst)).unwrap() {
            let cleaned = task.keeping_tombstones(keeps_tombstones).run(&limits, &()).unwrap();
            log.install(cleaned).unwrap().remove().unwrap();
        }
    }

    pub(crate) fn roll(&self) {
        self.log.lock().roll(0).unwrap();
    }

    pub(crate) fn manifest(&self) -> Option<Arc<Manifest>> {
        self.archived.manifest().map(|(_, manifest)| manifest)
    }

    /// Returns the first offset that is visible to consumers.
    pub(crate) fn start(&self) -> i64 {
        let (manifest, local_start) = (self.manifest().unwrap(), self.reader().log_start_offset());
        match manifest.segments.is_empty() {
            true => local_start.max(manifest.start).max(self.archived.wanted_start()),
            false => manifest.start.max(self.archived.wanted_start()),
        }
    }

    /// Reads all records as a `read_committed` consumer, in fetches of `max_bytes`.
    pub(crate) async fn consume(&self, max_bytes: usize) -> Vec<Record> {
        let (reader, up_to) = (self.reader(), self.stable_end());
        let (mut offset, mut records, mut waits) = (self.start(), Vec::new(), 0);
        while offset < up_to {
            let (bytes, aborted) = if offset >= reader.log_start_offset() {
                let aborted = reader.aborted(offset, up_to).unwrap();
                let aborted = aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
                (reader.read(offset, max_bytes, up_to, true).unwrap().bytes, aborted)
            } else {
                let wanted = ReadRequest { offset, up_to, max_bytes, whole_batch: true };
                match self.archived.locate(&self.manifest().unwrap(), wanted).unwrap().0 {
                    Located::Records(slice, aborted) => (slice.read().unwrap().unwrap(), aborted),
                    Located::Beyond => {
                        offset = reader.log_start_offset();
                        continue;
                    }
                    Located::Later => {
                        waits += 1;
                        assert!(waits < 10_000, "offset {offset} never comes");
                        tokio::task::yield_now().await;
                        continue;
                    }
                }
            };
            offset = take_committed(&bytes, aborted, offset, &mut records);
        }
        records
    }
}

/// Processes one fetch response as Kafka's consumer does, and returns the next fetch offset.
fn take_committed(bytes: &[u8], mut listed: Vec<(i64, i64)>, from: i64, records: &mut Vec<Record>) -> i64 {
    let (mut aborting, mut next) = (Vec::new(), from);
    for batch in Batches::new(bytes).map(Result::unwrap) {
        let header = batch.header;
        batch.verify_crc().unwrap();
        aborting.extend(listed.extract_if(.., |(_, first)| *first <= header.last_offset()).map(|(id, _)| id));
        if header.is_control() {
            aborting.retain(|id| *id != header.producer_id);
        } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
            for record in batch.records(usize::MAX).unwrap().iter().map(Result::unwrap) {
                records.push((record.offset, record.key.unwrap().to_vec(), record.value.map(<[u8]>::to_vec)));
            }
        }
        next = header.next_offset();
    }
    assert!(next > from, "no batch at offset {from}");
    next
}

impl LocalLog for Node {
    fn reader(&self) -> Arc<LogReader> {
        Arc::new(self.log.lock().reader())
    }

    fn leads_in(&self, leader_epoch: i32) -> bool {
        self.epoch.load(SeqCst) == leader_epoch
    }

    fn stable_end(&self) -> i64 {
        self.reader().last_stable_offset(self.high_watermark.load(SeqCst))
    }

    fn producers_at(&self, offset: i64) -> Vec<u8> {
        self.log.lock().producers_at(offset)
    }

    fn drop_below(&self, leader_epoch: i32, offset: i64) {
        if self.leads_in(leader_epoch) {
            let mut log = self.log.lock();
            log.delete_records(offset.min(self.high_watermark.load(SeqCst))).unwrap();
            log.retention(0, 0).unwrap().remove().unwrap();
        }
    }

    fn may_shorten_to(&self, offset: i64) -> bool {
        self.copied_to.load(SeqCst) < offset
    }

    fn go_on_from(&self, leader_epoch: i32, log_end: i64, offset: i64) -> bool {
        let mut log = self.log.lock();
        let may = self.leads_in(leader_epoch) && log.log_end_offset() == log_end;
        if may {
            log.truncate_fully_and_start_at(offset, 0).unwrap();
            log.assign_epoch(leader_epoch).unwrap();
            self.high_watermark.store(offset, SeqCst);
        }
        may
    }

    fn note_start_known(&self, _: i32) {
        self.is_held.store(false, SeqCst);
    }

    fn is_held(&self) -> bool {
        self.is_held.load(SeqCst)
    }

    fn edit_held_log(
        &self,
        leader_epoch: i32,
        edit: &mut dyn FnMut(&mut Log) -> Result<(), StorageError>,
    ) -> Result<(), TierError> {
        assert!(self.is_held() && self.leads_in(leader_epoch));
        let mut log = self.log.lock();
        edit(&mut log).and(log.assign_epoch(leader_epoch)).unwrap();
        Ok(())
    }

    fn is_compacted(&self) -> bool {
        true
    }

    fn is_mirrored(&self) -> bool {
        false
    }

    fn remote(&self) -> RemoteTracker {
        *self.remote.lock()
    }

    fn propose_backed_up(&self, leader_epoch: i32) {
        let mut remote = self.remote.lock();
        remote.propose_backed_up(leader_epoch);
        let state = remote.to_record(leader_epoch, None);
        remote.observe(state);
    }

    fn propose_remote(&self, leader_epoch: i32, data: RemoteData) {
        let mut remote = self.remote.lock();
        remote.propose(leader_epoch, data);
        if self.records_at_once.load(SeqCst) {
            let state = remote.to_record(leader_epoch, None);
            remote.observe(state);
        }
    }
}

/// Runs the leader's tiered storage task (`keeper`) until it has nothing left to upload, expire or compact.
pub(crate) async fn settle(keeper: &mut Keeper, policy: &Policy) {
    for _ in 0..1000 {
        let before = keeper.local.remote();
        match keeper.run_round(policy).await {
            Ok(false) if keeper.local.remote() == before => return,
            Ok(_) | Err(TierError::Changed) => {}
            Err(error) => panic!("{error}"),
        }
    }
    panic!("the keeper never becomes idle");
}

/// Returns the argument of [`Node::with_pages`] for a simulation. Most seeds get pages that short runs fill.
pub(crate) fn page_entries(seed: u64) -> usize {
    [1, 1, 2, 1, 0][seed as usize % 5]
}

/// Checks that the folder has exactly the pages of its manifest and its history, besides those that were written
/// for a head that may still come.
pub(crate) async fn assert_no_orphaned_pages(bucket: &Bucket, folder: PartitionFolder) {
    let Some((mut manifest, _)) = Manifest::read_head(bucket, folder).await.unwrap() else { return };
    let (mut history, _) = History::read_head(bucket, folder).await.unwrap();
    PageStore::uncached(bucket, folder).load(&mut manifest, |_| true).await.unwrap();
    PageStore::uncached(bucket, folder).load(&mut history, |_| true).await.unwrap();
    for entry in bucket.list(&folder.to_string()).await.unwrap() {
        let Some(id) = PageId::from_name(folder, &entry.name) else { continue };
        let (used, head) = match id.kind {
            PageKind::Manifest => (manifest.loaded(), (manifest.leader_epoch, manifest.sequence)),
            PageKind::History => (history.loaded(), (history.leader_epoch, history.revision)),
        };
        assert!(used.contains(&id) || id.head > head, "page {id} is orphaned");
    }
}
