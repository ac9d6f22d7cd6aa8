use super::*;

fn config(pairs: &[(&str, &str)]) -> BTreeMap<String, ConfigValue> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), ConfigValue::from(*value))).collect()
}

#[test]
fn tables_are_sorted_and_documented() {
    for table in [TOPIC_SETTINGS, BROKER_SETTINGS, GROUP_SETTINGS] {
        assert!(table.is_sorted_by(|a, b| a.name < b.name));
        for setting in table {
            assert!(setting.doc.ends_with('.'), "{}", setting.name);
        }
    }
    let of_kafka = TOPIC_SETTINGS
        .iter()
        .filter(|setting| !setting.name.starts_with("confluent.") && !setting.name.starts_with("milena."));
    assert_eq!(of_kafka.count(), 37, "Kafka 4.4 has 37 topic configs");
}

#[test]
fn every_default_passes_its_own_check() {
    for setting in TOPIC_SETTINGS.iter().chain(BROKER_SETTINGS).chain(GROUP_SETTINGS) {
        if let Some(default) = setting.default {
            assert_eq!(setting.check(default), Ok(()), "{}", setting.name);
        }
    }
}

#[test]
fn defaults_are_those_of_their_synonyms() {
    for setting in TOPIC_SETTINGS.iter().chain(GROUP_SETTINGS) {
        for synonym in setting.synonyms {
            let broker = broker_setting(synonym.name);
            let broker = broker.unwrap_or_else(|| panic!("{} has no {}", setting.name, synonym.name));
            let Some(default) = broker.default else { continue };
            let (nothing, broker) = (BTreeMap::new(), config(&[(synonym.name, default)]));
            assert_eq!(Some(&*effective(setting, &nothing, &broker)), setting.default, "{}", setting.name);
        }
    }
}

#[test]
fn group_bounds_are_known_broker_configs() {
    for (name, least, most) in group_table::BOUNDS {
        assert!(group_setting(name).is_some(), "{name}");
        assert!(least.iter().chain(most).all(|bound| broker_setting(bound).is_some()), "{name}");
    }
}

#[test]
fn refused_settings_are_not_in_the_table() {
    for refusal in REFUSED {
        assert!(broker_setting(refusal.name).is_none(), "{}", refusal.name);
    }
}

#[test]
fn dynamic_updates_respect_scope() {
    let says = |scope, name| check_dynamic(scope, name, "1").map_err(|error| error.to_string());
    for (name, of_all, of_one) in [
        ("log.cleaner.threads", true, true),
        ("leader.replication.throttled.rate", true, true),
        ("min.insync.replicas", true, false),
        ("num.partitions", false, false),
        ("socket.send.buffer.bytes", false, false),
    ] {
        assert_eq!(says(Scope::AllBrokers, name).is_ok(), of_all, "{name}");
        assert_eq!(says(Scope::OneBroker, name).is_ok(), of_one, "{name}");
    }
    let refused = says(Scope::AllBrokers, "num.partitions").unwrap_err();
    assert!(refused.starts_with("Cannot update these configs dynamically: [num.partitions]. "), "{refused}");
    assert!(refused.contains("spec.config"), "{refused}");
    assert!(says(Scope::OneBroker, "log.cleaner.thread").unwrap_err().contains("did you mean"));
}

/// Config key, invalid value and expected message.
const INVALID_VALUES: &[(&str, &str, &str)] = &[
    (
        "retention.ms",
        "abc",
        "Invalid value abc for configuration retention.ms: Not a number of type LONG; allowed: at least -1",
    ),
    (
        "retention.ms",
        "-2",
        "Invalid value -2 for configuration retention.ms: Value must be at least -1; allowed: at least -1",
    ),
    (
        "segment.bytes",
        "1024",
        "Invalid value 1024 for configuration segment.bytes: Value must be at least 1048576; allowed: at least 1048576, at most 2147483647",
    ),
    (
        "max.message.bytes",
        "2147483648",
        "Invalid value 2147483648 for configuration max.message.bytes: allowed: at least 0, at most 2147483647",
    ),
    (
        "preallocate",
        "yes",
        "Invalid value yes for configuration preallocate: Expected value to be either true or false",
    ),
    (
        "compression.type",
        "brotli",
        "Invalid value brotli for configuration compression.type: String must be one of: uncompressed, zstd, lz4, snappy, gzip, producer",
    ),
    (
        "cleanup.policy",
        "delete,drop",
        "Invalid value delete,drop for configuration cleanup.policy: drop is unknown; allowed: a comma-separated list of compact, delete",
    ),
    (
        "cleanup.policy",
        "delete,delete",
        "Invalid value delete,delete for configuration cleanup.policy: delete is listed twice; allowed: a comma-separated list of compact, delete",
    ),
    (
        "compression.gzip.level",
        "0",
        "Invalid value 0 for configuration compression.gzip.level: allowed: -1 to 9, not 0",
    ),
    (
        "min.cleanable.dirty.ratio",
        "1.5",
        "Invalid value 1.5 for configuration min.cleanable.dirty.ratio: allowed: 0 to 1",
    ),
    (
        "min.cleanable.dirty.ratio",
        "NaN",
        "Invalid value NaN for configuration min.cleanable.dirty.ratio: Not a number of type DOUBLE; allowed: 0 to 1",
    ),
    ("retention.m", "1", "Unknown topic config name: retention.m; did you mean retention.ms?"),
    (
        "log.retention.ms",
        "1",
        "Unknown topic config name: log.retention.ms: it is a broker config (KafkaCluster, spec.config)",
    ),
    ("no.such.thing.at.all", "1", "Unknown topic config name: no.such.thing.at.all"),
];

