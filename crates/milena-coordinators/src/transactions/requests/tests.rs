//! Tests of one transactional id with lost responses, timeouts and epoch exhaustion.

use std::collections::BTreeSet;

use super::*;
use crate::transactions::{
    Anchor, Config, Mirroring, Replay, record, safeguards::Safeguards, transaction::LAST_EPOCH,
};
use crate::{LogRecord, Machine, Replay as _};

const ID: &str = "id";
const TIMEOUT_MS: i32 = 1_000;
const NEW_ID: i64 = 99;

/// A coordinator whose log commits every write immediately.
struct Server {
    coordinator: Coordinator<()>,
    log: Vec<LogRecord>,
    now_ms: i64,
}

impl Server {
    /// Creates a server with a producer in `epoch` that has no open transaction.
    fn with(epoch: i16) -> (Self, Producer) {
        let producer = Producer { id: 7, epoch };
        let known = Transaction { producer, ..Transaction::new(producer.id, TIMEOUT_MS) };
        let log = vec![record::encode(ID, Some(&known), &[], Safeguards::default()).unwrap()];
        (Self { coordinator: load(&log), log, now_ms: 0 }, producer)
    }

    /// Runs `action` and returns its response, if there is one before any marker is written.
    fn call(&mut self, action: impl FnOnce(&mut Coordinator<()>, i64, &mut Effects<()>)) -> Option<Response> {
        let mut effects = Effects::default();
        action(&mut self.coordinator, self.now_ms, &mut effects);
        while !effects.writes.is_empty() {
            let write = effects.writes.remove(0);
            self.log.extend(write.records);
            self.coordinator.written(write.id, 0, self.now_ms, &mut effects);
        }
        effects.replies.pop().map(|(_, response)| response)
    }

    fn write_markers(&mut self) -> Option<Response> {
        let unmarked: Vec<_> = self.coordinator.markers().collect();
        self.call(|coordinator, now_ms, effects| {
            for one in unmarked {
                for (topic, partitions) in &one.partitions {
                    coordinator.marker_written(&one.id, one.marker, topic, partitions, now_ms, effects);
                }
            }
        })
    }

    fn time_out(&mut self) {
        self.now_ms += i64::from(TIMEOUT_MS);
        self.call(|coordinator, now_ms, effects| coordinator.tick(now_ms, effects));
        self.write_markers();
    }

    fn init(&mut self, producer: Option<Producer>) -> Response {
        let init = Init { id: ID.to_owned(), timeout_ms: Some(TIMEOUT_MS), producer, new_id: NEW_ID };
        let response = self.call(|coordinator, now_ms, effects| coordinator.init(init, (), now_ms, effects));
        response.or_else(|| self.write_markers()).unwrap()
    }

    fn add(&mut self, producer: Producer) -> Option<Response> {
        let partitions = Topics::from([("t".into(), BTreeSet::from([0]))]);
        let add = Add { id: ID.to_owned(), producer, partitions, generation: Generation::First };
        self.call(|coordinator, now_ms, effects| coordinator.add_partitions(add, (), now_ms, effects))
    }

    fn end(&mut self, producer: Producer, is_commit: bool) -> Response {
        let generation = Generation::EpochPerTransaction;
        let end = End { id: ID.to_owned(), producer, is_commit, generation, new_id: NEW_ID };
        self.call(|coordinator, now_ms, effects| coordinator.end(&end, (), now_ms, effects)).unwrap()
    }
}

fn load(log: &[LogRecord]) -> Coordinator<()> {
    let mut replay = Replay::default();
    for record in log {
        replay.record(0, &record.key, record.value.as_deref()).unwrap();
    }
    Coordinator::start(replay, Arc::new(Config::default()), 0, 0, &mut Effects::default())
}

fn next(producer: Producer) -> Producer {
    Producer { epoch: producer.epoch + 1, ..producer }
}

const RENEWED: Producer = Producer { id: NEW_ID, epoch: 0 };

#[test]
fn connection_counts_from_the_arrival_of_its_add_until_the_next_producer() {
    let commit = |producer| End {
        id: ID.to_owned(),
        producer,
        is_commit: true,
        generation: Generation::First,
        new_id: NEW_ID,
    };
    let (mut server, producer) = Server::with(3);
    server.add(producer).unwrap().unwrap();
    server.call(|coordinator, now_ms, effects| coordinator.end(&commit(producer), (), now_ms, effects));
    // The next transaction's first request arrives before the markers are written.
    server.coordinator.record_connection(ID, producer, 2);
    server.write_markers();
    assert!(server.coordinator.may_be_delayed(&commit(producer), 1));

    let successor = server.init(None).unwrap();
    assert!(!server.coordinator.may_be_delayed(&commit(successor), 1));
}

