mod copies;

use std::{fs, io::Write as _, path::PathBuf};

use milena_control::cluster::BrokerInfo;
use milena_crds::deleted::DeletedTopic;
use milena_test_support::{mutate, skip::skip_without};
use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

const GENERATION: Generation = Generation { disk: 10, unclean_starts: 0 };
const LOST: Generation = Generation { disk: 10, unclean_starts: 1 };

fn state(leader_epoch: i32, partition_epoch: i32) -> PartitionState {
    let text = format!(
        "replicas=0 leader=0 leaderEpoch={leader_epoch} partitionEpoch={partition_epoch} isr=0.0000000a-0 elr="
    );
    text.parse().unwrap()
}

fn topic(number: u128, name: &str, partitions: &[Option<PartitionState>]) -> Arc<Topic> {
    Arc::new(Topic {
        mirror: None,
        origin: None,
        remote: Default::default(),
        moves: Default::default(),
        id: Uuid::from_u128(number),
        name: Arc::from(name),
        config: [("retention.ms".to_owned(), "5".into())].into(),
        replicas: Some(1),
        partitions: partitions.to_vec(),
    })
}

fn image(topics: &[Arc<Topic>]) -> ClusterImage {
    let mut image = ClusterImage { cluster_id: Arc::from("cluster"), ..ClusterImage::default() };
    let own = [(1, [("log.retention.ms".to_owned(), "5".into())].into())].into();
    image.settings = Arc::new(Settings {
        all: [("num.partitions".to_owned(), "3".into())].into(),
        own,
        groups: [("g".to_owned(), [("consumer.session.timeout.ms".to_owned(), "50000".into())].into())]
            .into(),
        ..Settings::default()
    });
    let broker = BrokerInfo {
        host: Some(Arc::from("host")),
        port: 9092,
        rack: None,
        pod_ip: None,
        alive: true,
        is_withdrawn: false,
        disk_fault: None,
        offline: Arc::default(),
        features: Default::default(),
        internal: None,
        operator: None,
    };
    image.brokers.insert(0, broker);
    for topic in topics {
        image.put_topic(topic.clone());
    }
    image
}

fn open(dir: &TempDir) -> MetadataCache {
    at(dir.path().join("memory")).unwrap()
}

fn at(path: PathBuf) -> Result<MetadataCache, FileError> {
    MetadataCache::open(vec![CacheLocation::file(path)], 0, GENERATION)
}

