//! Tests that only one copy of a cluster owns a prefix (safety rule 22), in single cases and in a seeded
//! simulation of clones, kills, failing disks and lost responses.

use std::sync::Arc;

use futures::future::join_all;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{sleep, timeout};

use super::*;
use crate::bucket::Request;

/// What a cluster keeps outside the bucket. Cloning it stands for a copied directory or a restored backup.
#[derive(Clone, Default)]
struct Durable {
    /// The ownership tokens on each broker's disk.
    disks: [Vec<Token>; 2],
    /// The ownership tokens in each broker's Lease.
    leases: [Vec<Token>; 2],
    /// The records that the cluster has acknowledged.
    log: Vec<u64>,
    disks_fail: bool,
    api_server_fails: bool,
}

type Cluster = Arc<Mutex<Durable>>;

struct Store {
    cluster: Cluster,
    broker: usize,
    has_leases: bool,
}

impl TokenStore for Store {
    fn load(&self) -> Vec<Token> {
        self.cluster.lock().disks[self.broker].clone()
    }

    fn save(&self, tokens: &[Token]) -> Result<(), String> {
        let mut cluster = self.cluster.lock();
        if cluster.disks_fail {
            return Err("disk full".to_owned());
        }
        cluster.disks[self.broker] = tokens.to_vec();
        Ok(())
    }

    fn share<'a>(&'a self, tokens: &'a [Token]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            sleep(Duration::from_millis(10)).await;
            if self.cluster.lock().api_server_fails {
                return Err("no API server".to_owned());
            }
            if self.has_leases {
                self.cluster.lock().leases[self.broker] = tokens.to_vec();
            }
            sleep(Duration::from_millis(10)).await;
            Ok(())
        })
    }

    fn standing(&self, token: Token, is_saved: bool) -> BoxFuture<'_, Standing> {
        let is_own = is_saved || self.cluster.lock().leases.iter().any(|tokens| tokens.contains(&token));
        Box::pin(std::future::ready(if is_own {
            Standing::Owner
        } else {
            Standing::Fenced("fenced".to_owned())
        }))
    }
}

fn copy_of(cluster: &Cluster) -> Cluster {
    Arc::new(Mutex::new(cluster.lock().clone()))
}

/// A broker process.
struct Process {
    cluster: Cluster,
    ownership: Arc<Ownership>,
    bucket: Bucket,
    has_acquired: bool,
}

impl Process {
    fn start(bucket: &Bucket, cluster: &Cluster, broker: usize, renewal: Renewal) -> Process {
        let store = Store { cluster: cluster.clone(), broker, has_leases: renewal == Renewal::Explicit };
        let ownership = Arc::new(Ownership::new(bucket.clone(), Box::new(store), renewal));
        Process {
            cluster: cluster.clone(),
            bucket: bucket.owned_by(ownership.clone()),
            ownership,
            has_acquired: false,
        }
    }

    fn standalone(bucket: &Bucket, cluster: &Cluster) -> Process {
        Process::start(bucket, cluster, 0, Renewal::BeforeWrites)
    }

    /// Appends a record to the simulated log, and uploads the log with a conditional write, as a partition
    /// leader uploads its manifest.
    async fn upload(&mut self, record: u64) -> Result<(), BucketError> {
        self.cluster.lock().log.push(record);
        let found = read_log(&self.bucket).await?;
        if let Some((uploaded, _)) = &found {
            self.bucket.verify_owner().await?;
            assert!(self.cluster.lock().log.starts_with(uploaded), "accepted another cluster's records");
        }
        if !self.has_acquired {
            self.ownership.acquire(None).await?;
            self.has_acquired = true;
        }
        let log = serde_json::to_vec(&self.cluster.lock().log).unwrap();
        if self.ownership.renewal == Renewal::Explicit {
            // A real broker renews the ownership token periodically, so simulate that here. Without a
            // renewal, a cluster that is restored from a recent backup has the same token as the original and
            // is not fenced.
            self.ownership.renew().await?;
        }
        self.bucket.put_if("log", log.into(), found.as_ref().map(|(_, version)| version)).await.map(drop)
    }
}