#[test]
fn init_retry_gets_same_response_after_failover() {
    for (epoch, given) in [(3, Producer { id: 7, epoch: 4 }), (LAST_EPOCH, RENEWED)] {
        let (mut server, producer) = Server::with(epoch);
        assert_eq!(server.init(Some(producer)), Ok(given));
        server.coordinator = load(&server.log);
        assert_eq!(server.init(Some(producer)), Ok(given));
        server.init(None).unwrap();
        assert_eq!(
            server.init(Some(producer)),
            Err(Error::ProducerFenced),
            "another producer was initialized"
        );
    }
}

#[test]
fn producer_recovers_after_transaction_timeout() {
    for (epoch, given) in [(3, Producer { id: 7, epoch: 4 }), (LAST_EPOCH, RENEWED)] {
        let (mut server, producer) = Server::with(epoch);
        server.add(producer).unwrap().unwrap();
        server.time_out();
        assert_eq!(server.add(producer), Some(Err(Error::ProducerFenced)));
        assert_eq!(server.init(Some(producer)), Ok(given));
        assert_eq!(server.add(given), Some(Ok(given)));
    }
}

#[test]
fn after_timeout_commit_is_fenced_and_abort_returns_next_epoch() {
    for (epoch, given) in [(3, Producer { id: 7, epoch: 4 }), (LAST_EPOCH, RENEWED)] {
        let (mut server, producer) = Server::with(epoch);
        server.add(producer).unwrap().unwrap();
        server.time_out();
        assert_eq!(server.end(producer, true), Err(Error::ProducerFenced));
        assert_eq!(server.end(producer, false), Ok(given));
        assert_eq!(server.end(producer, false), Ok(given), "repeated");
        assert_eq!(server.add(given), Some(Ok(given)));
    }
}

#[test]
fn new_producer_id_waits_for_previous_markers() {
    let (mut server, producer) = Server::with(LAST_EPOCH);
    server.add(producer).unwrap().unwrap();
    assert_eq!(server.end(producer, true), Ok(RENEWED));
    assert_eq!(server.add(RENEWED), None);
    assert_eq!(server.write_markers(), Some(Ok(RENEWED)));
}

#[test]
fn delayed_init_does_not_abort_open_transaction() {
    let (mut server, producer) = Server::with(3);
    let given = server.init(Some(producer)).unwrap();
    assert_eq!(given, next(producer));
    server.add(given).unwrap().unwrap();
    assert_eq!(server.init(Some(producer)), Err(Error::ProducerFenced));
    assert_eq!(server.end(given, true), Ok(next(given)));
}

impl Server {
    fn adopt(&mut self, producer: Producer, replaces: Option<Option<Producer>>) -> Response {
        let (id, timeout_ms) = (ID.to_owned(), Some(TIMEOUT_MS));
        let adopt = Adopt { id, producer, last_epoch: None, timeout_ms, is_committed: None, replaces };
        let response =
            self.call(|coordinator, now_ms, effects| coordinator.adopt(adopt, (), now_ms, effects));
        response.or_else(|| self.write_markers()).unwrap()
    }
}

#[test]
fn adopted_producer_fences_previous_producer() {
    let (mut server, last) = Server::with(3);
    server.add(last).unwrap().unwrap();
    let theirs = next(next(last));
    assert_eq!(
        server.adopt(theirs, Some(Some(last))),
        Err(Error::ProducerFenced),
        "the local producer made progress"
    );
    assert_eq!(server.adopt(theirs, None), Ok(theirs));
    server.coordinator = load(&server.log);
    assert_eq!(server.add(last), Some(Err(Error::ProducerFenced)));
    assert_eq!(server.init(Some(last)), Err(Error::ProducerFenced));
    assert_eq!(server.adopt(last, Some(Some(last))), Err(Error::ProducerFenced), "a stale response");
    assert_eq!(server.add(theirs), Some(Ok(theirs)));
}

