use milena_control::cluster::Topic;

use super::*;
use crate::testing::broker_info;

const ROUND: Duration = Duration::from_millis(500);
const SILENCE: Duration = Duration::from_secs(2);

/// Returns an image of brokers 0 to 2, of which `alive` are up.
fn image(alive: &[i32]) -> Arc<ClusterImage> {
    let brokers = (0..3).map(|id| (id, broker_info(alive.contains(&id)))).collect();
    Arc::new(ClusterImage { brokers, ..ClusterImage::default() })
}

/// Like `image`, with one partition that `leader` leads.
fn led_by(leader: i32, alive: &[i32]) -> Arc<ClusterImage> {
    many_led_by(1, leader, alive)
}

fn many_led_by(partitions: usize, leader: i32, alive: &[i32]) -> Arc<ClusterImage> {
    let mut image = image(alive).as_ref().clone();
    let state = format!(
        "replicas=1,2 leader={leader} leaderEpoch=5 partitionEpoch=7 isr=1.00000002-0,2.00000003-0 elr="
    );
    let partitions = vec![Some(state.parse().unwrap()); partitions];
    let topic = Topic {
        mirror: None,
        origin: None,
        remote: Default::default(),
        id: key(0).topic_id,
        name: "a".into(),
        config: Default::default(),
        replicas: None,
        partitions,
    };
    image.put_topic(Arc::new(topic));
    Arc::new(image)
}

fn health(alive: &[i32], now: Instant) -> Health {
    let mut health = Health::default();
    health.on_image(&image(alive), now);
    health
}

fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic_id: uuid::Uuid::from_u128(7), partition }
}

/// Returns the brokers that clients see as alive.
fn visible_brokers(health: &Health, now: Instant) -> Vec<i32> {
    let published = health.shown(&image(&[0, 1, 2]), now);
    (0..3).filter(|id| published.live_broker(*id).is_some()).collect()
}

fn listed(health: &Health, now: Instant) -> [bool; 3] {
    [0, 1, 2].map(|id| health.is_listed(id, now))
}

#[test]
fn disconnected_broker_is_briefly_shown_as_down() {
    let now = Instant::now();
    let mut health = health(&[0, 1, 2], now);
    assert_eq!(visible_brokers(&health, now), [0, 1, 2]);
    [1, 2, 7].iter().for_each(|id| health.on_hang_up(*id, now));
    assert_eq!(visible_brokers(&health, now), [0]);
    health.on_leader_connected(2);
    assert_eq!(visible_brokers(&health, now), [0, 2]);
    assert_eq!(health.elections(now), [(1, now + ELECTION_WAIT), (7, now + ELECTION_WAIT)]);
    assert_eq!(visible_brokers(&health, now + REPORTED_DOWN_TIME), [0, 1, 2], "the image applies again");
}

#[test]
fn election_wait_starts_at_the_first_disconnect() {
    let mut now = Instant::now();
    let mut health = health(&[0, 1, 2], now);
    for _ in 0..6 {
        health.on_hang_up(1, now);
        now += ELECTION_WAIT / 5;
    }
    assert_eq!((visible_brokers(&health, now), health.elections(now)), (vec![0, 2], vec![]));
    now += STAY_LISTED_TIME;
    health.on_hang_up(1, now);
    assert_eq!(health.elections(now), [(1, now + ELECTION_WAIT)]);
}

#[test]
fn disconnected_broker_stays_listed() {
    let now = Instant::now();
    let mut health = health(&[0, 1, 2], now);
    health.on_hang_up(1, now);
    assert_eq!(listed(&health, now), [false, true, false]);
    assert!(!health.is_listed(1, now + STAY_LISTED_TIME));
}

#[test]
fn down_broker_stays_listed_briefly_even_if_not_a_leader() {
    let now = Instant::now();
    let mut health = health(&[0, 1], now);
    health.on_image(&image(&[0]), now);
    health.on_image(&image(&[0]), now + STAY_LISTED_TIME / 2);
    assert_eq!(listed(&health, now + STAY_LISTED_TIME / 2), [false, true, false], "2 was down before");
    assert_eq!(listed(&health, now + STAY_LISTED_TIME), [false; 3]);
    health.on_image(&image(&[0, 1]), now);
    assert_eq!(listed(&health, now), [false; 3], "the image lists it");
}

