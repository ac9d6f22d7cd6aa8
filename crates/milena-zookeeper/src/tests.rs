//! Tests the server through its wire protocol.

mod support;

use std::{collections::BTreeSet, time::Duration};

use proptest::prelude::*;

use crate::{
    Assignment, ClusterChange, Code, Config,
    jute::{Frame, Reader},
};
use support::{Fake, Harness, Received, create, partition};

const NEW: (i64, [u8; 16]) = (0, [0; 16]);
const CREATED: i32 = 1;
const DELETED: i32 = 2;
const CHANGED: i32 = 3;
const CHILDREN: i32 = 4;

fn event(kind: i32, path: &str) -> Received {
    Received::Event(kind, path.to_owned())
}

fn two_brokers() -> Fake {
    let config: Config = [("retention.ms".to_owned(), "5".to_owned())].into();
    let topics = [("sample".to_owned(), (vec![partition(6)], config))].into();
    Fake { topics, brokers: vec![1, 2], ..Fake::default() }
}

#[test]
fn ephemeral_nodes_are_deleted_when_the_session_ends() {
    let mut harness = Harness::new(Fake::default());
    let first = harness.connect(1, NEW);
    harness.connect(2, NEW);
    harness.create(1, "/lock", 0).unwrap();
    assert_eq!(harness.create(1, "/lock/n-", 3).unwrap(), "/lock/n-0000000000");
    assert_eq!(harness.children(2, "/lock", true).unwrap(), ["n-0000000000"]);
    assert_eq!(harness.data(2, "/lock/n-0000000000", true).unwrap(), "data");
    // A disconnect does not end the session.
    harness.server.disconnected(1);
    harness.now = Duration::from_secs(9);
    harness.server.expire(harness.time());
    assert_eq!(harness.heard(2), []);
    assert_eq!(harness.connect(3, first), first);
    assert_eq!(harness.connect(4, (first.0, [9; 16])), NEW, "a wrong password");
    harness.now = Duration::from_secs(12);
    harness.children(2, "/", false).unwrap();
    harness.now = Duration::from_secs(19);
    harness.server.expire(harness.time());
    assert_eq!(harness.heard(2), [event(DELETED, "/lock/n-0000000000"), event(CHILDREN, "/lock")]);
    assert_eq!(harness.heard(3), [Received::Closed]);
    assert_eq!(harness.connect(5, first), NEW, "the session has expired");
    assert_eq!(harness.call(2, -11, |_| ()), Ok(vec![]));
    assert_eq!(harness.heard(2), [Received::Closed]);
}

#[test]
fn a_session_moves_to_its_new_connection() {
    let mut harness = Harness::new(two_brokers());
    let session = harness.connect(1, NEW);
    harness.create(1, "/a", 0).unwrap();
    harness.data(1, "/a", true).unwrap();
    let seen = harness.server.zxid;
    assert_eq!(harness.connect(2, session), session);
    assert_eq!(harness.heard(1), [Received::Closed]);
    harness
        .call(2, 5, |frame| {
            frame.text("/a").buffer(None).int(-1);
        })
        .unwrap();
    assert_eq!(harness.heard(2), [], "watches belong to the connection");
    harness
        .call(2, 101, |frame| {
            frame.long(seen);
            for paths in [&["/a", "/gone"][..], &["/a", "/later"], &["/", "/brokers/ids"]] {
                frame.list(paths, |frame, path| {
                    frame.text(path);
                });
            }
        })
        .unwrap();
    assert_eq!(harness.heard(2), [event(CHANGED, "/a"), event(DELETED, "/gone"), event(CREATED, "/a")]);
    harness.create(2, "/later", 0).unwrap();
    assert_eq!(harness.heard(2), [event(CREATED, "/later"), event(CHILDREN, "/")]);
}

