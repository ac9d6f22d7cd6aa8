use std::path::Path;

use futures::poll;
use milena_cluster_protocol::{Endpoint, KeyPair};
use milena_config::{BrokerConfig, TopicConfig, Values};
use milena_control::cluster::BrokerInfo;
use milena_crds::partition::{Generation, PartitionState};
use milena_net::Listener;
use milena_node::{advertised::Advertised, metrics::Metrics, node::Node, testing};
use milena_replicas::{
    Hosted, HostedTopic, Partition, View,
    testing::{ME, one_record, until},
};
use milena_replication::Source;
use milena_standalone::testing::cluster;
use milena_storage::Log;
use tokio::sync::watch;
use uuid::Uuid;

use super::*;
use crate::{Identity, frame::Frames, identity, session};

const FOLLOWER: &str = "1.00000002-0";
const TOPIC: Uuid = Uuid::from_u128(1);

#[test]
fn fetcher_count_follows_cores_and_memory() {
    assert_eq!([1, 2, 4, 16, 64].map(|workers| fetcher_count(workers, usize::MAX)), [1, 1, 2, 8, 8]);
    assert_eq!([0, 1, 3].map(|frames| fetcher_count(64, frames)), [1, 1, 3]);
}

#[tokio::test(start_paused = true)]
async fn blocked_fetcher_pauses_the_others() {
    let gate = StallGate::new(2);
    let mut other = pin!(gate.run(1, async {}));
    let blocked = async {
        until("this fetcher counts as blocked", || gate.is_any_blocked());
        assert!(poll!(&mut other).is_pending());
    };
    gate.run(0, blocked).await;
    other.await;
}

fn state(leader: i32, epoch: i32) -> PartitionState {
    format!(
        "replicas=0,1 leader={leader} leaderEpoch={epoch} partitionEpoch={epoch} isr={ME},{FOLLOWER} elr="
    )
    .parse()
    .unwrap()
}

/// Creates the replicas of `member` for 32 partitions that broker 0 leads. All their numbers are multiples
/// of 8, as in a cluster of 8 brokers.
fn replicas(folder: &Path, member: &str) -> Vec<Arc<Partition>> {
    let config = Arc::new(TopicConfig::resolve(&BrokerConfig::new(Values::default()), &Default::default()));
    let create = |index: i32| {
        let path = folder.join(format!("a-{index}"));
        let log = Log::create(&path, Some(TOPIC), Arc::new(config.log.clone()), 0).unwrap();
        let me = member.parse().unwrap();
        let replica = Partition::new("a".into(), TOPIC, index, me, config.clone(), state(0, 5), log);
        let replica = replica.led_before(4);
        replica.act_on(&state(0, 5), Source::Store);
        Arc::new(replica)
    };
    (0..256).step_by(8).map(create).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn partitions_replicate_over_several_sessions() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (cluster, listener) =
        (cluster(folders[0].path()), Listener::bind(([127, 0, 0, 1], 0).into(), "").await.unwrap());
    let [leader, follower] = [(0, &folders[0]), (1, &folders[1])].map(|(id, folder)| {
        let key = KeyPair::generate().unwrap();
        let internal = Some(Endpoint { port: listener.address().port(), key: key.public() });
        let info = BrokerInfo { internal, ..testing::broker_info(true) };
        cluster.register(id, info, Generation { disk: 1, unclean_starts: 0 }, false);
        let (config, dirs) = (BrokerConfig::new(Values::default()), testing::log_dirs(id, folder.path()));
        let metrics = Metrics::new(std::iter::empty());
        let node = Node::new(id, Advertised::AsRegistered, Arc::new(config), cluster.clone(), dirs, metrics);
        Arc::new(Peers::new(Arc::new(node), Identity::new(&key).unwrap()))
    });
    cluster.decide().unwrap();
    let led = replicas(folders[0].path(), ME);
    let open = led.iter().map(|replica| (replica.index, replica.clone())).collect();
    let mut hosted = Hosted::default();
    hosted.put(TOPIC, Arc::new(HostedTopic { open, ..HostedTopic::default() }));
    leader.set_view(View { hosted, ..View::default() });

    let (_stop, stopped) = watch::channel(false);
    let serving = leader.clone();
    tokio::spawn(async move {
        while let Ok(connection) = listener.accept().await {
            let Ok(identity::Proven { connection, .. }) = identity::receive(connection, &serving).await
            else {
                continue;
            };
            let Ok(hello) = Frames::new(1024).next(&connection).await else { continue };
            tokio::spawn(session::serve(connection, hello, 1, serving.clone(), stopped.clone()));
        }
    });

    let followed = replicas(folders[1].path(), FOLLOWER);
    followed.iter().for_each(|replica| follower.assign(replica));

    let sessions = || {
        let sessions = leader.replication.sessions.lock();
        sessions.values().flatten().filter(|session| session.strong_count() > 0).count()
    };
    for end in 1..=3 {
        for replica in &led {
            replica.write_test_batch(&one_record()).unwrap();
        }
        until("every replica has committed the record", || {
            led.iter().chain(&followed).all(|replica| replica.high_watermark() == end)
        });
        until("each fetcher has a session", || sessions() == 4);
        leader.replication.close_sessions(1);
    }

    // Each fetcher tells the old leader who leads its partitions now (safety rule 2).
    for replica in &led {
        replica.write_test_batch(&one_record()).unwrap();
    }
    until("every fetcher has reconnected", || followed.iter().all(|replica| replica.high_watermark() == 4));
    for replica in &followed {
        replica.act_on(&state(1, 6), Source::Store);
        follower.assign(replica);
    }
    until("the old leader has stepped down", || led.iter().all(|replica| !replica.is_leader()));
    until("idle fetchers have disconnected", || sessions() == 0);
}

#[test]
fn many_leaders_get_fewer_fetchers_each() {
    let total =
        |fetchers, leaders| (0..leaders).map(|others| reduce_for_leaders(fetchers, others)).sum::<usize>();
    assert_eq!([2, 4, 66].map(|leaders| total(MAX_FETCHERS, leaders)), [16, 32, 119]);
    assert_eq!(total(1, 66), 66);
}