#[test]
fn a_withdrawal_is_stored_among_the_features() {
    let (_, broker) = image(&[]).brokers.into_iter().next().unwrap();
    let features = "group.version=1".parse().unwrap();
    let broker = BrokerInfo { alive: true, is_withdrawn: true, features, operator: None, ..broker };
    let record = file::Record::of_broker(1, &broker);
    let json = serde_json::to_string(&record).unwrap();
    assert!(json.contains(r#""features":"group.version=1,milena.withdrawn=1""#), "{json}");
    assert_eq!(record.broker(), Some(broker));
}

#[test]
fn the_cache_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut memory = open(&dir);
    assert!(memory.resume().is_none());
    memory.remember_epoch(7);
    let first = image(&[topic(1, "a", &[Some(state(1, 1))]), topic(2, "b", &[Some(state(1, 1)), None])]);
    memory.remember(&first);
    let second = image(&[topic(1, "a", &[Some(state(2, 2))]), topic(3, "c", &[])]);
    assert_eq!(memory.remember(&second).topics, second.topics);

    let again = open(&dir);
    assert_eq!(again.broker_epoch(), 7);
    let key = PartitionKey { topic_id: second.topic("a").unwrap().id, partition: 0 };
    assert_eq!(again.led().get(&key), Some(&2), "it led in that epoch, even without records");
    let known = again.resume().unwrap();
    assert!(known.from_cache);
    assert_eq!(known.topics, second.topics);
    assert_eq!((&known.brokers, &known.settings), (&second.brokers, &second.settings));
    assert_eq!(known.cluster_id, second.cluster_id);
}

/// When a broker's volume is moved to a new cluster, the broker remembers all topics of the old cluster. That
/// includes topics of which it has no replica, because the brokers with those replicas may not have joined
/// yet.
#[test]
fn topics_of_the_cluster_that_the_volumes_come_from_stay_known() {
    let dir = tempfile::tempdir().unwrap();
    let elsewhere =
        "replicas=7 leader=7 leaderEpoch=1 partitionEpoch=1 isr=7.0000000a-0 elr=".parse().unwrap();
    let topics = [topic(1, "a", &[Some(state(4, 4))]), topic(2, "b", &[Some(elsewhere)])];
    let mut memory = open(&dir);
    memory.remember(&image(&topics));
    let missing = |memory: &MetadataCache| {
        let mut all: Vec<_> = memory.shared().load().missing().cloned().collect();
        all.sort_by_key(|topic| topic.id);
        all
    };
    // Topic `b` disappears while the cluster ID stays the same. This broker has no replica of `b`, so it
    // forgets the topic.
    memory.remember(&image(&topics[..1]));
    assert_eq!(missing(&memory), []);
    memory.remember(&image(&topics));
    let mut moved = ClusterImage { cluster_id: Arc::from("another"), ..image(&[]) };
    memory.remember(&moved);
    assert_eq!(missing(&memory), topics);
    // The new cluster creates topic `a` with a new topic ID, and topic `b` with its old ID. The cache then
    // reports only the old cluster's `a` as missing.
    let recreated = topic(3, "a", &[Some(state(0, 0))]);
    moved.put_topic(recreated);
    moved.put_topic(topics[1].clone());
    memory.remember(&moved);
    assert_eq!(missing(&open(&dir)), topics[..1]);
    moved.deleted.insert(topics[0].id);
    memory.remember(&moved);
    assert_eq!(missing(&open(&dir)), []);
}

#[test]
fn a_soft_deletion_is_remembered_until_the_topic_returns_or_the_volumes_move() {
    let orders = topic(1, "orders", &[Some(state(4, 4))]);
    let record =
        r#"{"object": "orders", "deleted": "2026-03-01T14:30:00Z", "spec": {"cluster": "demo"}, "count": 1}"#;
    let mut deleted = image(&[]);
    deleted.soft_deleted.insert(orders.id, Arc::new(DeletedTopic::read(record).unwrap()));
    let moved = ClusterImage { cluster_id: Arc::from("another"), ..image(&[]) };
    let present = image(std::slice::from_ref(&orders));
    for end in [&present, &moved] {
        let dir = tempfile::tempdir().unwrap();
        let is_marked = || open(&dir).shared().load().was_soft_deleted(orders.id);
        let mut memory = open(&dir);
        for (next, marked) in [
            (&present, false),
            (&image(&[]), false),
            (&deleted, true),
            (&image(&[]), true),
            (end, false),
            (&ClusterImage { topics: Default::default(), names: Default::default(), ..end.clone() }, false),
        ] {
            memory.remember(next);
            assert_eq!(is_marked(), marked);
        }
    }
}

#[test]
fn a_new_log_generation_cannot_start_from_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let mut memory = open(&dir);
    memory.remember_epoch(7);
    memory.remember(&image(&[topic(1, "a", &[Some(state(4, 4))])]));
    let mut again =
        MetadataCache::open(vec![CacheLocation::file(dir.path().join("memory"))], 0, LOST).unwrap();
    assert!(again.resume().is_none());
    assert_eq!(again.broker_epoch(), 7);
    // The cache was reopened with a different log generation, as after data loss, so the broker cannot start
    // from it. The cache still hides partition states that are older than the cached states.
    let published = again.remember(&image(&[topic(1, "a", &[Some(state(3, 9))])]));
    assert_eq!(published.topic("a").unwrap().partitions, [None]);
}

#[test]
fn an_older_state_is_not_acted_on_until_a_newer_one_comes() {
    let dir = tempfile::tempdir().unwrap();
    let mut memory = open(&dir);
    memory.remember(&image(&[topic(1, "a", &[Some(state(5, 8)), Some(state(1, 1))])]));
    let restored = image(&[topic(1, "a", &[Some(state(4, 6)), Some(state(1, 2))])]);
    for _ in 0..2 {
        let published = memory.remember(&restored);
        assert_eq!(published.topic("a").unwrap().partitions, [None, Some(state(1, 2))]);
        // The cache keeps the newest state across restarts.
        memory = open(&dir);
        let known = memory.resume().unwrap();
        assert_eq!(known.topic("a").unwrap().partitions, [Some(state(5, 8)), Some(state(1, 2))]);
    }
    let put_back = image(&[topic(1, "a", &[Some(state(6, 9)), Some(state(1, 2))])]);
    assert_eq!(memory.remember(&put_back).topics, put_back.topics);
}