#[test]
fn a_transaction_that_the_source_is_ending_does_not_time_out() {
    let (mut server, producer) = Server::with(3);
    server.add(producer).unwrap().unwrap();
    assert!(server.coordinator.postpone_timeout(ID, 2 * i64::from(TIMEOUT_MS)));
    server.time_out();
    assert_eq!(server.coordinator.describe(ID).unwrap().state, State::Ongoing);
    server.time_out();
    assert!(!server.coordinator.postpone_timeout(ID, i64::MAX));
}

#[test]
fn a_pause_drains_earlier_commits_and_holds_back_later_ones() {
    let (mut server, producer) = Server::with(0);
    let pause = |server: &mut Server, sequence| {
        server.call(|coordinator, now_ms, effects| coordinator.pause_commits(sequence, now_ms + 10, effects));
    };
    server.add(producer);
    let producer = server.end(producer, true).unwrap();
    assert_eq!(server.coordinator.slow_commit(1).as_deref(), Some(ID));
    pause(&mut server, 1);
    assert!(!server.coordinator.is_paused(1), "the earlier commit lacks its marker");
    server.write_markers();
    assert!(server.coordinator.is_paused(1));

    server.add(producer);
    let producer = server.end(producer, false).unwrap();
    assert_eq!(server.coordinator.markers().count(), 1, "aborts continue");
    server.write_markers();
    server.add(producer);
    server.end(producer, true).unwrap();
    assert_eq!(server.coordinator.markers().count(), 0);
    let mut effects = Effects::default();
    assert!(!server.coordinator.resume_commits(2, &mut effects));
    assert!(server.coordinator.resume_commits(1, &mut effects));
    assert_eq!(effects.events, [crate::transactions::Event::MarkersDue]);
    assert_eq!(server.coordinator.markers().count(), 1);
    server.write_markers();

    pause(&mut server, 3);
    assert_eq!(server.coordinator.next_deadline(), 10);
    server.time_out();
    assert!(!server.coordinator.resume_commits(3, &mut effects), "the pause expired");
}

#[test]
fn pause_skips_an_overdue_commit_and_reports_its_topics() {
    let (mut server, producer) = Server::with(0);
    server.add(producer);
    server.end(producer, true).unwrap();
    let (topic, _) = server.coordinator.markers().next().unwrap().partitions.pop_first().unwrap();
    server.call(|coordinator, now_ms, effects| coordinator.pause_commits(1, now_ms + 10, effects));
    assert!(server.coordinator.skip_overdue_commits(0).is_empty() && !server.coordinator.is_paused(1));
    assert_eq!(server.coordinator.skip_overdue_commits(1), [(topic, ID.into())]);
    assert!(server.coordinator.resume_commits(1, &mut Effects::default()));
    assert_eq!(server.coordinator.markers().count(), 1);
}

#[test]
fn commit_in_doubt_survives_a_reload_a_timeout_and_a_successor() {
    let (mut server, producer) = Server::with(3);
    server.add(producer).unwrap().unwrap();
    let end =
        End { id: ID.to_owned(), producer, is_commit: true, generation: Generation::First, new_id: NEW_ID };
    let begun =
        server.call(|coordinator, now_ms, effects| coordinator.begin_commit(&end, (), now_ms, effects));
    assert_eq!(begun, Some(Ok(producer)));
    server.coordinator = load(&server.log);
    server.time_out();
    let known = server.coordinator.describe(ID).unwrap();
    assert_eq!((known.state, known.is_in_doubt), (State::Ongoing, true));

    let init = Init { id: ID.to_owned(), timeout_ms: Some(TIMEOUT_MS), producer: None, new_id: NEW_ID };
    server.call(|coordinator, now_ms, effects| coordinator.init(init, (), now_ms, effects));
    assert!(server.coordinator.markers().next().unwrap().marker.is_commit);
    assert_eq!(server.write_markers(), Some(Ok(next(producer))));
    assert!(!server.coordinator.describe(ID).unwrap().is_in_doubt);
}

#[test]
fn adopted_producer_waits_for_a_commit_in_doubt() {
    let (mut server, producer) = Server::with(3);
    server.add(producer).unwrap().unwrap();
    let end =
        End { id: ID.to_owned(), producer, is_commit: true, generation: Generation::First, new_id: NEW_ID };
    server.call(|coordinator, now_ms, effects| coordinator.begin_commit(&end, (), now_ms, effects));
    let adopt = Adopt {
        id: ID.to_owned(),
        producer: next(producer),
        last_epoch: None,
        timeout_ms: None,
        is_committed: None,
        replaces: None,
    };
    assert_eq!(
        server.call(|coordinator, now_ms, effects| coordinator.adopt(adopt, (), now_ms, effects)),
        None
    );
    assert!(server.coordinator.describe(ID).unwrap().is_in_doubt);

    server.call(|coordinator, now_ms, effects| coordinator.end(&end, (), now_ms, effects));
    assert!(server.coordinator.markers().next().unwrap().marker.is_commit);
    assert_eq!(server.write_markers(), Some(Ok(next(producer))));
}

