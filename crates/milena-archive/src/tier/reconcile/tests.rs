//! Safety rules 16, 20 and 22 as tables: named cases, and every combination of observations in a small partition.
//!
//! A history such as `"1122"` has one digit per record, which is the record's leader epoch. The new leader's epoch
//! is 3.

use std::{collections::HashSet, mem::discriminant};

use milena_crds::partition::{RemoteData, RemoteState};
use milena_storage::{EpochEntry, LogConfig, TierConfig};
use uuid::Uuid;

use super::{
    decision::{Action, Draft, Edit, Need, Observed, Refusal, Replica, Stop, decide},
    missing_manifest::{self, Step},
};
use crate::{
    bucket::{BucketError, Entry},
    layout::{ObjectId, PartitionFolder},
    manifest::{Manifest, Segment},
    tier::{HistoryEnd, Policy, RemoteTracker, TierError, lineage},
};

const EPOCH: i32 = 3;
const TAKEOVER: Uuid = Uuid::from_u128(22);
const NOT_OWNER: BucketError = BucketError::Denied(String::new());
const PRESENT: RemoteData = RemoteData::Present { since: 0 };
const DISCARDED: RemoteData = RemoteData::Discarded { leader_epoch: EPOCH };
const BOTH: [bool; 2] = [false, true];

fn policy(is_compacted: bool) -> Policy {
    Policy {
        log: LogConfig { cleanup_compact: is_compacted, ..LogConfig::default() },
        tier: TierConfig {
            enabled: true,
            copy_disabled: false,
            delete_on_disable: false,
            local_retention_ms: -1,
            local_retention_bytes: -1,
            copy_lag_ms: 0,
            copy_lag_bytes: -1,
        },
        all_read_bucket: true,
        shorten_to: None,
        delete_delay_ms: 0,
        moments_ms: 0,
        copies_borrowed: false,
        cleaner: None,
        now_ms: 0,
    }
}

fn remote(data: RemoteData) -> RemoteTracker {
    let mut remote = RemoteTracker::default();
    remote.observe(Some(RemoteState { version: 2, data }));
    remote
}

fn records(history: &str) -> impl Iterator<Item = (i64, i32)> {
    (0..).zip(history.bytes().map(|digit| i32::from(digit - b'0')))
}

/// Returns a manifest with the records of `history` from offset `start` on, written in leader epoch `writer`.
fn manifest(history: &str, start: i64, writer: i32) -> Manifest {
    let mut manifest = Manifest::empty(0);
    (manifest.leader_epoch, manifest.remote_version) = (writer, 1);
    for (start, leader_epoch) in records(history) {
        let id = ObjectId { first_offset: start, leader_epoch, random: 0, is_tail: false };
        let (bytes, index_bytes, producer_bytes, newest_ms, copied_ms, origin) = Default::default();
        let segment = Segment {
            id,
            start,
            end: start + 1,
            bytes,
            index_bytes,
            producer_bytes,
            newest_ms,
            copied_ms,
            origin,
        };
        manifest.push(segment, &[(leader_epoch, start)]);
    }
    manifest.raise_start(start, 0);
    manifest
}

/// Returns a replica whose log has the records of `history` from offset `start` on.
fn log(history: &str, start: i64) -> Replica {
    let mut epochs: Vec<_> =
        records(history).map(|(start_offset, epoch)| EpochEntry { epoch, start_offset }).collect();
    epochs.dedup_by_key(|entry| entry.epoch);
    Replica { log: start..history.len().try_into().unwrap(), epochs, ..Replica::default() }
}

fn epoch_at(replica: &Replica, offset: i64) -> Option<i32> {
    replica.epochs.iter().rfind(|entry| entry.start_offset <= offset).map(|entry| entry.epoch)
}

/// One complete decision, with the observations that it asked for.
#[derive(Debug)]
struct Run<'a> {
    seen: &'a Observed<'a>,
    needs: &'a [Need],
    result: Result<Vec<Action>, Refusal>,
}

impl Run<'_> {
    fn edits(&self) -> &[Edit] {
        if let Some(Need::Draft(edits)) = self.needs.last() { edits } else { &[] }
    }
}