#[test]
fn invalid_value_errors_list_allowed_values() {
    for (name, value, message) in INVALID_VALUES {
        assert_eq!(check_topic(name, value).unwrap_err().to_string(), *message);
    }
    let message = check_broker("zookeeper.connect", "x").unwrap_err().to_string();
    assert_eq!(
        message,
        "Unknown broker config name: zookeeper.connect: Milena does not use ZooKeeper; remove this config"
    );
}

#[test]
fn valid_values_are_parsed_like_kafka() {
    let cases = [
        ("retention.ms", " 1000 "),
        ("retention.ms", "+5"),
        ("retention.bytes", "-1"),
        ("preallocate", "TRUE"),
        ("cleanup.policy", "compact , delete"),
        ("cleanup.policy", ""),
        ("compression.zstd.level", "-131072"),
        ("follower.replication.throttled.replicas", "*"),
        ("follower.replication.throttled.replicas", "0:1,1:2"),
        ("remote.storage.enable", "False"),
        ("min.cleanable.dirty.ratio", "5e-1"),
    ];
    for (name, value) in cases {
        assert_eq!(check_topic(name, value), Ok(()), "{name}={value}");
    }
}

#[test]
fn long_input_is_truncated_in_messages() {
    let long = "é".repeat(MAX_VALUE);
    for message in
        [check_topic("retention.ms", &long), check_topic(&long, "1")].map(|e| e.unwrap_err().to_string())
    {
        assert!(message.len() < 400, "{message}");
    }
}