impl Server {
    /// Creates a server whose producer has an open transaction with this anchor, and reloads it from its log.
    fn with_anchor(anchor: Option<Anchor>) -> (Self, Producer) {
        let (mut server, producer) = Server::with(3);
        server.add(producer).unwrap().unwrap();
        let stored = server.call(|coordinator, now_ms, effects| {
            coordinator.set_anchor(ID, producer, anchor, (), now_ms, effects);
        });
        assert_eq!(stored, Some(Ok(producer)));
        server.coordinator = load(&server.log);
        (server, producer)
    }

    /// Applies a change of the mirrors to a transaction that has either a mirrored or a local partition.
    fn update_anchors(&mut self, mirroring: Mirroring, is_mirrored: bool) {
        let mut is_done = false;
        for _ in 0..2 {
            self.call(|coordinator, now_ms, effects| {
                is_done = coordinator.update_anchors(
                    |_| mirroring,
                    |_| !is_mirrored,
                    |_| is_mirrored,
                    now_ms,
                    effects,
                );
            });
        }
        assert!(is_done);
    }

    fn state(&self) -> State {
        self.coordinator.describe(ID).unwrap().state
    }
}

fn anchor() -> Anchor {
    Anchor { started_ms: 5, position: Some(("t".into(), 0, 12)) }
}

#[test]
fn only_a_confirmed_cutover_lets_an_anchored_transaction_time_out() {
    let (usable, blank) = (Some(anchor()), Some(Anchor::BLANK));
    let without_position = Some(Anchor { position: None, ..anchor() });
    for (before, mirroring, after) in [
        (&usable, Mirroring::Started, &usable),
        (&usable, Mirroring::Running, &usable),
        (&without_position, Mirroring::Running, &without_position),
        (&usable, Mirroring::Absent, &usable),
        (&usable, Mirroring::CutOverUnconfirmed, &blank),
        (&usable, Mirroring::CutOver, &None),
        (&blank, Mirroring::CutOver, &blank),
        (&None, Mirroring::Started, &blank),
        (&None, Mirroring::Running, &None),
        (&None, Mirroring::CutOverUnconfirmed, &None),
        (&None, Mirroring::Absent, &None),
    ] {
        let (mut server, _) = Server::with_anchor(before.clone());
        server.update_anchors(mirroring, false);
        server.coordinator = load(&server.log);
        server.time_out();
        let expected = if after.is_some() { State::Ongoing } else { State::CompleteAbort };
        let anchor = server.coordinator.describe(ID).unwrap().anchor.as_deref();
        assert_eq!((server.state(), anchor), (expected, after.as_ref()), "{before:?}, {mirroring:?}");
        assert_eq!(server.coordinator.list_waiting().count(), usize::from(after.is_some()));
    }
}

#[test]
fn transaction_without_local_partitions_gets_no_anchor() {
    let (mut server, _) = Server::with_anchor(None);
    server.update_anchors(Mirroring::Started, true);
    server.time_out();
    assert_eq!(server.state(), State::CompleteAbort);
}

#[test]
fn anchored_transaction_is_ended_by_its_producer_but_not_by_a_successor() {
    for anchor in [anchor(), Anchor::BLANK] {
        let (mut server, producer) = Server::with_anchor(Some(anchor.clone()));
        let init = Init { id: ID.to_owned(), timeout_ms: Some(TIMEOUT_MS), producer: None, new_id: NEW_ID };
        server.call(|coordinator, now_ms, effects| coordinator.init(init, (), now_ms, effects));
        let adopt = Adopt {
            id: ID.to_owned(),
            producer: next(producer),
            last_epoch: None,
            timeout_ms: None,
            is_committed: None,
            replaces: None,
        };
        server.call(|coordinator, now_ms, effects| coordinator.adopt(adopt, (), now_ms, effects));
        server.time_out();
        assert_eq!(server.state(), State::Ongoing);
        assert_eq!(server.end(producer, true), Ok(next(producer)));

        let (mut server, producer) = Server::with_anchor(Some(anchor));
        assert_eq!(server.init(Some(producer)), Ok(next(producer)));
    }
}