#[test]
fn transactions_are_atomic() {
    let mut harness = Harness::new(two_brokers());
    harness.connect(1, NEW);
    harness.children(1, "/", true).unwrap();
    let step = |frame: &mut Frame, kind: i32| {
        frame.int(kind).bool(false).int(-1);
    };
    let mut transaction = |version: i32| {
        harness
            .call(1, 14, |frame| {
                step(frame, 1);
                create(frame, "/t", b"1", 0);
                step(frame, 13);
                frame.text("/t").int(version);
                step(frame, 2);
                frame.text("/t").int(-1);
                frame.int(-1).bool(true).int(-1);
            })
            .unwrap()
    };
    let failed = transaction(4);
    let mut reader = Reader::new(&failed);
    for code in [0, -103, -2] {
        assert_eq!(
            (reader.int(), reader.bool(), reader.int(), reader.int()),
            (Ok(-1), Ok(false), Ok(code), Ok(code))
        );
    }
    assert_eq!((reader.int(), reader.bool(), reader.int()), (Ok(-1), Ok(true), Ok(-1)));
    let done = transaction(0);
    let mut reader = Reader::new(&done);
    assert_eq!(
        (reader.int(), reader.bool(), reader.int(), reader.text()),
        (Ok(1), Ok(false), Ok(0), Ok("/t"))
    );
    assert_eq!(
        harness.heard(1),
        [event(CHILDREN, "/")],
        "only the successful transaction triggers the watch"
    );
}