#[test]
fn stale_states_are_reported_until_a_newer_state_arrives() {
    let dir = tempfile::tempdir().unwrap();
    let mut memory = open(&dir);
    let id = Uuid::from_u128(1);
    let key = PartitionKey { topic_id: id, partition: 0 };
    memory.remember(&image(&[topic(1, "a", &[Some(state(5, 8)), Some(state(1, 1))])]));
    assert!(memory.older().is_empty());
    // A higher leader epoch alone does not make a partition state newer than the cached state, because the
    // state may derive from an older one that an etcd restore brought back. Its partition epoch must be
    // higher too.
    for (leader_epoch, partition_epoch) in [(5, 7), (6, 7), (6, 8), (4, 9)] {
        let published =
            memory.remember(&image(&[topic(1, "a", &[Some(state(leader_epoch, partition_epoch)), None])]));
        assert_eq!((published.stale_states, memory.older()), (1, Offline::named([key].into())));
    }
    // After an etcd restore, the metadata image has no state for a partition until its latest state is
    // recovered. The cache keeps the partition's state in the meantime.
    let published = memory.remember(&image(&[topic(1, "a", &[None, None])]));
    assert_eq!((published.stale_states, published.topic("a").unwrap().partition(0)), (1, None));
    assert_eq!(memory.shared().load().state(&key), Some(&state(5, 8)));
    let published = memory.remember(&image(&[topic(1, "a", &[Some(state(6, 9)), Some(state(1, 2))])]));
    assert!(published.stale_states == 0 && memory.older().is_empty());
    memory.remember(&image(&[topic(1, "a", &[Some(state(1, 1)), None])]));
    memory.remember(&image(&[]));
    assert!(memory.older().is_empty(), "the topic is gone");
}

#[test]
fn topics_missing_from_a_backup_stay_cached_until_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut memory = open(&dir);
    let id = Uuid::from_u128(1);
    let of = |memory: &MetadataCache, partition| {
        memory.shared().load().state(&PartitionKey { topic_id: id, partition }).cloned()
    };
    memory.remember(&image(&[topic(1, "a", &[Some(state(5, 8)), Some(state(2, 2))])]));
    // The backup lacks a partition that was added later.
    let published = memory.remember(&image(&[topic(1, "a", &[Some(state(5, 8))])]));
    assert_eq!(published.topic("a").unwrap().partition_count(), 1);
    assert_eq!((of(&memory, 1), published.stale_states), (Some(state(2, 2)), 0));
    // The backup lacks the whole topic.
    for _ in 0..2 {
        assert!(memory.remember(&image(&[])).topic("a").is_none());
        assert_eq!((of(&memory, 0), of(&memory, 1)), (Some(state(5, 8)), Some(state(2, 2))));
        memory = open(&dir);
        assert!(memory.resume().unwrap().topic("a").is_none(), "clients do not see it");
    }
    let published = memory.remember(&image(&[topic(1, "a", &[Some(state(0, 0))])]));
    assert_eq!((published.topic("a").unwrap().partition(0), published.stale_states), (None, 1));
    memory.remember(&image(&[]));
    let same = image(&[topic(1, "a", &[Some(state(5, 8)), Some(state(2, 2))])]);
    assert_eq!(memory.remember(&same).topics, same.topics);
    memory = open(&dir);
    assert_eq!(memory.resume().unwrap().topics, same.topics, "it is there again");
    let mut deleted = image(&[]);
    deleted.deleted.insert(id);
    memory.remember(&deleted);
    assert_eq!(of(&memory, 0), None);
}