/// Meets each need with every possible observation, and visits each resulting decision.
fn explore(seen: &Observed<'_>, needs: &[Need], replicas: &[Replica], visit: &mut dyn FnMut(Run<'_>)) {
    let need = match decide(seen) {
        Ok(actions) => return visit(Run { seen, needs, result: Ok(actions) }),
        Err(Stop::Refuse(refusal)) => return visit(Run { seen, needs, result: Err(refusal) }),
        Err(Stop::Observe(need)) => need,
    };
    assert!(needs.iter().all(|met| discriminant(met) != discriminant(&need)), "{need:?} is asked for twice");
    let needs = [needs, std::slice::from_ref(&need)].concat();
    let mut next = |observe: &dyn Fn(&mut Observed<'_>)| {
        let mut seen = seen.clone();
        observe(&mut seen);
        explore(&seen, &needs, replicas, visit);
    };
    match need {
        Need::Ownership => {
            next(&|seen| seen.ownership = Some(Ok(())));
            next(&|seen| seen.ownership = Some(Err(NOT_OWNER)));
        }
        Need::Replica => {
            // Only a fenced cluster can share its history.
            let is_fenced = matches!(seen.ownership, Some(Err(_)));
            for replica in replicas.iter().filter(|replica| is_fenced || !replica.shares_history) {
                next(&|seen| seen.replica = Some(replica.clone()));
            }
        }
        Need::Expiry => BOTH.into_iter().for_each(|expired| next(&|seen| seen.has_expired = Some(expired))),
        Need::MatchingEnd(range) => {
            (range.start..=range.end).for_each(|end| next(&|seen| seen.matching_end = Some(end)));
        }
        Need::Draft(edits) => {
            let (mut manifest, replica) = (seen.manifest.clone(), seen.replica.as_ref().unwrap());
            edits.iter().for_each(|edit| edit.apply(&mut manifest, |at| epoch_at(replica, at), seen.policy));
            for must_convert in BOTH {
                next(&|seen| seen.draft = Some(Draft { manifest: manifest.clone(), must_convert }));
            }
        }
    }
}