#[test]
fn follower_is_silent_from_timeout_until_its_next_frame() {
    let (mut health, both) = (health(&[0, 1, 2], Instant::now()), [1, 2].into());
    for _ in 0..3 {
        health.on_round(&both, ROUND, SILENCE);
        health.on_follower_frame(1);
    }
    assert_eq!(health.peer_health(2, &key(0)), PeerHealth::Well);
    health.on_round(&both, ROUND, SILENCE);
    let never_heard = PeerHealth::Silent { patience_ms: 2_000, unheard_ms: 2_000 };
    assert_eq!(health.peer_health(2, &key(0)), never_heard);
    assert_eq!(health.peer_health(1, &key(0)), PeerHealth::Well);
    health.keeps_silent_followers_in_isr = true;
    assert_eq!(health.peer_health(2, &key(0)), PeerHealth::Well);
    health.keeps_silent_followers_in_isr = false;
    health.on_follower_frame(2);
    health.on_round(&both, ROUND, SILENCE);
    assert_eq!(health.peer_health(2, &key(0)), PeerHealth::Well);
    for _ in 0..3 {
        health.on_round(&both, ROUND, SILENCE);
    }
    let fell_silent = PeerHealth::Silent { patience_ms: 2_000, unheard_ms: 1_000 };
    assert_eq!(health.peer_health(2, &key(0)), fell_silent);
    health.on_session_closed(2);
    health.on_round(&both, ROUND, SILENCE);
    assert_eq!(health.peer_health(2, &key(0)), never_heard);
}

#[test]
fn follower_with_nothing_to_fetch_is_not_silent() {
    let mut health = health(&[0, 1, 2], Instant::now());
    let mut rounds = |expected: &[i32], count: usize| {
        let expected = expected.iter().copied().collect();
        (0..count).for_each(|_| health.on_round(&expected, ROUND, SILENCE));
        health.peer_health(1, &key(0)) == PeerHealth::Well
    };
    assert!(rounds(&[], 9) && rounds(&[1], 3), "the timer starts when it begins to follow");
    assert!(rounds(&[2], 1) && rounds(&[1], 3), "and restarts after a gap");
    assert!(!rounds(&[1], 1));
}

#[test]
fn broker_counts_as_dead_for_its_offline_partitions() {
    let now = Instant::now();
    let mut image = image(&[1, 2]).as_ref().clone();
    image.brokers.get_mut(&2).unwrap().offline = Arc::new(Offline::named([key(3)].into()));
    let mut health = Health::default();
    health.on_image(&image, now);
    assert!(health.requires_isr_removals());
    assert_eq!(health.peer_health(2, &key(3)), PeerHealth::Dead);
    assert_eq!(health.peer_health(2, &key(4)), PeerHealth::Well);
    assert_eq!(health.peer_health(3, &key(4)), PeerHealth::Dead, "there is no such broker");
}

#[test]
fn operator_gets_time_to_remove_dead_brokers() {
    let begun = Instant::now();
    let mut health = health(&[1, 2], begun);
    health.expire_operator_grace(begun + OPERATOR_GRACE);
    assert!(health.requires_isr_removals(), "0 was down from the beginning");
    assert!(
        health.on_no_process(1, &led_by(1, &[1, 2]), begun)
            && !health.on_no_process(1, &led_by(1, &[1, 2]), begun)
    );
    assert_eq!(health.peer_health(1, &key(0)), PeerHealth::Well);
    let due = health.next_due().unwrap();
    assert_eq!(due, begun + OPERATOR_GRACE);
    health.expire_operator_grace(due);
    assert_eq!((health.peer_health(1, &key(0)), health.next_due()), (PeerHealth::Dead, None));
    // If the broker reconnects and then dies again, the operator gets a new grace period to react.
    assert!(health.on_follower_connected(1, due));
    health.on_no_process(1, &led_by(1, &[1, 2]), due);
    assert_eq!(health.peer_health(1, &key(0)), PeerHealth::Well);
}

#[test]
fn dead_broker_cannot_rejoin_an_isr_during_the_grace_period() {
    let now = Instant::now();
    let mut health = health(&[0, 1, 2], now);
    let inside_and_outside = |health: &Health| {
        ["1.00000002-0,2.00000003-0", "2.00000003-0"].map(|isr| {
            let state = format!("replicas=1,2 leader=2 leaderEpoch=5 partitionEpoch=7 isr={isr} elr=");
            health.health_for_isr(1, &key(0), &state.parse().unwrap())
        })
    };
    health.on_no_process(1, &led_by(2, &[0, 1, 2]), now);
    assert_eq!(inside_and_outside(&health), [PeerHealth::Well, PeerHealth::Dead]);
    health.on_follower_connected(1, now);
    assert_eq!(inside_and_outside(&health), [PeerHealth::Well; 2]);
}