async fn read_log(bucket: &Bucket) -> Result<Option<(Vec<u64>, Version)>, BucketError> {
    match bucket.get("log").await {
        Ok((bytes, version)) => Ok(Some((serde_json::from_slice(&bytes).unwrap(), version))),
        Err(BucketError::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Runs one simulation with the given seed, and returns how many broker processes were fenced at its end.
async fn simulate(seed: u64, renewal: Renewal) -> usize {
    let (bucket, faults) = Bucket::faulty(seed, 0);
    let mut random = StdRng::seed_from_u64(seed);
    let brokers = if renewal == Renewal::Explicit { 2 } else { 1 };
    let start_all = |cluster: Cluster| {
        (0..brokers).map(|broker| Process::start(&bucket, &cluster, broker, renewal)).collect::<Vec<_>>()
    };
    let (mut processes, mut uploaded, mut record) = (start_all(Cluster::default()), Vec::new(), 0);
    for _ in 0..30 {
        faults.set_percent([0, 30, 70][random.random_range(0..3)]);
        let source = processes[random.random_range(0..processes.len())].cluster.clone();
        source.lock().disks_fail = random.random_bool(0.1);
        let mut steps = Vec::new();
        for (index, process) in processes.iter_mut().enumerate() {
            record += 1;
            let (delay, life) =
                (random.random_range(0..50), [15, 25, 45, 200, 60_000][random.random_range(0..5)]);
            let (runs, bucket) = (random.random_bool(0.6), &bucket);
            steps.push(async move {
                sleep(Duration::from_millis(delay)).await;
                if runs && timeout(Duration::from_millis(life), process.upload(record)).await.is_err() {
                    // The process was killed in the middle of the upload.
                    *process = Process::start(bucket, &process.cluster, index % brokers, renewal);
                }
            });
        }
        let copy_at = Duration::from_millis(random.random_range(0..100));
        let (_, copy) = tokio::join!(join_all(steps), async {
            sleep(copy_at).await;
            copy_of(&source)
        });
        if processes.len() < 4 * brokers && random.random_bool(0.2) {
            processes.extend(start_all(copy));
        }
        faults.set_percent(0);
        let now = read_log(&bucket).await.unwrap().map(|(log, _)| log).unwrap_or_default();
        assert!(now.starts_with(&uploaded), "seed {seed}: uploaded records were overwritten");
        uploaded = now;
    }
    // Once the faults end, exactly one cluster can still write, with all of its brokers.
    let mut works = Vec::new();
    for _ in 0..2 {
        works.clear();
        for process in &mut processes {
            process.cluster.lock().disks_fail = false;
            record += 1;
            works.push(process.upload(record).await.is_ok());
        }
    }
    let owners = works.chunks(brokers).filter(|cluster| cluster.iter().all(|works| *works)).count();
    assert_eq!(
        (owners, works.iter().filter(|works| **works).count()),
        (1, brokers),
        "seed {seed}: {works:?}"
    );
    processes.iter().filter(|process| process.bucket.fenced().is_some()).count()
}

#[tokio::test(start_paused = true)]
async fn exactly_one_of_many_clones_owns_the_prefix() {
    for renewal in [Renewal::BeforeWrites, Renewal::Explicit] {
        let mut fenced = 0;
        for seed in 0..150 {
            fenced += simulate(seed, renewal).await;
        }
        assert!(fenced > 150, "the simulation fenced only {fenced} processes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fenced_cluster_changes_nothing_until_the_claim_has_a_new_incarnation() {
    let (bucket, cluster) = (Bucket::in_memory(), Cluster::default());
    let (first, second) = (Some(Uuid::from_u128(1)), Some(Uuid::from_u128(2)));
    let original = Process::standalone(&bucket, &cluster);
    original.ownership.acquire(first).await.unwrap();
    let copy = Process::standalone(&bucket, &copy_of(&cluster));
    original.bucket.put("object", "original".into()).await.unwrap();

    assert!(copy.bucket.delete("object").await.is_err());
    assert!(copy.bucket.put("object", "copy".into()).await.is_err());
    assert!(copy.ownership.acquire(first).await.is_err() && copy.ownership.acquire(None).await.is_err());
    assert_eq!(bucket.get("object").await.unwrap().0, "original");
    assert!(copy.bucket.fenced().unwrap().shares_history);

    copy.ownership.acquire(second).await.unwrap();
    assert!(original.ownership.acquire(second).await.is_err());
    assert!(!original.bucket.fenced().unwrap().shares_history);
}

#[tokio::test(start_paused = true)]
async fn a_backup_notices_an_original_that_runs_without_its_api_server() {
    let (bucket, cluster) = (Bucket::in_memory(), Cluster::default());
    let [original, sibling] =
        [0, 1].map(|broker| Process::start(&bucket, &cluster, broker, Renewal::Explicit));
    original.ownership.acquire(None).await.unwrap();
    let backup = Process::start(&bucket, &copy_of(&cluster), 0, Renewal::Explicit);
    backup.ownership.check_no_heartbeat(async {}).await.unwrap();

    cluster.lock().api_server_fails = true;
    let failed_renewal = async { assert!(original.ownership.renew().await.is_err()) };
    assert!(matches!(backup.ownership.check_no_heartbeat(failed_renewal).await, Err(BucketError::Denied(_))));
    sibling.bucket.put("object", "new".into()).await.unwrap();

    cluster.lock().api_server_fails = false;
    original.ownership.renew().await.unwrap();
    assert!(backup.ownership.acquire(None).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_returns_to_its_prefix_after_using_another() {
    let (bucket, wrong, cluster) = (Bucket::in_memory(), Bucket::in_memory(), Cluster::default());
    for bucket in [&bucket, &wrong, &bucket] {
        Process::standalone(bucket, &cluster).ownership.acquire(None).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_token_confirms_only_a_cluster_that_never_had_one() {
    let bucket = Bucket::in_memory();
    let process = Process::standalone(&bucket, &Cluster::default());
    process.bucket.verify_owner().await.unwrap();
    process.ownership.acquire(None).await.unwrap();
    bucket.delete(OWNER_OBJECT).await.unwrap();
    assert!(process.bucket.verify_owner().await.is_err());
    assert!(process.bucket.put("object", "new".into()).await.is_err());
    assert_eq!(bucket.list("").await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_share_renewals() {
    let bucket = Bucket::in_memory();
    let process = Process::standalone(&bucket, &Cluster::default());
    process.ownership.acquire(None).await.unwrap();
    let before = bucket.counters().requests(Request::Put);
    join_all((0..20).map(|_| process.bucket.put("object", "new".into()))).await;
    assert_eq!(bucket.counters().requests(Request::Put) - before, 20 + 2);
}

#[test]
fn a_token_stays_saved_while_its_write_may_still_arrive() {
    let current = Token::after(None);
    let (before_restart, after_restart) = (Token::after(Some(current)), Token::after(Some(current)));
    let saved = tokens_to_save(&[current, before_restart], Some(current), Some(after_restart));
    assert_eq!(saved, [before_restart, current, after_restart]);
    assert_eq!(tokens_to_save(&saved, Some(after_restart), None), [after_restart]);
}