#[test]
fn named_reconciliations() {
    use {Action::*, Refusal::*};
    let held = |log| Replica { is_held: true, ..log };
    let shared = |log| Replica { shares_history: true, ..log };
    let foreign = |log| Replica { takeover: Some(TAKEOVER), ..log };
    let with = |data, log| Replica { remote: remote(data), ..log };
    let empties =
        |log: std::ops::Range<i64>| vec![Write, VerifyObjects(log.clone()), EmptyLog { log_end: log.end }];
    let then_marks = |actions| [actions, vec![MarkCompared(TAKEOVER)]].concat();
    let not_owner = |shared_end| Err(NotOwner { error: NOT_OWNER, shared_end });
    #[derive(Clone, Copy, PartialEq)]
    enum And {
        Nothing,
        NoManifest,
        OtherOwner,
        Expired,
        MatchesTo(i64),
        CompactedMatchesTo(i64),
    }
    use And::*;

    // Name; manifest (history, start, writer); log; other observations; the draft's end offset and the actions.
    #[rustfmt::skip]
    let cases = [
        ("16: later leader",          ("11", 0, 4),  log("11", 0),                  Nothing,    Err(Fenced(4))),
        ("16: earlier leader",        ("11", 0, 2),  log("111", 0),                 Nothing,    Ok((2, vec![ServeEarly, Write]))),
        ("16: own manifest",          ("11", 0, 3),  log("111", 0),                 Nothing,    Ok((2, vec![ServeEarly, AwaitOwnership]))),
        ("16: nothing to fence",      ("", 0, -1),   log("11", 0),                  NoManifest, Ok((0, vec![ServeEarly]))),
        ("20: rebuilt manifest",      ("", 0, -1),   with(PRESENT, log("11", 0)),   NoManifest, Ok((0, vec![ServeEarly, Write]))),
        ("20: held complete log",     ("11", 0, 2),  held(log("111", 0)),           Nothing,    Ok((2, vec![ServeEarly, ReleaseEarly, Write]))),
        ("20: new disk",              ("11", 0, 2),  held(log("", 0)),              Nothing,    Ok((2, empties(0..0)))),
        ("20: shorter log",           ("111", 0, 2), log("1", 0),                   Nothing,    Ok((3, empties(0..1)))),
        ("20: longer but older log",  ("12", 0, 2),  held(log("111", 0)),           Nothing,    Ok((2, empties(0..3)))),
        ("20: same, but has served",  ("12", 0, 2),  log("111", 0),                 Nothing,    Ok((1, vec![Write]))),
        ("20: producers have written",("111", 0, 2), log("13", 0),                  Nothing,    Ok((1, vec![Write]))),
        ("20: outdated manifest",     ("1", 0, 2),   with(PRESENT, log("111", 2)),  Nothing,    Err(Outdated { local_start: 2 })),
        ("20: discarded records",     ("111", 0, 2), with(DISCARDED, log("1", 0)),  Nothing,    Ok((0, vec![Write]))),
        ("22: unrelated owner",       ("111", 0, 2), log("111", 2),                 OtherOwner, not_owner(None)),
        ("22: a clone is the owner",  ("111", 0, 2), shared(log("111", 2)),         OtherOwner, not_owner(Some(2))),
        ("22: same batches",          ("11", 0, 2),  foreign(log("111", 0)),        MatchesTo(2), Ok((2, vec![Write]))),
        ("22: other batches",         ("111", 0, 2), foreign(log("11", 0)),         MatchesTo(1), Ok((1, vec![Write]))),
        ("22: log is a prefix",       ("111", 0, 2), foreign(log("11", 0)),         MatchesTo(2), Ok((3, then_marks(empties(0..2))))),
        ("22: nothing to compare",    ("111", 2, 2), foreign(log("1", 0)),          Nothing,    Err(NoCommonRecords)),
        ("22: same, but has expired", ("111", 2, 2), foreign(log("1", 0)),          Expired,    Ok((3, then_marks(empties(0..1))))),
        ("22: compacted shorter log", ("111", 0, 2), foreign(log("11", 0)),         CompactedMatchesTo(1), Err(CompactedDifferently)),
        ("22: compacted whole log",   ("11", 0, 2),  foreign(log("11", 0)),         CompactedMatchesTo(1), Ok((0, vec![Write]))),
    ];
    for (name, (history, start, writer), replica, and, expected) in cases {
        let (found, policy) =
            (manifest(history, start, writer), policy(matches!(and, CompactedMatchesTo(_))));
        let seen = Observed {
            ownership: Some(if and == OtherOwner { Err(NOT_OWNER) } else { Ok(()) }),
            replica: Some(replica),
            has_expired: Some(and == Expired),
            matching_end: if let MatchesTo(end) | CompactedMatchesTo(end) = and { Some(end) } else { None },
            ..Observed::new(EPOCH, &policy, &found, and != NoManifest)
        };
        let mut results = Vec::new();
        explore(&seen, &[], &[], &mut |Run { seen, result, .. }| {
            if seen.draft.as_ref().is_none_or(|draft| !draft.must_convert) {
                results.push(result.map(|actions| (seen.draft.as_ref().unwrap().manifest.end(), actions)));
            }
        });
        assert_eq!(results, [expected], "rule {name}");
    }
}

#[test]
fn every_reconciliation_keeps_rules_16_20_and_22() {
    let (replicas, mut reached) = (all_replicas(), HashSet::new());
    for (found, is_stored) in all_manifests() {
        for policy in BOTH.map(policy) {
            explore(&Observed::new(EPOCH, &policy, &found, is_stored), &[], &replicas, &mut |run| {
                check_rule_16(&run);
                check_rule_20(&run);
                check_rule_22(&run);
                if let (Ok(actions), Some(Draft { must_convert: true, .. })) = (&run.result, &run.seen.draft)
                {
                    assert!(actions.contains(&Action::Write), "is not converted to pages: {run:?}");
                }
                reached.extend(run.needs.iter().map(|need| Kind::Need(discriminant(need))));
                reached.extend(run.edits().iter().map(|edit| Kind::Edit(discriminant(edit))));
                match &run.result {
                    Ok(actions) => reached.extend(actions.iter().map(|one| Kind::Action(discriminant(one)))),
                    Err(refusal) => reached.extend([Kind::Refusal(discriminant(refusal))]),
                }
            });
        }
    }
    assert_eq!(reached.len(), 5 + 4 + 7 + 5, "some need, edit, action or refusal never occurred");

    #[derive(PartialEq, Eq, Hash)]
    enum Kind {
        Need(std::mem::Discriminant<Need>),
        Edit(std::mem::Discriminant<Edit>),
        Action(std::mem::Discriminant<Action>),
        Refusal(std::mem::Discriminant<Refusal>),
    }
}

