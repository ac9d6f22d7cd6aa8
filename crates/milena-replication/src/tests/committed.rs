use super::world::*;
use crate::{Conditions, Dispute, FollowerStep, LeaderResponse, Learned, Replica, Source};

/// Applies a state, given as leader, both epochs, ISR and ELR, to a replica with `end` committed records.
fn learn(
    replica: &mut Replica,
    end: i64,
    (leader, epoch, change, isr, elr): (i32, i32, i32, &[&str], &str),
) -> Learned {
    let isr = isr.join(",");
    let text = format!(
        "replicas=0,1,2 leader={leader} leaderEpoch={epoch} partitionEpoch={change} isr={isr} elr={elr}"
    );
    replica.learn(&state(&text), Source::Store, Conditions { high_watermark: end, ..conditions(end) })
}

#[test]
fn follower_gives_up_committed_records_only_if_an_election_may_have_lost_them() {
    let cases = [
        ("no election", (0, 3, 9, &[ME][..], ""), false),
        ("clean election", (0, 4, 7, &[ME], ""), false),
        ("missed elections, but in the ELR", (0, 9, 20, &[ME], B), false),
        ("unclean election", (2, 4, 7, &[C], ""), true),
        ("recovery election", (0, 4, 7, &["0.0000000a-2"], ""), true),
        ("missed elections", (0, 9, 20, &[ME], ""), true),
    ];
    for (name, last, truncates) in cases {
        let mut replica = Replica::new(member(B), -1, false);
        for state in [(0, 3, 5, &[ME, B][..], ""), (0, 3, 6, &[ME], ""), last] {
            learn(&mut replica, 10, state);
        }
        let follower = replica.follower_mut().unwrap();
        let (fetch, response) =
            (follower.next_fetch(&log()), LeaderResponse::Diverging { epoch: 1, end_offset: 4 });
        let expected = if truncates { FollowerStep::Truncate(4) } else { FollowerStep::Ignore };
        assert_eq!(follower.apply_response(&fetch, &response, &log()), expected, "{name}");
        assert_eq!(replica.dispute().is_none(), truncates, "{name}");
    }
}

/// Returns whether a leader with 4 records tells a follower with 10 to truncate.
fn orders_truncation(leader: &mut Replica, follower: &str, committed: i64) -> bool {
    let served = leader.fetch_with_committed(&fetch(follower, 10), committed, &FakeLog::of(&[1; 4]), 0);
    matches!(served.answer, LeaderResponse::Diverging { .. })
}

#[test]
fn incomplete_leader_resigns_until_it_has_the_records() {
    let mut replica = Replica::new(member(ME), -1, false);
    learn(&mut replica, 4, (0, 3, 5, &[ME, B], ""));
    assert!(orders_truncation(&mut replica, B, 4));
    assert!(!orders_truncation(&mut replica, B, 5));
    assert_eq!(learn(&mut replica, 4, (0, 4, 6, &[ME, B], "")), Learned::Idles);
    learn(&mut replica, 4, (1, 5, 7, &[B], ME));
    replica.accepted(9, 4);
    replica.accepted(9, 10);
    assert!(replica.is_incomplete());
    replica.accepted(10, 10);
    assert_eq!(learn(&mut replica, 10, (0, 6, 8, &[ME], B)), Learned::Leads);
}

#[test]
fn leader_with_newer_records_at_committed_offsets_resigns() {
    let mut replica = Replica::new(member(ME), -1, false);
    learn(&mut replica, 4, (0, 3, 5, &[ME, B], ""));
    let fetch = crate::FollowerFetch { last_epoch: 1, ..fetch(B, 3) };
    for (committed, resigns) in [(2, false), (3, true)] {
        replica.fetch_with_committed(&fetch, committed, &FakeLog::of(&[1, 1, 2, 2]), 0);
        assert_eq!(replica.is_incomplete(), resigns);
    }
}

#[test]
fn out_of_sync_replica_waits_until_a_member_confirms_the_leader_or_none_is_left() {
    let ends: [fn(&mut Replica); 2] = [
        |leader| assert!(orders_truncation(leader, B, 4)),
        |leader| assert_ne!(learn(leader, 4, (0, 3, 6, &[ME], "")), Learned::Refused),
    ];
    for end in ends {
        let mut replica = Replica::new(member(ME), -1, false);
        learn(&mut replica, 4, (0, 3, 5, &[ME], B));
        assert!(!orders_truncation(&mut replica, C, 10));
        assert_eq!(replica.dispute(), Some(Dispute::Undecided { follower: 2, committed: 10 }));
        end(&mut replica);
        assert!(orders_truncation(&mut replica, C, 10));
        assert_eq!(replica.dispute(), None);
    }
}
