//! Members are written as `state epoch assigned revoking`, for one topic. `-` means no partitions.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{Fenced, Step};
use crate::groups::log::{CurrentAssignment, HeldPartitions, MemberState, Partitions};

const TOPIC: Uuid = Uuid::from_u128(1);

const STATES: [(&str, MemberState); 4] = [
    ("stable", MemberState::Stable),
    ("unrevoked", MemberState::UnrevokedPartitions),
    ("unreleased", MemberState::UnreleasedPartitions),
    ("unknown", MemberState::Unknown),
];

fn numbers(text: &str) -> BTreeSet<i32> {
    text.split(',').filter(|number| *number != "-").map(|number| number.parse().unwrap()).collect()
}

fn partitions(text: &str) -> Partitions {
    [(TOPIC, numbers(text))].into_iter().filter(|(_, numbers)| !numbers.is_empty()).collect()
}

fn held(text: &str) -> HeldPartitions {
    let since = |(id, numbers): (Uuid, BTreeSet<i32>)| (id, numbers.into_iter().map(|n| (n, 1)).collect());
    partitions(text).into_iter().map(since).collect()
}

fn member(text: &str) -> CurrentAssignment {
    let fields: Vec<&str> = text.split(' ').collect();
    CurrentAssignment {
        epoch: fields[1].parse().unwrap(),
        previous_epoch: 0,
        state: STATES.iter().find(|(name, _)| *name == fields[0]).unwrap().1,
        assigned: held(fields[2]),
        revoking: held(fields[3]),
    }
}

fn show(member: &CurrentAssignment) -> String {
    let list = |partitions: &HeldPartitions| {
        let numbers: Vec<String> =
            partitions.values().flat_map(|numbers| numbers.keys()).map(i32::to_string).collect();
        if numbers.is_empty() { "-".to_owned() } else { numbers.join(",") }
    };
    let state = STATES.iter().find(|(_, state)| *state == member.state).unwrap().0;
    format!("{state} {} {} {}", member.epoch, list(&member.assigned), list(&member.revoking))
}

/// Reconciles toward `target` in epoch 11, while other members own `others` and the member reports `owned`.
fn next(before: &str, target: &str, others: &str, owned: Option<&str>, changed: Option<bool>) -> String {
    let before = member(before);
    let (target, owned, others) = (partitions(target), owned.map(partitions), numbers(others));
    let step = Step {
        target_epoch: 11,
        target: &target,
        owned: owned.as_ref(),
        is_subscribed: &|_| changed != Some(false),
        is_held: &|id, number| others.contains(&number) || super::holds(&before.revoking, id, number),
        subscription_changed: changed.is_some(),
    };
    match step.take(&before) {
        Ok(next) => next.map_or("same".to_owned(), |next| show(&next)),
        Err(Fenced) => "fenced".to_owned(),
    }
}

#[test]
fn member_reconciles_toward_target() {
    for (before, target, others, owned, expected) in [
        // A stable member in the target epoch does not change.
        ("stable 11 1,2 -", "1,2", "-", None, "same"),
        // A new epoch with the same partitions, more partitions, or none.
        ("stable 10 1,2 -", "1,2", "-", None, "stable 11 1,2 -"),
        ("stable 10 1,2 -", "1,2,3", "-", None, "stable 11 1,2,3 -"),
        ("stable 10 - -", "-", "-", None, "stable 11 - -"),
        // Free partitions are assigned immediately, and partitions that others own follow later.
        ("stable 10 1 -", "1,2,3", "3", None, "unreleased 11 1,2 -"),
        ("stable 10 1 -", "1,3", "3", None, "unreleased 11 1 -"),
        ("unreleased 11 1 -", "1,3", "3", None, "same"),
        ("unreleased 11 1 -", "1,3", "-", None, "stable 11 1,3 -"),
        // Until the member confirms a revocation, it keeps its epoch and gets no new partitions.
        ("stable 10 1,2 -", "2,3", "-", None, "unrevoked 10 2 1"),
        ("unrevoked 10 2 1", "2,3", "-", None, "same"),
        ("unrevoked 10 2 1", "2,3", "-", Some("1,2"), "same"),
        ("unrevoked 10 2 1", "2,3", "-", Some("2"), "stable 11 2,3 -"),
        ("unrevoked 10 2 1", "2,3", "3", Some("2"), "unreleased 11 2 -"),
        // The target changed during a revocation: the member revokes more, or gets a revoked partition back.
        ("unrevoked 9 2,3 1", "3", "-", Some("2,3"), "unrevoked 10 3 2"),
        ("unrevoked 10 2 1", "1,2", "-", Some("2"), "stable 11 1,2 -"),
        // A rejoining member owns nothing, so it has nothing to revoke.
        ("stable 10 1,2 -", "2,3", "-", Some("-"), "stable 11 2,3 -"),
        // The member's stored state is unknown, because a later Kafka version wrote it. The member is fenced
        // unless it reports that it owns no partitions.
        ("unknown 10 1,2 3", "1,2", "-", Some("1"), "fenced"),
        ("unknown 10 1,2 3", "1,2", "-", None, "fenced"),
        ("unknown 10 1,2 3", "1,2", "-", Some("-"), "stable 11 1,2 -"),
    ] {
        assert_eq!(
            next(before, target, others, owned, None),
            expected,
            "{before} to {target}, owns {owned:?}"
        );
    }
}

#[test]
fn unsubscribed_topics_are_revoked_immediately() {
    for (before, target, owned, expected) in [
        ("stable 11 1,2 -", "1,2", None, "unrevoked 11 - 1,2"),
        ("stable 11 1,2 -", "1,2", Some("-"), "stable 11 - -"),
        ("stable 10 1,2 -", "1,2", None, "unrevoked 10 - 1,2"),
        ("unrevoked 10 2 1", "1,2", None, "unrevoked 10 - 1,2"),
        ("unrevoked 11 - 1,2", "1,2", Some("-"), "stable 11 - -"),
    ] {
        assert_eq!(next(before, target, "-", owned, Some(false)), expected, "{before}, owns {owned:?}");
    }
    assert_eq!(next("stable 11 1,2 -", "1,2", "-", None, Some(true)), "same", "still subscribed to this one");
}

#[test]
fn partition_keeps_its_assignment_epoch() {
    let (before, target) = (member("stable 10 1 -"), partitions("1,2"));
    let step = Step {
        target_epoch: 11,
        target: &target,
        owned: None,
        is_subscribed: &|_| true,
        is_held: &|_, _| false,
        subscription_changed: false,
    };
    let next = step.take(&before).unwrap().unwrap();
    assert_eq!(next.assigned, [(TOPIC, [(1, 1), (2, 11)].into())].into());
    assert_eq!((next.epoch, next.previous_epoch), (11, 10));
}