/// Returns the manifests to enumerate, each with whether it is stored.
fn all_manifests() -> Vec<(Manifest, bool)> {
    let variants: [fn(&mut Manifest); 6] = [
        |_| {},
        |manifest| manifest.takeover = Some(TAKEOVER),
        |manifest| manifest.cleaned_to = manifest.end(),
        |manifest| manifest.baseline_end = Some(4),
        |manifest| manifest.remote_version = 0,
        |manifest| manifest.replaced_end = Some(3),
    ];
    let mut all =
        vec![(Manifest::empty(0), false), (Manifest::empty(2), false), (manifest("00", 0, -1), false)];
    for (history, start) in [("", 0), ("1", 0), ("111", 0), ("111", 2), ("111", 3), ("122", 0), ("122", 2)] {
        all.push((manifest(history, start, EPOCH + 1), true));
        for writer in [EPOCH - 1, EPOCH] {
            for change in variants {
                let mut manifest = manifest(history, start, writer);
                change(&mut manifest);
                all.push((manifest, true));
            }
        }
    }
    all
}

fn all_replicas() -> Vec<Replica> {
    let mut all: Vec<_> = ["", "1", "111", "1111", "12", "1222", "13", "1113"].map(|one| log(one, 0)).into();
    all.extend([log("11", 2), log("1111", 2), log("1111", 4), log("1222", 2), log("1113", 3)]);
    let mut vary = |changes: &[fn(&mut Replica)]| {
        let unchanged = all.clone();
        for change in changes {
            let mut changed = unchanged.clone();
            changed.iter_mut().for_each(change);
            all.extend(changed);
        }
    };
    vary(&[|one| one.is_held = true]);
    vary(&[|one| one.takeover = Some(TAKEOVER)]);
    vary(&[
        |one| one.remote = remote(PRESENT),
        |one| one.remote = remote(RemoteData::Present { since: 2 }),
        |one| (one.remote, one.is_mirrored) = (remote(PRESENT), true),
        |one| one.remote = remote(DISCARDED),
        |one| one.has_origin = true,
        |one| one.shares_history = true,
    ]);
    all
}

fn position(actions: &[Action], is_wanted: fn(&Action) -> bool) -> Option<usize> {
    actions.iter().position(is_wanted)
}

fn empties_log(action: &Action) -> bool {
    matches!(action, Action::EmptyLog { .. })
}

/// The manifest never changes to a lower leader epoch, and a new leader writes it before it changes anything else.
fn check_rule_16(run: &Run<'_>) {
    let Observed { manifest: found, is_stored, draft, .. } = run.seen;
    if matches!(run.result, Err(Refusal::Fenced(_))) {
        assert!(found.leader_epoch > EPOCH, "fenced without a later leader: {run:?}");
    }
    let (Ok(actions), Some(draft)) = (&run.result, draft) else { return };
    assert!(found.leader_epoch <= EPOCH, "continues after a later leader: {run:?}");
    if (*is_stored && found.leader_epoch < EPOCH) || draft.manifest != **found {
        let first = actions.iter().find(|one| !matches!(one, Action::ServeEarly | Action::ReleaseEarly));
        assert_eq!(first, Some(&Action::Write), "{run:?}");
    }
}

/// Returns whether a record between the manifest and the log must have been in the manifest (rule 18).
fn lacks_tiered_record(Run { seen, .. }: &Run<'_>) -> bool {
    let (found, replica) = (seen.manifest, seen.replica.as_ref().unwrap());
    let Some(RemoteData::Present { since }) = replica.remote.recorded().map(|state| state.data) else {
        return false;
    };
    let keeps_rule_18 = !replica.is_mirrored && found.remote_version > 0;
    let mut gap = found.end()..replica.log.start;
    // Retention may have deleted records from before tiering began, and a leader may have replaced records.
    let is_explained = |offset| offset < since || found.replaced_end.is_some_and(|end| offset < end);
    keeps_rule_18 && !found.segments.is_empty() && !gap.all(is_explained)
}