#[test]
fn generated_nodes_match_kafka() {
    let mut harness = Harness::new(two_brokers());
    harness.connect(1, NEW);
    let expected = [
        ("/brokers/topics/sample", r#"{"version":1,"partitions":{"0":[1,2]}}"#),
        (
            "/brokers/topics/sample/partitions/0/state",
            r#"{"controller_epoch":1,"leader":1,"version":1,"leader_epoch":3,"isr":[1]}"#,
        ),
        ("/config/topics/sample", r#"{"version":1,"config":{"retention.ms":"5"}}"#),
        ("/cluster/id", r#"{"version":"1","id":"IptFdKloRV6Jl-v5QcPmbQ"}"#),
        ("/controller", r#"{"version":1,"brokerid":1,"timestamp":"1800000000000"}"#),
        ("/controller_epoch", "1"),
        (
            "/brokers/ids/1",
            concat!(
                r#"{"listener_security_protocol_map":{"SSL":"SSL"},"endpoints":["SSL://[::1]:9091"],"#,
                r#""jmx_port":-1,"host":null,"timestamp":"1800000000000","port":-1,"version":4}"#
            ),
        ),
        (
            "/brokers/ids/2",
            concat!(
                r#"{"listener_security_protocol_map":{"PLAINTEXT":"PLAINTEXT"},"#,
                r#""endpoints":["PLAINTEXT://localhost:9092"],"jmx_port":-1,"host":"localhost","#,
                r#""timestamp":"1800000000000","port":9092,"version":4}"#
            ),
        ),
    ];
    for (path, data) in expected {
        assert_eq!(harness.data(1, path, false).unwrap(), data, "{path}");
        assert_eq!(
            harness.call(1, 2, |frame| {
                frame.text(path).int(-1);
            }),
            Err(-102),
            "{path}"
        );
    }
    assert_eq!(harness.children(1, "/brokers/ids", false).unwrap(), ["1", "2"]);
    assert_eq!(harness.children(1, "/brokers/topics/sample/partitions/0", false).unwrap(), ["state"]);
    let root = harness.children(1, "/", false).unwrap();
    assert!(
        ["brokers", "config", "consumers", "zookeeper"].iter().all(|name| root.iter().any(|top| top == name))
    );
    for missing in [
        "/brokers/ids/3",
        "/brokers/ids/01",
        "/brokers/topics/x",
        "/admin/delete_topics/sample",
        "/brokers/ids/",
    ] {
        assert_eq!(harness.data(1, missing, false), Err(-101), "{missing}");
    }
    for foreign in ["/brokers/mine", "/kafka-acl", "/config/users/me", "/brokers/ids/3"] {
        assert_eq!(harness.create(1, foreign, 0), Err(-102), "{foreign}");
    }
    // Every listed child must exist.
    let mut paths = vec!["/".to_owned()];
    while let Some(path) = paths.pop() {
        harness.data(1, &path, false).unwrap_or_else(|code| panic!("{path}: {code}"));
        let below = if path == "/" { "" } else { path.as_str() };
        paths.extend(harness.children(1, &path, false).unwrap().iter().map(|name| format!("{below}/{name}")));
    }
}

#[test]
fn writes_to_kafka_nodes_request_cluster_changes() {
    let mut harness = Harness::new(two_brokers());
    harness.connect(1, NEW);
    let config: Config = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
    let compact = br#"{"version":1,"config":{"cleanup.policy":"compact"}}"#;
    // Like `kafka-topics.sh`, write the config first and then the topic.
    let set = |frame: &mut Frame, path: &str, data: &[u8]| {
        frame.text(path).buffer(Some(data)).int(-1);
    };
    assert_eq!(harness.call(1, 5, |frame| set(frame, "/config/topics/new", compact)), Err(-101));
    harness.call(1, 1, |frame| create(frame, "/config/topics/new", compact, 0)).unwrap();
    assert_eq!(harness.data(1, "/config/topics/new", false).unwrap().as_bytes(), compact);
    let two: Assignment = [(0, vec![1]), (1, vec![2])].into();
    let assignment = br#"{"version":1,"partitions":{"1":[2],"0":[1]}}"#;
    let wanted = ClusterChange::CreateTopic("new".to_owned(), two.clone(), config.clone());
    let made = harness.call_and(
        1,
        1,
        |frame| create(frame, "/brokers/topics/new", assignment, 0),
        |server, change| {
            assert_eq!(*change, wanted);
            let mut after = two_brokers();
            after.topics.insert("new".to_owned(), (vec![partition(0); 2], config.clone()));
            server.show(after, &BTreeSet::from(["new"]));
            Ok(())
        },
    );
    assert_eq!(Reader::new(&made.unwrap()).text(), Ok("/brokers/topics/new"));
    assert_eq!(harness.create(1, "/brokers/topics/new", 0), Err(-110));

    let name = "sample".to_owned();
    let writes: [(i32, &str, &[u8], ClusterChange); 4] = [
        (5, "/brokers/topics/sample", assignment, ClusterChange::GrowTopic(name.clone(), two)),
        (5, "/config/topics/sample", compact, ClusterChange::ConfigureTopic(name.clone(), config.clone())),
        (1, "/config/brokers/2", compact, ClusterChange::ConfigureBrokers(Some(2), config)),
        (1, "/admin/delete_topics/sample", b"", ClusterChange::DeleteTopic(name)),
    ];
    for (kind, path, data, wanted) in writes {
        let write = |frame: &mut Frame| match kind {
            1 => create(frame, path, data, 0),
            _ => set(frame, path, data),
        };
        let refused = harness.call_and(1, kind, write, |_, change| {
            assert_eq!(*change, wanted);
            Err(Code::SystemError)
        });
        assert_eq!(refused, Err(-1), "{path}");
    }
    let notice = harness.create(1, "/config/changes/config_change_", 2);
    assert_eq!(notice.unwrap(), "/config/changes/config_change_0000000000");
    let wrong: [(&str, &[u8]); 5] = [
        ("/brokers/topics/sample", br#"{"version":1,"partitions":{}}"#),
        ("/brokers/topics/sample", br#"{"version":1,"partitions":{"1":[1]}}"#),
        ("/brokers/topics/sample", b"data"),
        ("/config/topics/sample", b"[]"),
        ("/config/topics/sample", &[0xff; 9]),
    ];
    for (path, data) in wrong {
        assert_eq!(harness.call(1, 5, |frame| set(frame, path, data)), Err(-8), "{path}");
    }
    let nonsense = br#"{"version":1,"config":{"nonsense":"1"}}"#;
    assert_eq!(harness.call(1, 1, |frame| create(frame, "/config/topics/other", nonsense, 0)), Err(-8));
}

#[test]
fn metadata_changes_trigger_watches() {
    let mut harness = Harness::new(two_brokers());
    harness.connect(1, NEW);
    let state = "/brokers/topics/sample/partitions/0/state";
    harness.children(1, "/brokers/ids", true).unwrap();
    harness.children(1, "/brokers/topics", true).unwrap();
    harness.data(1, state, true).unwrap();
    harness.data(1, "/config/topics/sample", true).unwrap();
    assert_eq!(
        harness.call(1, 3, |frame| {
            frame.text("/brokers/topics/new").bool(true);
        }),
        Err(-101)
    );

    let mut next = two_brokers();
    next.topics.insert("new".to_owned(), (vec![partition(0)], Config::new()));
    harness.server.show(next.clone(), &BTreeSet::from(["new"]));
    assert_eq!(harness.heard(1), [event(CHILDREN, "/brokers/topics"), event(CREATED, "/brokers/topics/new")]);
    next.topics.get_mut("sample").unwrap().0[0].state.as_mut().unwrap().isr.push(2);
    next.brokers.pop();
    harness.server.show(next.clone(), &BTreeSet::from(["sample"]));
    assert_eq!(harness.heard(1), [event(CHANGED, state), event(CHILDREN, "/brokers/ids")]);
    next.topics.clear();
    harness.server.show(next, &BTreeSet::from(["new", "sample"]));
    assert_eq!(harness.heard(1), [event(DELETED, "/config/topics/sample")]);
}

#[test]
fn version_is_derived_from_the_data() {
    let mut harness = Harness::new(two_brokers());
    harness.connect(1, NEW);
    let mut version = || {
        let stat = harness
            .call(1, 3, |frame| {
                frame.text("/config/topics/sample").bool(false);
            })
            .unwrap();
        i32::from_be_bytes(*stat[32..].first_chunk().unwrap())
    };
    let before = version();
    assert_eq!(version(), before);
    let set = |version: i32| {
        move |frame: &mut Frame| {
            frame.text("/config/topics/sample").buffer(Some(br#"{"version":1,"config":{}}"#)).int(version);
        }
    };
    assert_eq!(harness.call(1, 5, set(before ^ 1)), Err(-103));
    assert!(harness.call_and(1, 5, set(before), |_, _| Ok(())).is_ok());
}

#[test]
fn sessions_nodes_and_watches_are_limited() {
    let mut harness = Harness::new(Fake::default());
    let sessions: Vec<_> = (1..7).map(|id| harness.connect(id, NEW).0).collect();
    assert!(sessions[..5].iter().all(|id| *id != 0) && sessions[5] == 0, "{sessions:?}");
    let large = vec![b'x'; 300_000];
    let made: Vec<_> = (0..5)
        .map(|number| harness.call(1, 1, |frame| create(frame, &format!("/{number}"), &large, 0)))
        .collect();
    assert!(made[..3].iter().all(Result::is_ok) && made[4] == Err(-1));
    let watched = (0..5000).find_map(|number| {
        let path = format!("/{number}{}", "w".repeat(200));
        harness
            .call(1, 3, |frame| {
                frame.text(&path).bool(true);
            })
            .err()
            .filter(|code| *code != -101)
    });
    assert_eq!(watched, Some(-1));
}

#[test]
fn four_letter_commands_are_supported() {
    let mut harness = Harness::new(Fake::default());
    harness.connect(1, NEW);
    let word = |word: &[u8; 4]| harness.server.word(*word);
    assert_eq!((word(b"ruok").as_deref(), word(&[0, 0, 0, 44])), (Some("imok"), None));
    let output = word(b"srvr").unwrap();
    assert!(
        output.starts_with("Zookeeper version: 3.4.10-milena") && output.contains("\nMode: standalone\n"),
        "{output}"
    );
    assert!(word(b"stat").unwrap().contains(" /127.0.0.1:40000[1]("));
    assert!(word(b"mntr").unwrap().contains("zk_num_alive_connections\t1\n"));
    assert!(word(b"dump").unwrap().contains("not executed"));
}

proptest! {
    /// Arbitrary requests never crash the server, and session expiration removes all watches and ephemeral
    /// nodes.
    #[test]
    fn arbitrary_requests_do_not_panic(
        requests in prop::collection::vec((0..16_i32, prop::collection::vec(any::<u8>(), 0..40), 0..9_usize, 0..5_i32), 0..60)
    ) {
        let mut harness = Harness::new(two_brokers());
        harness.connect(1, NEW);
        let now = harness.time();
        for (kind, noise, place, flags) in requests {
            let path = ["/a", "/a/b", "/a/b/n-", "/", "/brokers/topics/sample", "/config/topics/x", "//", "", "/c"][place];
            let mut frame = Frame::new();
            frame.int(1).int(kind);
            match flags {
                0 => { frame.buffer(Some(&noise)); }
                _ if kind == 1 => create(&mut frame, path, &noise, flags),
                _ => { frame.text(path).int(flags - 2).int(0); }
            }
            if let Ok(Some(request)) = harness.server.receive(1, &frame.finish()[4..], now) {
                harness.server.answer(request, Err(Code::SystemError), now);
            }
        }
        let nodes = harness.server.tree.len();
        harness.server.expire(crate::Now { uptime: Duration::from_secs(99), ..now });
        prop_assert!(harness.server.tree.len() <= nodes && harness.server.watches.is_empty());
        prop_assert_eq!(harness.server.tree.owned(), 0);
    }
}