#[test]
fn a_recreated_topic_does_not_inherit_cached_states() {
    let dir = tempfile::tempdir().unwrap();
    let mut memory = open(&dir);
    memory.remember(&image(&[topic(1, "a", &[Some(state(5, 8))])]));
    let recreated = image(&[topic(2, "a", &[Some(state(0, 0))])]);
    assert_eq!(memory.remember(&recreated).topics, recreated.topics);
    assert_eq!(open(&dir).resume().unwrap().topics, recreated.topics);
}

#[test]
fn the_file_is_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let mut memory = open(&dir);
    for epoch in 0..600 {
        memory.remember(&image(&[topic(1, "a", &[Some(state(epoch, epoch))])]));
    }
    let length = fs::metadata(dir.path().join("memory")).unwrap().len();
    assert!(length < 80_000, "{length}");
    assert_eq!(open(&dir).resume().unwrap().topic("a").unwrap().partitions, [Some(state(599, 599))]);
}

/// Returns a topic that is hosted on another broker.
fn elsewhere(number: u128, name: &str, leader_epoch: i32) -> Arc<Topic> {
    let text = format!(
        "replicas=9 leader=9 leaderEpoch={leader_epoch} partitionEpoch={leader_epoch} isr=9.0000000a-0 elr="
    );
    topic(number, name, &[Some(text.parse().unwrap())])
}

#[test]
fn a_state_is_published_only_after_it_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gone").join("memory");
    let mut memory = at(path.clone()).unwrap();
    let seen = image(&[topic(1, "a", &[Some(state(1, 1))]), elsewhere(2, "b", 1)]);
    let published = memory.remember(&seen);
    assert_eq!(published.topic("a").unwrap().partitions, [None], "no state is cached for it");
    assert_eq!(published.topic("b"), seen.topic("b"), "other brokers' topics are published");
    assert!(memory.behind().load(Ordering::Acquire));
    // The first successful write stores everything.
    fs::create_dir(dir.path().join("gone")).unwrap();
    memory.remember_epoch(3);
    assert!(memory.behind().load(Ordering::Acquire), "the image is still missing");
    assert_eq!(memory.remember(&seen).topics, seen.topics);
    assert!(!memory.behind().load(Ordering::Acquire));
    let again = at(path).unwrap();
    assert_eq!((again.broker_epoch(), &again.resume().unwrap().topics), (3, &seen.topics));
}

#[test]
fn a_failed_write_freezes_this_brokers_partitions() {
    if skip_without("/dev/full") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut memory = open(&dir);
    let first = image(&[topic(1, "a", &[Some(state(1, 1)), Some(state(5, 5))]), elsewhere(2, "b", 1)]);
    memory.remember(&first);
    // Make both ways of saving the cache fail: appending to its file, and replacing the file through
    // `memory.new`.
    memory.copies.let_writes_fail(0);
    fs::create_dir(dir.path().join("memory.new")).unwrap();
    let second = image(&[
        topic(1, "a", &[Some(state(2, 2)), Some(state(5, 5))]),
        elsewhere(2, "b", 2),
        topic(3, "c", &[Some(state(0, 0))]),
    ]);
    for _ in 0..2 {
        let published = memory.remember(&second);
        assert_eq!(published.topic("a").unwrap().partitions, [Some(state(1, 1)), Some(state(5, 5))]);
        assert_eq!(published.topic("c").unwrap().partitions, [None]);
        assert_eq!(published.topic("b"), second.topic("b"));
        assert!(memory.behind().load(Ordering::Acquire));
    }
    assert!(memory.remember(&image(&[])).topics.is_empty(), "deletions still apply, to free disk space");
    // The cache file still has the partition states from before the failed write, which are the last ones
    // that the broker acted on.
    assert_eq!(open(&dir).resume().unwrap().topics, first.topics);
    fs::remove_dir(dir.path().join("memory.new")).unwrap();
    assert_eq!(memory.remember(&second).topics, second.topics);
    assert!(!memory.behind().load(Ordering::Acquire));
    assert_eq!(open(&dir).resume().unwrap().topics, second.topics);
}

#[test]
fn an_unknown_format_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("memory");
    let json = r#"{"version":2,"generation":"0000000a-0"}"#;
    fs::write(&path, format!("{:08x} {json}\n", crc32fast::hash(json.as_bytes()))).unwrap();
    let error = at(path).err().unwrap();
    assert!(error.to_string().contains("format 2"), "{error}");
}