/// The more complete history survives, and the log continues the manifest afterward.
fn check_rule_20(run: &Run<'_>) {
    if matches!(run.result, Err(Refusal::Outdated { .. })) {
        assert!(lacks_tiered_record(run), "refuses a current manifest: {run:?}");
    }
    let Observed { manifest: found, replica: Some(replica), draft: Some(draft), .. } = run.seen else {
        return;
    };
    let (actions, next, log) = (run.result.as_ref().unwrap(), &draft.manifest, &replica.log);
    let emptied_at = position(actions, empties_log);
    let is_replaced = run.edits().iter().any(|edit| matches!(edit, Edit::ReplaceFrom(_)));
    let own = (epoch_at(replica, log.end - 1), log.end);
    let stored = (found.epoch_at(found.end() - 1), found.end());
    let agrees = |manifest: &Manifest| {
        let mut both = log.start.max(manifest.start)..log.end.min(manifest.end());
        both.all(|offset| epoch_at(replica, offset) == manifest.epoch_at(offset))
    };

    if let Some(at) = emptied_at {
        assert_eq!(next.segments, found.segments, "gives up both copies: {run:?}");
        assert_eq!(actions[at - 1], Action::VerifyObjects(log.clone()), "{run:?}");
        assert_eq!(actions[at], Action::EmptyLog { log_end: log.end }, "{run:?}");
        let has_appended = !log.is_empty() && own.0 == Some(EPOCH);
        assert!(replica.is_held || (!has_appended && log.end < next.end()), "drops served records: {run:?}");
    } else {
        assert!(next.end() <= log.end && agrees(next), "the log does not continue the manifest: {run:?}");
        assert!(!lacks_tiered_record(run), "accepts an outdated manifest: {run:?}");
    }
    if actions.contains(&Action::ServeEarly) || actions.contains(&Action::ReleaseEarly) {
        assert!(next == *found && emptied_at.is_none(), "serves records that are about to change: {run:?}");
    }
    if replica.remote.has_discarded(found) {
        assert!(next.segments.is_empty() && emptied_at.is_none(), "discarded records return: {run:?}");
    } else if !is_foreign(run) && !log.is_empty() && !found.segments.is_empty() {
        if replica.is_held && log.end > found.start {
            assert_eq!(emptied_at.is_some(), own < stored, "the less complete history wins: {run:?}");
        }
        if agrees(found) && log.end >= found.end() && log.start >= found.start {
            assert!(!is_replaced, "replaces records that the log continues: {run:?}");
        }
    }
    if is_replaced {
        let highest_end = found.replaced_end.max(Some(found.end()));
        assert_eq!(next.replaced_end, highest_end, "forgets which records were replaced: {run:?}");
        let mut retired = next.retired.iter().filter(|(id, _)| id.first_offset >= found.start);
        let is_baseline = found.baseline_end.is_some();
        assert!(
            is_baseline || retired.all(|(_, at_ms)| *at_ms == 7 * 86_400_000),
            "not kept a week: {run:?}"
        );
    }
}

/// Returns whether the manifest has not been compared with a log since this cluster took the prefix over.
fn is_foreign(Run { seen, .. }: &Run<'_>) -> bool {
    seen.is_stored && seen.replica.as_ref().unwrap().takeover.is_some() && seen.manifest.takeover.is_none()
}

/// Only the owner acts on a manifest. After a takeover, batches decide instead of leader epochs.
fn check_rule_22(run: &Run<'_>) {
    let Observed { manifest: found, is_stored, ownership, replica, matching_end, draft, .. } = run.seen;
    let replica = replica.as_ref().unwrap();
    let log = &replica.log;
    assert!(!is_stored || run.needs[0] == Need::Ownership, "trusts the manifest unchecked: {run:?}");
    if let Some(Err(_)) = ownership {
        let Err(Refusal::NotOwner { shared_end, .. }) = run.result else { panic!("is not fenced: {run:?}") };
        let may_serve = |end| replica.shares_history && end <= log.start && found.cleaned_to <= end;
        assert!(shared_end.is_none_or(may_serve), "serves the other cluster's records: {run:?}");
    }
    let (Ok(actions), Some(Draft { manifest: next, .. })) = (&run.result, draft) else { return };
    let emptied_at = position(actions, empties_log);
    let owned_at = position(actions, |one| matches!(one, Action::Write | Action::AwaitOwnership));
    assert!(
        !is_stored || owned_at.is_some_and(|at| emptied_at.is_none_or(|emptied| at < emptied)),
        "{run:?}"
    );
    let marked_at = position(actions, |one| matches!(one, Action::MarkCompared(_)));
    if !is_foreign(run) {
        return assert!(next.takeover == found.takeover && marked_at.is_none(), "{run:?}");
    }

    assert!(!actions.contains(&Action::ReleaseEarly) && !actions.contains(&Action::ServeEarly), "{run:?}");
    match emptied_at {
        Some(_) => assert!(next.takeover.is_none() && marked_at > emptied_at, "marked too early: {run:?}"),
        None => assert_eq!(next.takeover, Some(TAKEOVER), "every later leader would compare again: {run:?}"),
    }
    let both = log.start.max(next.start)..log.end.min(next.end());
    if !both.is_empty() {
        assert!(*matching_end >= Some(both.end), "keeps batches that may differ: {run:?}");
    } else if emptied_at.is_some() && !log.is_empty() {
        assert_eq!(run.seen.has_expired, Some(true), "drops a log that was not compared: {run:?}");
    }
    let differs = run
        .needs
        .iter()
        .any(|need| matches!(need, Need::MatchingEnd(range) if *matching_end < Some(range.end)));
    if differs && run.seen.policy.log.cleanup_compact {
        assert!(found.cleaned_to <= log.start && found.end() <= log.end, "is inconclusive: {run:?}");
    }
}

