use super::*;

const MINUTES_3: i64 = 180_000;

fn cache(sessions: usize, partitions: usize) -> SessionCache {
    SessionCache::new(CacheLimits { sessions, partitions }, Counter::default())
}

fn session(size: i32) -> Session {
    use crate::fetch::{PartitionParams, TopicKey};
    let mut session = Session::default();
    let wanted = PartitionParams { offset: 0, max_bytes: 1, leader_epoch: -1, last_fetched_epoch: -1 };
    for index in 0..size {
        session.put(&TopicKey::Name("t".into()), index, wanted);
    }
    session
}

fn admit(cache: &SessionCache, size: i32, now_ms: i64) -> i32 {
    cache.admit(&mut session(size), false, now_ms)
}

#[test]
fn session_count_is_limited() {
    let cache = cache(10, 1_000);
    let ids: Vec<i32> = (0..10).map(|_| admit(&cache, 5, 0)).collect();
    assert!(ids.iter().all(|id| *id > 0 && cache.get(*id).is_some()));
    assert_eq!(admit(&cache, 500, 1), 0, "all others are young");
    assert_eq!(cache.size(), (10, 50));
    cache.remove(ids[3]);
    assert_eq!(cache.size(), (9, 45));
    assert!(admit(&cache, 5, 1) > 0);
    assert_eq!(admit(&super::tests::cache(0, 10), 1, 0), 0, "no slots");
}

#[test]
fn partitions_of_all_sessions_are_limited() {
    let cache = cache(10, 100);
    let id = admit(&cache, 60, 0);
    assert_eq!(admit(&cache, 60, 0), 0);
    assert!(admit(&cache, 40, 0) > 0);
    let kept = cache.get(id).unwrap();
    assert!(cache.touch(&kept, 60, 1));
    assert!(!cache.touch(&kept, 61, 1), "grown beyond the limit: ended");
    assert!(cache.get(id).is_none());
    assert_eq!(cache.size(), (1, 40));
    assert!(!cache.touch(&kept, 1, 2), "it stays ended");
    assert_eq!(cache.size(), (1, 40));
}

#[test]
fn idle_or_old_and_smaller_sessions_are_evicted() {
    let (young, old) = (MINUTES_3, 0);
    let now = MINUTES_3 + 1;
    let age = |size, id, created_ms, used_ms| Age { size, id, created_ms, used_ms };
    let cases = [
        ("unused for long", vec![age(99, 7, old, old), age(1, 8, old, now)], 1, Some(7)),
        ("young and in use", vec![age(1, 7, young, now)], 99, None),
        ("old, in use, smaller", vec![age(1, 7, old, now)], 2, Some(7)),
        ("old, in use, as large", vec![age(2, 7, old, now)], 2, None),
        ("the smallest", vec![age(9, 8, old, now), age(3, 9, old, now)], 50, Some(9)),
    ];
    for (what, ages, size, gone) in cases {
        assert_eq!(evictable(&ages, size, now), gone, "{what}");
    }
}

#[test]
fn epoch_wraps_to_one() {
    assert_eq!(next_epoch(0), 1);
    assert_eq!(next_epoch(i32::MAX), 1);
}

#[test]
fn evictions_are_counted() {
    let evictions = Counter::default();
    let cache = SessionCache::new(CacheLimits { sessions: 1, partitions: 100 }, evictions.clone());
    let consumer = admit(&cache, 5, 0);
    assert_eq!(admit(&cache, 500, 0), 0, "a session above the partition limit evicts nothing");
    assert_eq!(evictions.get(), 0);
    assert!(admit(&cache, 6, 1 + MINUTES_3) > 0);
    assert!(cache.get(consumer).is_none());
    assert_eq!((evictions.get(), cache.size()), (1, (1, 6)));
}

#[test]
fn idle_sessions_give_up_their_partitions() {
    let cache = cache(10, 100);
    admit(&cache, 100, 0);
    assert!(admit(&cache, 60, MINUTES_3) > 0);
    assert_eq!(cache.size(), (1, 60));
}