/// A randomly corrupted cache file is read as far as it is valid, or rejected with its path in the error. The
/// cache can be written again afterward.
#[test]
fn a_mutated_file_is_read_as_far_as_it_is_valid() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("memory");
    let mut memory = open(&dir);
    memory.remember_epoch(7);
    let seen = image(&[topic(1, "a", &[Some(state(1, 1)), None]), topic(2, "b", &[Some(state(3, 4))])]);
    memory.remember(&seen);
    let whole = fs::read(&path).unwrap();
    mutate::cases(600, |random| {
        let mut bytes = mutate::mutate(random, &whole);
        if random.below(2) == 0 {
            // Recompute the checksums.
            let lines = bytes.split(|byte| *byte == b'\n').filter(|line| line.len() > 9);
            let checked = lines.flat_map(|line| {
                let json = &line[9..];
                [format!("{:08x} ", crc32fast::hash(json)).into_bytes(), json.to_vec(), b"\n".to_vec()]
                    .concat()
            });
            bytes = checked.collect();
        }
        fs::write(&path, &bytes).unwrap();
        match at(path.clone()) {
            Ok(mut memory) => {
                let _ = memory.resume();
                memory.remember(&seen);
                let again = open(&dir).resume().unwrap();
                assert_eq!(again.topics.len(), 2);
            }
            Err(error) => assert!(error.to_string().contains(path.to_str().unwrap()), "{error}"),
        }
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Records before a torn tail are always recovered.
    #[test]
    fn a_torn_tail_loses_only_the_last_write(cut in 0usize..200, junk in proptest::collection::vec(any::<u8>(), 0..40)) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("memory");
        let mut memory = open(&dir);
        let first = image(&[topic(1, "a", &[Some(state(1, 1))])]);
        memory.remember(&first);
        let whole = fs::metadata(&path).unwrap().len();
        let second = image(&[topic(1, "a", &[Some(state(2, 2))])]);
        memory.remember(&second);
        let length = fs::metadata(&path).unwrap().len();
        // Find where the file's last line starts. That line only has the write's sequence number, so the
        // metadata is complete without it.
        let content = fs::read(&path).unwrap();
        let number = content.trim_ascii_end().iter().rposition(|byte| *byte == b'\n').unwrap() + 1;
        let stated = u64::try_from(number).unwrap();
        let cut = length.saturating_sub(u64::try_from(cut).unwrap()).max(whole);
        let mut file = fs::OpenOptions::new().append(true).open(&path).unwrap();
        file.set_len(cut).unwrap();
        file.write_all(&junk).unwrap();
        let known = open(&dir).resume().unwrap();
        prop_assert!(known.topics == first.topics || known.topics == second.topics);
        prop_assert!(cut >= stated || !junk.is_empty() || known.topics == first.topics);
        prop_assert!(cut < stated || known.topics == second.topics);
    }
}

#[test]
fn cutover_stays_known_without_the_annotations() {
    let dir = tempfile::tempdir().unwrap();
    let plain = topic(1, "a", &[Some(state(1, 1))]);
    let origin = milena_control::Origin::read("source//uid");
    open(&dir).remember(&image(&[Arc::new(Topic { origin, ..plain.as_ref().clone() })]));
    for _restart in 0..2 {
        let published = open(&dir).remember(&image(std::slice::from_ref(&plain)));
        assert!(published.topic("a").unwrap().is_cut_over());
    }
    let reclaimed = topic(1, "a", &[Some(state(1, 1).with_mirror(Some("new".into())).unwrap())]);
    assert_eq!(open(&dir).remember(&image(&[reclaimed])).topic("a").unwrap().origin, None);
}

/// A restarted broker builds the same history again. Each image would otherwise compare it topic by topic.
#[test]
fn equal_history_is_shared_with_the_cache() {
    let dir = TempDir::new().unwrap();
    let mut memory = open(&dir);
    for _ in 0..2 {
        let mut history = History::default();
        history.revisions.insert(Uuid::from_u128(1), Arc::default());
        memory.remember_history(&history);
        assert!(memory.history().revisions.ptr_eq(&history.revisions));
    }
}
