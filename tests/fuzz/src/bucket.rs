//! Fuzz targets for the objects in a bucket, and for the file in a data directory with the tokens that
//! prove a cluster's ownership of its bucket prefix.

#![allow(clippy::expect_used)]

use bytes::Bytes;
use futures::future::BoxFuture;
use milena_archive::{
    bucket::{Bucket, DataDirectory, Ownership, Renewal, Standing, Token, TokenFile, TokenStore},
    catalog::{Catalog, CatalogTopic, Claim, Filter, History, RestorePlan, read_summary},
    layout::{ObjectId, PartitionFolder},
    manifest::{Manifest, OriginLocation, Segment},
    pack::Directory,
    pages::check_page,
};
use uuid::Uuid;

use crate::files;

/// Object name of the restore point at Unix time 0.
const CATALOG: &str = "catalog/19700101T000000.000Z.json";

/// Runs `read` on a bucket in memory that has one object.
fn with_object<T>(name: &str, content: &[u8], read: impl AsyncFnOnce(Bucket) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let bucket = Bucket::in_memory();
        bucket.put(name, Bytes::copy_from_slice(content)).await.expect("a write to memory");
        read(bucket).await
    })
}

/// Checks that a tiered storage manifest round-trips, and that changing it does not panic.
pub(crate) fn manifest(input: &[u8]) {
    let Some(mut manifest) = Manifest::decode_head(input).ok().filter(|head| !head.is_paged()) else {
        return;
    };
    assert_eq!(Manifest::decode_head(&manifest.encode()).as_ref(), Ok(&manifest));
    let place = OriginLocation { url: "s3://memory/origin".to_owned(), topic_id: Uuid::nil() };
    Manifest::borrowed(&manifest, &place, manifest.end_at(5)).refresh_borrowed(&manifest, &place);
    let _ = (manifest.bytes(), manifest.epoch_end(1), manifest.known_objects());
    manifest.raise_start(5, 0);
    manifest.cut(15, 0);
}

/// Decodes the input as a partition's backup history. Checks that reading it at any restore point, adding
/// restore points and pruning it do not panic, and that the result can be decoded again.
pub(crate) fn history(input: &[u8]) {
    let Ok(mut history) = History::decode_head(input) else { return };
    let contents = [0, 1, 2, u64::MAX].map(|sequence| history.at(sequence));
    for (sequence, contents) in (3..).zip(&contents) {
        let _ = history.record(sequence, contents.as_ref(), &[History::ALL_OFFSETS]);
    }
    history.prune(&[2, 4]);
    History::decode_head(&history.encode()).expect("a history that was written cannot be read");
}

/// Reads the input as a page, and as each kind of file that refers to pages.
pub(crate) fn page(input: &[u8]) {
    let _ = check_page(input);
    let folder = PartitionFolder { topic_id: Uuid::nil(), partition: 0 };
    if let Ok(head) = Manifest::decode_head(input) {
        assert_eq!(Manifest::decode_head(&head.encode()).as_ref(), Ok(&head));
        let _ = (head.bytes(), head.segment_count(), head.borrowed_bytes(), head.retired_count());
        with_object(&folder.manifest(), input, async |bucket| drop(Manifest::read(&bucket, folder).await));
    }
    if let Ok(head) = History::decode_head(input) {
        History::decode_head(&head.encode()).expect("a history that was written cannot be read");
        with_object(&folder.history(), input, async |bucket| drop(History::read(&bucket, folder).await));
    }
}

/// Returns a page, a manifest and a history that each refer to a page.
pub(crate) fn pages() -> Vec<Vec<u8>> {
    let [first, last] = [(0, 10), (20, 30)].map(|(start, end)| {
        format!(
            r#"{{"id":"{start}-1-7.segment","start":{start},"end":{end},"bytes":700,"indexBytes":48,
            "producerBytes":10,"newestMs":5,"copiedMs":5}}"#
        )
    });
    let pages = r#""pages":[{"id":"1-2-7.manifest-page","size":200,"crc":7,"summary":{"level":1,"pages":1,
        "start":10,"end":20,"count":1,"bytes":700,"newestMs":5,"copiedMs":5,"objects":[10,10],"objectSum":7,
        "entrySum":7,"past":[[1,2]]}}]"#;
    let page = format!(r#"{{"segments":[{first},{last}],"lifetimes":[[1,2],[1,null]],{pages}}}"#);
    let manifest = format!(
        r#"{{"format":2,"leaderEpoch":1,"sequence":2,"start":0,"cleanedTo":0,"segments":[{first},{last}],
        "epochs":[[1,0]],{pages}}}"#
    );
    let history = format!(
        r#"{{"format":2,"leaderEpoch":1,"revision":2,"changedAt":1,"states":[],"tieredEnd":30,
        "segments":[{{"since":1,"until":null,"value":{last}}}],{pages}}}"#
    );
    vec![page.into(), manifest.into(), history.into()]
}

/// Checks that the directory at the end of a pack round-trips.
pub(crate) fn pack(input: &[u8]) {
    let Ok(directory) = Directory::decode(input) else { return };
    assert!(input.ends_with(&directory.encode()));
}

/// Returns the directory of a pack with 2 partitions.
pub(crate) fn packs() -> Vec<Vec<u8>> {
    let mut directory = Directory::default();
    for partition in 0..2 {
        directory.push(PartitionFolder { topic_id: Uuid::from_u128(7), partition }, 5..7, 140, 36);
    }
    vec![directory.encode()]
}