#[test]
fn restore_point_wins_only_with_the_most_complete_history() {
    // Name; the restore point's last epoch and end offset; is from another copy; manifest; log; whether it wins.
    #[rustfmt::skip]
    let cases = [
        ("longer than both",           (1, 3), false, "1",   log("11", 0),  true),
        ("same as the log",            (1, 2), false, "1",   log("11", 0),  false),
        ("shorter than the manifest",  (1, 2), false, "111", log("", 0),    false),
        ("longer but older",           (1, 3), false, "1",   log("12", 0),  false),
        ("shorter but newer",          (2, 2), false, "1",   log("111", 0), true),
        ("newer but already tiered",   (2, 2), false, "11",  log("111", 0), false),
        ("newer but already deleted",  (2, 2), false, "1",   log("111", 2), false),
        ("other copy",                 (1, 3), true,  "1",   log("11", 0),  false),
        ("other copy and empty log",   (1, 3), true,  "1",   log("1", 1),   true),
    ];
    for (name, (last_epoch, offset), is_foreign, history, Replica { log, epochs, .. }, expected) in cases {
        let (point, manifest) = (HistoryEnd { last_epoch, offset }, manifest(history, 0, 2));
        assert_eq!(
            lineage::prefers_restore_point(point, is_foreign, &manifest, log, &epochs),
            expected,
            "{name}"
        );
    }
}