#[test]
fn commit_in_doubt_completes_without_a_mirror_unless_the_source_is_needed() {
    for anchor in [None, Some(anchor())] {
        for mirroring in [Mirroring::Absent, Mirroring::CutOverUnconfirmed] {
            let (mut server, producer) = Server::with_anchor(anchor.clone());
            let generation = Generation::First;
            let end = End { id: ID.to_owned(), producer, is_commit: true, generation, new_id: NEW_ID };
            server.call(|coordinator, now_ms, effects| coordinator.begin_commit(&end, (), now_ms, effects));
            server.update_anchors(Mirroring::Running, false);
            server.update_anchors(mirroring, true);
            assert_eq!((server.state(), server.coordinator.list_waiting().count()), (State::Ongoing, 1));
            server.update_anchors(mirroring, false);
            server.write_markers();
            let waits = anchor.is_some() && mirroring == Mirroring::Absent;
            assert_eq!(server.state(), if waits { State::Ongoing } else { State::CompleteCommit });
        }
    }
}

#[test]
fn withdrawn_commit_times_out_unless_it_is_anchored() {
    for (anchor, expected) in [(None, State::CompleteAbort), (Some(anchor()), State::Ongoing)] {
        let (mut server, producer) = Server::with_anchor(anchor);
        let generation = Generation::First;
        let end = End { id: ID.to_owned(), producer, is_commit: true, generation, new_id: NEW_ID };
        server.call(|coordinator, now_ms, effects| coordinator.begin_commit(&end, (), now_ms, effects));
        server.call(|coordinator, now_ms, effects| coordinator.withdraw_commit(ID, (), now_ms, effects));
        server.update_anchors(Mirroring::CutOverUnconfirmed, false);
        server.time_out();
        assert_eq!(server.state(), expected);
    }
}

#[test]
fn repeated_marker_names_the_first_epoch_of_its_own_transaction() {
    let (mut server, producer) = Server::with(3);
    let end =
        End { id: ID.to_owned(), producer, is_commit: true, generation: Generation::First, new_id: NEW_ID };
    let marker = |server: &Server| server.coordinator.markers().next().unwrap().marker;
    let mut last_epoch = 0;
    for _ in 0..3 {
        server.add(producer);
        server.call(|coordinator, now_ms, effects| coordinator.end(&end, (), now_ms, effects));
        let first = marker(&server);
        assert!(first.coordinator_epoch > last_epoch);
        server.call(|coordinator, now_ms, effects| {
            coordinator.retry_marker(&ID.into(), first, now_ms, effects)
        });
        assert_eq!(server.coordinator.repeated_since(ID), None);
        assert_eq!(load(&server.log).repeated_since(ID), Some(first.coordinator_epoch));
        last_epoch = marker(&server).coordinator_epoch;
        server.write_markers();
        assert_eq!(load(&server.log).repeated_since(ID), None);
    }
}

#[test]
fn shared_or_fenced_epoch_identifies_no_transaction() {
    for is_shared in [true, false] {
        let (mut server, producer) = Server::with(3);
        let end = End {
            id: ID.to_owned(),
            producer,
            is_commit: true,
            generation: Generation::First,
            new_id: NEW_ID,
        };
        if is_shared {
            server.coordinator.share_epochs();
        }
        server.add(producer);
        server.call(|coordinator, now_ms, effects| coordinator.end(&end, (), now_ms, effects));
        let marker = server.coordinator.markers().next().unwrap().marker;
        assert_eq!(marker.coordinator_epoch, i32::from(!is_shared));
        if !is_shared {
            server.call(|it, now_ms, effects| it.retry_fenced_marker(&ID.into(), marker, now_ms, effects));
        }
        assert_eq!(load(&server.log).repeated_since(ID), None);
    }
}

#[test]
fn forbidden_commit_survives_a_failover_and_ends_with_its_transaction() {
    let (mut server, producer) = Server::with(3);
    server.add(producer);
    for is_logged in [false, true] {
        server
            .call(|it, now_ms, effects| assert_eq!(it.forbid_commit(&ID.into(), now_ms, effects), is_logged));
    }
    server.coordinator = load(&server.log);
    assert_eq!(server.end(producer, true), Err(Error::TransactionAbortable));
    let producer = server.end(producer, false).unwrap();
    server.write_markers();
    server.add(producer);
    assert_eq!(server.end(producer, true), Ok(next(producer)));
}