/// Reads a bucket's `owner.json` and a data directory's file of ownership tokens.
pub(crate) fn ownership(input: &[u8]) {
    acquire(input);
}

/// Splits the input into two files: a bucket's `owner.json`, and the file in which a broker saves its
/// ownership tokens. Returns whether the tokens let the broker acquire and renew ownership of the bucket
/// prefix.
pub(crate) fn acquire(input: &[u8]) -> bool {
    let parts = files::split(input);
    let [(_, owner), (_, file), ..] = parts.as_slice() else { return false };
    let tokens = TokenFile::decode(file).map(|file| file.tokens).unwrap_or_default();
    with_object("owner.json", owner, async |bucket| {
        let ownership = Ownership::new(bucket, Box::new(SavedTokens(tokens)), Renewal::BeforeWrites);
        ownership.acquire(None).await.is_ok() && ownership.renew().await.is_ok()
    })
}

struct SavedTokens(Vec<Token>);

impl TokenStore for SavedTokens {
    fn load(&self) -> Vec<Token> {
        self.0.clone()
    }

    fn save(&self, _: &[Token]) -> Result<(), String> {
        Ok(())
    }

    fn share<'a>(&'a self, _: &'a [Token]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    fn standing(&self, _: Token, is_saved: bool) -> BoxFuture<'_, Standing> {
        Box::pin(async move { if is_saved { Standing::Owner } else { Standing::Fenced(String::new()) } })
    }
}

/// Reads the input as a restore point and as `cluster.json`.
pub(crate) fn catalog(input: &[u8]) {
    read_catalog(input);
    read_claim(input);
}

/// Returns whether the input is a restore point from which a restore can be planned.
pub(crate) fn read_catalog(input: &[u8]) -> bool {
    with_object(CATALOG, input, async |bucket| {
        let _ = read_summary(&bucket, 0).await;
        let catalog = Catalog::read(&bucket, 0).await;
        catalog.is_ok_and(|catalog| catalog.choose(Filter { topics: &[], excluded: &[] }).is_ok())
    })
}

/// Returns whether the input is a valid `cluster.json`.
pub(crate) fn read_claim(input: &[u8]) -> bool {
    with_object("cluster.json", input, async |bucket| Claim::read(&bucket).await.is_ok())
}

fn sample_manifest() -> Manifest {
    let mut manifest = Manifest::empty(0);
    manifest
        .origins
        .push(OriginLocation { url: "s3://memory/origin".to_owned(), topic_id: Uuid::from_u128(7) });
    for (start, origin, is_tail) in [(0, Some(0), false), (10, None, true)] {
        let segment = Segment {
            id: ObjectId { first_offset: start, leader_epoch: 1, random: 7, is_tail },
            start,
            end: start + 10,
            bytes: 700,
            index_bytes: 48,
            producer_bytes: 10,
            newest_ms: start,
            copied_ms: start,
            origin,
        };
        manifest.push(segment, &[(1, start)]);
    }
    manifest
}

/// Returns a manifest with two segments: one stored under another cluster's prefix, and one under its own.
pub(crate) fn manifests() -> Vec<Vec<u8>> {
    vec![sample_manifest().encode()]
}

/// Returns a partition's backup history with 2 restore points.
pub(crate) fn histories() -> Vec<Vec<u8>> {
    let (mut history, mut manifest) = (History::default(), sample_manifest());
    for sequence in [1, 2] {
        history.record(sequence, Some(&manifest), &[History::ALL_OFFSETS]).expect("a rising sequence");
        manifest.raise_start(10, 0);
    }
    vec![history.encode()]
}

/// Returns an `owner.json` and a file that contains the matching ownership token.
pub(crate) fn ownership_files() -> Vec<Vec<u8>> {
    let Token { series, sequence, nonce } = TOKEN;
    let owner = format!(
        r#"{{"format":1,"token":{{"series":"{series}","sequence":{sequence},"nonce":"{nonce}"}},"incarnation":null,"takenOver":false}}"#
    );
    let directory = DataDirectory { path: "/data".to_owned(), identity: (7, Some(std::time::UNIX_EPOCH)) };
    let file = TokenFile { url: "s3://memory/prefix".to_owned(), directory, tokens: vec![TOKEN] };
    vec![files::join([(b'o', owner.as_bytes()), (b't', &file.encode().expect("a valid time"))])]
}

const TOKEN: Token = Token { series: Uuid::from_u128(1), sequence: 3, nonce: Uuid::from_u128(2) };

/// Returns a restore point and a `cluster.json`.
pub(crate) fn catalogs() -> Vec<Vec<u8>> {
    let topic = CatalogTopic { partitions: 2, tiered: true, ends: vec![0, 20], ..CatalogTopic::default() };
    let catalog =
        Catalog { sequence: Some(1), topics: [("orders".to_owned(), topic)].into(), ..Catalog::default() };
    let topics = catalog.choose(Filter { topics: &[], excluded: &[] }).expect("all topics");
    let beginning = Some(RestorePlan { topics, ..RestorePlan::default() });
    let claim = Claim { incarnation: Some(TOKEN.series), beginning, ..Claim::default() };
    with_object(CATALOG, &[], async |bucket| {
        catalog.write(&bucket, 0).await.expect("a write to memory");
        claim.write(&bucket, None).await.expect("a write to memory");
        let mut seeds = Vec::new();
        for name in [CATALOG, "cluster.json"] {
            seeds.push(bucket.get(name).await.expect("an object that was written").0.to_vec());
        }
        seeds
    })
}