#[test]
fn named_missing_manifests() {
    use Step::*;
    type Change = fn(&mut Policy);
    let (tiered, compacted): (Change, Change) = (|_| {}, |policy| policy.log.cleanup_compact = true);
    let paused: Change = |policy| policy.tier.copy_disabled = true;
    let disabled: Change = |policy| policy.tier.enabled = false;
    let (present, absent, new) = (remote(PRESENT), remote(RemoteData::Absent), RemoteTracker::default());
    let mut legacy = new;
    legacy.suspect_legacy();
    let folder = PartitionFolder { topic_id: Uuid::nil(), partition: 0 };
    let entry = |name| Ok(vec![Entry { name, size: 1, modified_ms: 0 }]);
    let id = ObjectId { first_offset: 0, leader_epoch: 1, random: 0, is_tail: false };
    let (empty, segment, manifest) = (Ok(Vec::new()), entry(folder.segment(id)), entry(folder.manifest()));
    let outage = TierError::Local("unavailable".to_owned());
    let down = Err(outage.clone());

    // Name; remote state; topic config; log; whether the log is held; the listing, if requested; the decision.
    #[rustfmt::skip]
    let cases = [
        // A leader does not wait for a bucket that cannot have records that its log lacks.
        ("new partition",          new,     compacted, 0..0, true,  &down,     Create),
        ("nothing was uploaded",   absent,  compacted, 2..4, true,  &down,     Create),
        ("log has every record",   legacy,  tiered,    0..4, false, &down,     Create),
        // An earlier release may have uploaded such records, and an unavailable bucket never counts as empty.
        ("deleted, bucket down",   legacy,  tiered,    2..4, false, &down,     Fail(outage.clone())),
        ("deleted, segment left",  legacy,  tiered,    2..4, false, &segment,  Refuse),
        ("deleted, never tiered",  legacy,  tiered,    2..4, false, &empty,    Create),
        ("held, bucket down",      legacy,  tiered,    0..0, true,  &down,     Fail(outage.clone())),
        ("held, manifest listed",  legacy,  tiered,    0..0, true,  &manifest, Refuse),
        ("held, never tiered",     legacy,  tiered,    0..0, true,  &empty,    Create),
        ("compacted, bucket down", legacy,  compacted, 0..4, false, &down,     Fail(outage.clone())),
        ("compacted, not tiered",  legacy,  compacted, 0..4, false, &empty,    Create),
        // The records of a lost manifest are unavailable, unless the leader can upload all of them again.
        ("lost, complete log",     present, tiered,    0..4, false, &empty,    Rebuild),
        ("lost, uploads paused",   present, paused,    0..4, false, &empty,    Refuse),
        ("lost, tiering disabled", present, disabled,  0..4, false, &empty,    Refuse),
        ("lost, records deleted",  present, tiered,    2..4, false, &empty,    Refuse),
        ("lost, new disk",         present, tiered,    0..0, true,  &empty,    Refuse),
        ("lost, segment left",     present, tiered,    0..4, false, &segment,  Refuse),
        ("lost, bucket down",      present, tiered,    0..4, false, &down,     Refuse),
    ];
    let mut wrong = Vec::new();
    for (name, remote, configure, log, is_held, listing, expected) in cases {
        let mut policy = policy(false);
        configure(&mut policy);
        let mut seen = missing_manifest::Observed {
            leader_epoch: EPOCH,
            policy: &policy,
            folder,
            remote,
            log,
            is_held,
            served: None,
            listing: None,
        };
        if matches!(missing_manifest::decide(&seen), List) {
            seen.listing = Some(listing.clone());
        }
        let step = missing_manifest::decide(&seen);
        if discriminant(&step) != discriminant(&expected) {
            wrong.push(format!("{name}: {step:?} instead of {expected:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn missing_manifest_is_replaced_only_if_no_record_is_lost() {
    let folder = PartitionFolder { topic_id: Uuid::nil(), partition: 0 };
    let entry = |name| Ok(vec![Entry { name, size: 1, modified_ms: 0 }]);
    let segment = |first_offset, leader_epoch| {
        entry(folder.segment(ObjectId { first_offset, leader_epoch, random: 0, is_tail: false }))
    };
    // Each listing, and whether it proves that no object of a manifest for offsets 1..3 is left.
    let listings = [
        (Ok(Vec::new()), true),
        (entry(folder.history()), true),
        (segment(3, EPOCH), true),
        (segment(3, EPOCH - 1), false),
        (segment(1, EPOCH), false),
        (entry(folder.manifest()), false),
        (Err(TierError::Changed), false),
    ];
    let (policy, mut legacy) = (policy(false), RemoteTracker::default());
    legacy.suspect_legacy();
    for remote in [RemoteTracker::default(), remote(RemoteData::Absent), remote(PRESENT), legacy] {
        for (log, served) in [0..0, 0..2, 0..4, 1..3, 2..4]
            .into_iter()
            .flat_map(|log| [None, Some(1..3)].map(|served| (log.clone(), served)))
        {
            for (listing, is_clean) in &listings {
                let mut seen = missing_manifest::Observed {
                    leader_epoch: EPOCH,
                    policy: &policy,
                    folder,
                    remote,
                    log: log.clone(),
                    is_held: false,
                    served: served.clone(),
                    listing: None,
                };
                if matches!(missing_manifest::decide(&seen), Step::List) {
                    seen.listing = Some(listing.clone());
                }
                let step = missing_manifest::decide(&seen);
                let has = |name: &str| listing.iter().flatten().any(|entry| entry.name.ends_with(name));
                let may_start = if remote.is_present() {
                    match served {
                        Some(_) => *is_clean && log.contains(&1) && log.contains(&2),
                        None => *is_clean && log.contains(&0) && !has(".segment"),
                    }
                } else if remote.is_unverified() && log.start > 0 {
                    let mut ids = listing.iter().flatten().filter_map(|entry| folder.segment_of(&entry.name));
                    let has_deleted_record = ids.any(|id| id.first_offset < log.start);
                    listing.is_ok() && !has("manifest.json") && !has_deleted_record
                } else {
                    true
                };
                assert_eq!(matches!(step, Step::Create | Step::Rebuild), may_start, "{step:?} for {seen:?}");
            }
        }
    }
}