#[test]
fn conflicting_configs_are_rejected() {
    let wrong = config(&[("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "9")]);
    assert!(matches!(check_topic_config(&wrong), Err(SettingError::Conflict(_))));
}

#[test]
fn a_topic_inherits_from_the_first_broker_setting() {
    let retention = topic_setting("retention.ms").unwrap();
    let nothing = BTreeMap::new();
    let broker = config(&[("log.retention.hours", "2"), ("log.retention.minutes", "3")]);
    let topic = config(&[("retention.ms", "7")]);
    let layers = [Layer { source: Source::Start, config: &broker }];
    let own = |config| Layer { source: Source::Topic, config };
    let values: Vec<_> = synonyms(retention, own(&topic), &layers)
        .into_iter()
        .map(|e| (e.name, e.value.into_owned()))
        .collect();
    let expected =
        [("retention.ms", "7"), ("log.retention.minutes", "180000"), ("log.retention.hours", "7200000")];
    assert_eq!(values, expected.map(|(name, value)| (name, value.to_owned())));
    assert_eq!(synonyms(retention, own(&nothing), &[]), [], "the default is that of another unit");
    assert_eq!(effective(retention, &nothing, &broker), "180000");
    let forever = config(&[("log.retention.hours", "-1")]);
    assert_eq!(effective(retention, &nothing, &forever), "-1");
}

/// Matches Kafka's output for a retention that is set per broker, cluster-wide and in server.properties.
#[test]
fn broker_config_lists_all_synonyms() {
    let (own, all) = (config(&[("log.retention.ms", "5")]), config(&[("log.retention.ms", "6")]));
    let start = config(&[("log.retention.hours", "7")]);
    let layers = [(Source::OneBroker, &own), (Source::AllBrokers, &all), (Source::Start, &start)]
        .map(|(source, config)| Layer { source, config });
    let described = |name: &str| -> Vec<(String, String, Source)> {
        let all = own_synonyms(broker_setting(name).unwrap(), &layers).into_iter();
        all.map(|one| (one.name.to_owned(), one.value.into_owned(), one.source)).collect()
    };
    let row = |name: &str, value: &str, source| (name.to_owned(), value.to_owned(), source);
    let hours =
        [row("log.retention.hours", "7", Source::Start), row("log.retention.hours", "168", Source::Default)];
    assert_eq!(described("log.retention.hours"), hours);
    let first =
        [row("log.retention.ms", "5", Source::OneBroker), row("log.retention.ms", "6", Source::AllBrokers)];
    assert_eq!(described("log.retention.ms"), [first, hours].concat());
    assert_eq!(described("log.retention.minutes"), []);
    assert_eq!(described("log.segment.bytes"), [row("log.segment.bytes", "1073741824", Source::Default)]);
}

const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";

/// The messages match Apache Kafka 4.4.
#[test]
fn group_configs_outside_broker_bounds_are_rejected() {
    let near = [
        ("group.consumer.min.session.timeout.ms", "6000"),
        ("group.consumer.max.heartbeat.interval.ms", "50000"),
    ];
    for (brokers, group, says) in [
        (&[][..], &[(SESSION, "50000"), (HEARTBEAT, "6000")][..], None),
        (&[], &[], None),
        (
            &[],
            &[(HEARTBEAT, "4000")],
            Some("consumer.heartbeat.interval.ms must be in the range 5000 to 15000 inclusive."),
        ),
        (
            &[],
            &[(SESSION, "60001")],
            Some("consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive."),
        ),
        (&near, &[(SESSION, "6000")], None),
        (
            &near,
            &[(SESSION, "6000"), (HEARTBEAT, "6000")],
            Some("consumer.session.timeout.ms must be greater than consumer.heartbeat.interval.ms"),
        ),
        (
            &near,
            &[(HEARTBEAT, "45000")],
            Some("consumer.session.timeout.ms must be greater than consumer.heartbeat.interval.ms"),
        ),
        (
            &[],
            &[(SESSION, "soon")],
            Some(
                "Invalid value soon for configuration consumer.session.timeout.ms: Not a number of type INT; allowed: at least 1, at most 2147483647",
            ),
        ),
        (
            &[],
            &[("group.consumer.session.timeout.ms", "50000")],
            Some(
                "Unknown group config name: group.consumer.session.timeout.ms; did you mean consumer.session.timeout.ms?",
            ),
        ),
        (
            &[],
            &[("share.delivery.count.limit", "11")],
            Some("share.delivery.count.limit must be in the range 2 to 10 inclusive."),
        ),
        (
            &[],
            &[("streams.num.standby.replicas", "3")],
            Some("streams.num.standby.replicas must be less than or equal to 2"),
        ),
        (
            &[],
            &[("errors.deadletterqueue.topic.name", "__dead")],
            Some("errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'"),
        ),
    ] {
        let checked = check_group_config(&config(group), &config(brokers)).map_err(|error| error.to_string());
        assert_eq!(checked.err().as_deref(), says, "{group:?}");
    }
}

#[test]
fn group_values_are_clamped_to_broker_bounds() {
    // The broker's minimum and maximum limit only the values that a group sets. The broker's own defaults for
    // groups may lie outside them.
    let quick =
        [("group.consumer.session.timeout.ms", "10000"), ("group.consumer.heartbeat.interval.ms", "500")];
    let tight = [("group.consumer.max.session.timeout.ms", "50000")];
    for (brokers, group, expected) in [
        (&[][..], &[][..], (45_000, 5_000, 1_000)),
        (&quick, &[], (10_000, 500, 1_000)),
        (&quick, &[(SESSION, "55000")], (55_000, 500, 1_000)),
        (&tight, &[(SESSION, "55000"), (HEARTBEAT, "4000")], (50_000, 5_000, 1_000)),
        (&[], &[("consumer.assignment.interval.ms", "20000")], (45_000, 5_000, 15_000)),
    ] {
        let value = |name| group_value(name, &config(group), &config(brokers)).parse::<i64>().unwrap();
        let found = (value(SESSION), value(HEARTBEAT), value("consumer.assignment.interval.ms"));
        assert_eq!(found, expected, "{group:?}");
    }
}

#[test]
fn group_ids_are_any_text_within_limits() {
    for id in ["g", "a b/c:d\n{é}", "..", &"g".repeat(32_767)] {
        assert_eq!(check_group_id(id), Ok(()));
    }
    for id in ["", &"g".repeat(32_768)] {
        assert!(check_group_id(id).unwrap_err().to_string().len() < 100);
    }
    let groups =
        |count: usize| (0..count).map(|id| (format!("{id}"), config(&[(SESSION, "50000")]))).collect();
    assert_eq!(check_groups_fit(&groups(5_000)), Ok(()));
    assert!(check_groups_fit(&groups(20_000)).unwrap_err().to_string().contains("gone"));
}