#[test]
fn dead_broker_removed_from_cluster_gets_no_grace_period() {
    let now = Instant::now();
    let mut health = health(&[1, 2], now);
    health.on_no_process(1, &image(&[1, 2]), now);
    health.on_image(&ClusterImage::default(), now);
    health.expire_operator_grace(now + OPERATOR_GRACE);
    assert_eq!(health.next_due(), None);
    assert_eq!([1, 2].map(|id| health.peer_health(id, &key(0))), [PeerHealth::Dead; 2]);
}

#[test]
fn leader_removes_dead_broker_soon_after_elections() {
    let begun = Instant::now();
    let mut health = health(&[0, 1, 2], begun);
    health.on_no_process(1, &led_by(1, &[0, 1, 2]), begun);
    health.on_image(&led_by(1, &[0, 1, 2]), begun);
    assert_eq!(health.next_due(), Some(begun + OPERATOR_GRACE), "others are to be elected yet");
    let elected = begun + POST_ELECTION_GRACE;
    health.on_image(&led_by(2, &[0, 1, 2]), elected);
    health.on_image(&led_by(2, &[0, 2]), elected + POST_ELECTION_GRACE / 2);
    assert_eq!(health.next_due(), Some(elected + POST_ELECTION_GRACE));
    health.expire_operator_grace(elected + POST_ELECTION_GRACE);
    assert_eq!(health.peer_health(1, &key(0)), PeerHealth::Dead);
}

#[test]
fn elections_that_were_seen_before_the_death_count() {
    let begun = Instant::now();
    let mut health = health(&[0, 1, 2], begun);
    health.on_no_process(1, &led_by(2, &[0, 1, 2]), begun);
    assert_eq!(health.next_due(), Some(begun + POST_ELECTION_GRACE));
}

#[test]
fn many_leaders_wait_longer_unless_the_operator_has_written() {
    for (leaders, grace_ms) in [(2, 50), (4, 250), (66, 1_000)] {
        let mut image = led_by(2, &[0, 1, 2]).as_ref().clone();
        let mut topic = image.topics.values().next().unwrap().as_ref().clone();
        let state = |id| {
            let isr = format!("1.00000002-0,{id}.00000003-0");
            format!("replicas=1,{id} leader={id} leaderEpoch=5 partitionEpoch=7 isr={isr} elr=")
        };
        topic.partitions = (2..2 + leaders).map(|id| Some(state(id).parse().unwrap())).collect();
        image.put_topic(Arc::new(topic));
        let begun = Instant::now();
        let mut health = health(&[0, 1, 2], begun);
        health.on_no_process(1, &image, begun);
        health.on_image(&image, begun + POST_ELECTION_GRACE / 2);
        assert_eq!(health.next_due(), Some(begun + Duration::from_millis(grace_ms)));

        health.on_follower_connected(1, begun);
        health.on_no_process(1, &led_by(1, &[0, 1, 2]), begun);
        health.on_image(&image, begun);
        assert_eq!(health.next_due(), Some(begun + POST_ELECTION_GRACE));
    }
}

#[test]
fn grace_period_restarts_only_while_elections_make_progress() {
    let (begun, all) = (Instant::now(), [0, 1, 2]);
    let mut health = health(&all, begun);
    health.on_no_process(1, &many_led_by(ELECTIONS_PER_GRACE + 1, 1, &all), begun);
    assert_eq!(health.next_due(), Some(begun + OPERATOR_GRACE * 2));
    let progress = begun + OPERATOR_GRACE * 3 / 2;
    health.on_image(&many_led_by(5, 1, &all), progress);
    health.on_image(&many_led_by(5, 1, &all), progress + OPERATOR_GRACE / 2);
    assert_eq!(health.next_due(), Some(progress + OPERATOR_GRACE));
}

#[test]
fn brokers_that_fail_together_are_removed_together_without_an_operator() {
    let (begun, image) = (Instant::now(), led_by(1, &[0, 1, 2]));
    let mut health = health(&[0, 1, 2], begun);
    health.on_no_process(1, &image, begun);
    health.on_no_process(2, &image, begun);
    let after = |mut health: Health, time: Duration| {
        health.expire_operator_grace(begun + time);
        [1, 2].map(|id| health.peer_health(id, &key(0)))
    };
    assert_eq!(after(health.clone(), POST_ELECTION_GRACE), [PeerHealth::Well; 2], "1 needs a successor");
    assert_eq!(after(health.clone(), OPERATOR_GRACE), [PeerHealth::Dead; 2]);
    health.on_follower_connected(1, begun);
    assert_eq!(after(health, POST_ELECTION_GRACE), [PeerHealth::Well, PeerHealth::Dead]);
}
