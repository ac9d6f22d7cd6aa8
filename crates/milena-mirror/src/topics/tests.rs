use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId,
        metadata_response::{MetadataResponseBroker, MetadataResponsePartition},
    },
    protocol::StrBytes,
};
use milena_auth::acl::{AclOperation, AclPatternType, AclPermission, AclResourceType, Binding, bindings};
use milena_control::{
    cluster::Users,
    quotas::{Quota, QuotaEntity, QuotaSubject},
};
use milena_crds::{
    KafkaUser,
    configs::Config,
    mirror::Patterns,
    partition::PartitionState,
    user::{Quotas, SharedQuotas},
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::{
    acls::{SourceQuotas, shared_quota_changes, user_changes},
    claims::{Comparison, LogEnds, check_claim, check_topic},
    configs::{ConfigDifference, Defaults, SourceConfig, SourceConfigs},
    deletions::{DeletionGuard, Deletions, Review, SourceTopicState, source_topic_state},
    *,
};
use crate::write_back::LogMatch;

fn plan(topics: &[&str]) -> MirrorPlan {
    let topics = Patterns(topics.iter().map(|pattern| (*pattern).to_owned()).collect());
    MirrorPlan {
        name: "old".into(),
        uid: "1".into(),
        topics,
        groups: Patterns::all(),
        ..MirrorPlan::default()
    }
}

fn topic(name: &str, id: Uuid, partitions: usize, mirrored: Option<Mirrored>) -> Arc<Topic> {
    let state = "replicas=0 leader=0 leaderEpoch=0 partitionEpoch=0 isr=0.0000000a-0 elr= mirror=old";
    Arc::new(Topic {
        id,
        name: name.into(),
        config: Config::new(),
        replicas: None,
        remote: Default::default(),
        moves: Default::default(),
        partitions: vec![Some(state.parse::<PartitionState>().unwrap()); partitions],
        mirror: mirrored.as_ref().map(|mirrored| mirrored.mirror.as_str().into()),
        origin: mirrored.map(|mirrored| mirrored.origin),
    })
}

/// Topic id and partition count, by topic name.
type Topics = BTreeMap<&'static str, (u128, usize)>;

/// Returns the Metadata response of one of three brokers, for all topics or only for `requested`.
fn metadata_response(
    cluster: &str,
    topics: &Topics,
    hidden: Option<&str>,
    requested: Option<&str>,
) -> MetadataResponse {
    let named =
        |name: &str| MetadataResponseTopic::default().with_name(Some(StrBytes::from(name.to_owned()).into()));
    let described = |name: &str| match topics.get(name) {
        _ if hidden == Some(name) => {
            named(name).with_error_code(ResponseError::TopicAuthorizationFailed.code())
        }
        None => named(name).with_error_code(ResponseError::UnknownTopicOrPartition.code()),
        Some((id, count)) => {
            let partition = |index| MetadataResponsePartition::default().with_partition_index(index);
            named(name)
                .with_topic_id(Uuid::from_u128(*id))
                .with_partitions((0..).take(*count).map(partition).collect())
        }
    };
    let topics = match requested {
        Some(name) => vec![described(name)],
        None => topics.keys().filter(|name| hidden != Some(**name)).map(|name| described(name)).collect(),
    };
    MetadataResponse::default()
        .with_cluster_id(Some(cluster.to_owned().into()))
        .with_controller_id(BrokerId(0))
        .with_brokers(vec![MetadataResponseBroker::default(); 3])
        .with_topics(topics)
}

#[test]
fn topics_converge_and_existing_source_topics_are_never_deleted() {
    const NAMES: [&str; 4] = ["a", "b", "_schemas", "__consumer_offsets"];
    for seed in 0..60 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (mut history, mut known) = (vec![Topics::new()], [0; 3]);
        let (mut image, mut deletions) = (ClusterImage::default(), Deletions::default());
        for second in 0..260_u32 {
            let is_calm = second >= 200;
            let mut now = history.last().unwrap().clone();
            match (NAMES[random.random_range(0..4)], random.random_range(0..12)) {
                _ if is_calm => {}
                (name, 0) => drop(now.remove(name)),
                (name, 1) => drop(now.insert(name, (u128::from(second) + 1, 1))),
                (name, 2) => now.entry(name).or_insert((u128::from(second) + 1, 0)).1 += 1,
                _ => {}
            }
            history.push(now.clone());
            // Brokers learn of changes late, but never go back to older metadata.
            for known in &mut known {
                *known = if is_calm || random.random_bool(0.2) { history.len() - 1 } else { *known };
            }
            let mut fault = || !is_calm && random.random_bool(0.2);
            let plan = plan(if fault() { &["!a"] } else { &["*"] });
            let (hidden, is_other, is_silent) =
                (fault().then_some("b"), fault() && !image.topics.is_empty(), fault());
            let query = |broker: usize, name: Option<&str>| match is_other {
                true => metadata_response("other", &Topics::new(), None, name),
                false => metadata_response("source", &history[known[broker]], hidden, name),
            };
            let (listing, before) = (Listing::of(&query(random.random_range(0..3), None)), image.clone());
            let mut fates = Vec::new();
            for difference in compare(&plan, &before, &listing).unwrap_or_default() {
                let id = before.topic(difference.name()).map_or(Uuid::from_u128(random.random()), |it| it.id);
                match difference {
                    Difference::Missing(_, there) | Difference::Grown(_, there) => {
                        let mirrored = Some(listing.mirrored(&plan, there));
                        image.put_topic(topic(difference.name(), id, there.leaders.len(), mirrored));
                    }
                    Difference::Unlisted(here) => {
                        let responses =
                            [0, 1, 2].map(|it| (it > 0 || !is_silent).then(|| query(it, Some(&here.name))));
                        fates.push((id, source_topic_state(here, &responses)));
                    }
                    _ => {}
                }
            }
            for id in deletions.decide(&fates, &listing, Duration::from_secs(second.into())) {
                let here = before.topic_by_id(id).unwrap();
                let there = now.get(&*here.name).map(|(id, _)| Uuid::from_u128(*id));
                assert!(there != Some(here.source_id()) && plan.topics.matches(&here.name), "seed {seed}");
                image.remove_topic(id);
            }
        }
        let mut wanted = history.pop().unwrap();
        wanted.remove("__consumer_offsets");
        let found =
            image.topics.values().map(|it| (&*it.name, (it.source_id().as_u128(), it.partitions.len())));
        assert_eq!(found.collect::<BTreeMap<_, _>>(), wanted, "seed {seed}");
    }
}

#[test]
fn only_this_mirrors_topics_of_this_source_can_be_unlisted() {
    let listing = Listing::of(&metadata_response("source", &[("a", (1, 1))].into(), None, None));
    let (plan, mut image) = (plan(&["*"]), ClusterImage::default());
    image.put_topic(topic(
        "a",
        Uuid::from_u128(1),
        1,
        Some(listing.mirrored(&plan, listing.topic("a").unwrap())),
    ));
    image.put_topic(topic("local", Uuid::from_u128(2), 1, None));
    assert_eq!(compare(&plan, &image, &listing), Ok(Vec::new()));
    let empty = Listing { topics: BTreeMap::new(), ..listing.clone() };
    assert_eq!(compare(&plan, &image, &empty), Ok(vec![Difference::Unlisted(image.topic("a").unwrap())]));
    let applied_again = MirrorPlan { uid: "2".into(), ..plan.clone() };
    assert_eq!(compare(&applied_again, &image, &empty), Ok(Vec::new()));
    assert!(matches!(compare(&applied_again, &image, &listing).unwrap()[..], [Difference::Unclaimed(..)]));
    let recreated = Listing { cluster: "other".into(), ..empty };
    assert_eq!(compare(&plan, &image, &recreated).unwrap_err().reason, "SourceMadeAnew");
    image.cluster_id = "source".into();
    assert_eq!(compare(&plan, &image, &listing).unwrap_err().reason, "SourceIsThisCluster");
}

#[test]
fn topic_is_claimed_only_if_no_record_is_lost() {
    use LogMatch::{Different, Same, Unknown};
    let there =
        SourceTopic { id: Some(Uuid::from_u128(1)), leaders: vec![0], replicas: 1, is_internal: false };
    for (id, partitions, (our_end, their_end, likeness), refused) in [
        (2, 1, (0, 9, Unknown), None),
        (2, 2, (0, 9, Unknown), Some("TopicExists")),
        (2, 1, (5, 9, Unknown), Some("TopicExists")),
        (2, 1, (5, 9, Different), Some("TopicExists")),
        (2, 1, (5, 9, Same), None),
        (1, 1, (5, 9, Unknown), None),
        (1, 1, (5, 9, Different), Some("RecordsOnlyHere")),
        (1, 1, (10, 9, Same), Some("RecordsOnlyHere")),
    ] {
        let here = topic("a", Uuid::from_u128(id), partitions, None);
        let found = check_claim(&here, &there, &[LogEnds { our_end, their_end, likeness }]).err();
        assert_eq!(found.map(|trouble| trouble.reason).as_deref(), refused, "{id} {our_end} {likeness:?}");
    }
}

/// Returns a copy of the topic whose partitions are not marked as mirrored.
fn served_here(topic: &Topic) -> Topic {
    let mut topic = topic.clone();
    topic.partitions.iter_mut().flatten().for_each(|state| state.mirror = None);
    topic
}

#[test]
fn claim_is_refused_if_following_would_empty_a_local_log() {
    let id = Uuid::from_u128(1);
    let there = SourceTopic { id: Some(id), leaders: vec![0], replicas: 1, is_internal: false };
    let here = served_here(&topic("a", id, 1, None));
    let logs = LogEnds { our_end: 5, their_end: 9, likeness: LogMatch::Unknown };
    let check = |their_start| check_topic(&here, &there, &[Comparison { logs, our_start: 0, their_start }]);
    assert_eq!(check(4), Ok(()));
    assert_eq!(check(5).unwrap_err().reason, "RecordsOnlyHere");
}

#[test]
fn cut_over_topic_is_claimed_only_by_another_mirror_on_request() {
    let listing = Listing::of(&metadata_response("source", &[("a", (1, 1))].into(), None, None));
    let (first, mut image) = (plan(&["*"]), ClusterImage::default());
    let mirrored = listing.mirrored(&first, listing.topic("a").unwrap());
    image.put_topic(Arc::new(served_here(&topic("a", Uuid::from_u128(1), 1, Some(mirrored)))));
    for (name, reclaim, is_claimed) in
        [("old", "", false), ("old", "*", false), ("new", "b", false), ("new", "a", true)]
    {
        let plan = MirrorPlan { name: name.into(), reclaim: Patterns(vec![reclaim.into()]), ..first.clone() };
        let found = compare(&plan, &image, &listing).unwrap();
        assert_eq!(matches!(found[..], [Difference::CutOver(_)]), !is_claimed, "{name} {reclaim}");
    }
    let cleaned_up = Listing { topics: BTreeMap::new(), ..listing };
    assert_eq!(compare(&first, &image, &cleaned_up), Ok(Vec::new()));
}

#[test]
fn confirmation_covers_only_the_topics_that_the_condition_named() {
    let topics = [1, 2, 3, 4].map(|id| topic("a", Uuid::from_u128(id), 1, None));
    let review = |guard: &mut DeletionGuard, token: &str, gone: &[Arc<Topic>], is_restorable| {
        let plan = MirrorPlan { confirmed_deletions: token.to_owned(), ..plan(&["*"]) };
        let fates: Vec<_> = gone.iter().map(|topic| (&**topic, SourceTopicState::Deleted)).collect();
        match guard.review(&plan, &fates, gone.iter().map(|topic| topic.id).collect(), is_restorable) {
            Review::Proceed(due) => Ok(due.len()),
            Review::Stop(trouble) => Err(trouble.unwrap().message.rsplit('"').nth(1).unwrap().to_owned()),
        }
    };
    let guard = &mut DeletionGuard::default();
    assert_eq!(review(guard, "", &topics[..1], true), Ok(1));
    let token = review(guard, "", &topics[..2], true).unwrap_err();
    assert!(review(guard, "", &topics[..1], true).is_err(), "removing one by hand confirms nothing");
    assert_eq!(review(guard, &token, &topics[..2], true), Ok(2));
    assert!(review(guard, &token, &topics[2..], true).is_err());
    assert!(review(&mut DeletionGuard::default(), "", &topics[..1], false).is_err());
}

fn config(all: &[(&str, &str)]) -> Config {
    all.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect()
}

#[test]
fn effective_source_configs_are_mirrored() {
    let theirs = [
        ("cleanup.policy", "delete", true),
        ("retention.ms", "604800000", false),
        ("retention.bytes", "5", false),
        ("segment.ms", "604800000", false),
        ("min.insync.replicas", "3", false),
        ("message.timestamp.difference.max.ms", "9223372036854775807", false),
        ("message.format.version", "1.1", false),
        ("confluent.placement", "x", true),
        ("confluent.value.schema.validation", "true", true),
        ("segment.bytes", "100", false),
        ("leader.replication.throttled.replicas", "0:7", true),
    ];
    let theirs =
        theirs.map(|(name, value, is_own)| (name.into(), SourceConfig { value: value.into(), is_own }));
    let (theirs, brokers) = (SourceConfigs(theirs.into()), config(&[("log.retention.hours", "1")]));
    let ours = config(&[("segment.ms", "1"), ("preallocate", "true")]);
    let ConfigDifference { changes, unsupported, .. } =
        theirs.changes_here(&ours, Defaults { brokers: &brokers, min_in_sync: 1, replicas: 2 });
    let wanted = [
        ("cleanup.policy", Some("delete")),
        ("message.timestamp.after.max.ms", Some("9223372036854775807")),
        ("min.insync.replicas", Some("2")),
        ("retention.bytes", Some("5")),
        ("retention.ms", Some("604800000")),
        ("segment.ms", None),
    ];
    assert_eq!(changes.iter().map(|(name, value)| (&**name, value.as_deref())).collect::<Vec<_>>(), wanted);
    assert_eq!(
        unsupported,
        ["confluent.placement=x", "confluent.value.schema.validation=true", "segment.bytes=100"]
    );
    let back = [("cleanup.policy".to_owned(), None), ("segment.ms".to_owned(), Some("1".to_owned()))];
    assert_eq!(theirs.changes_there(&ours), back.into());
}

/// Mirrors one config of the source to a topic with the override `current`. Returns the resulting override, and
/// whether the config is reported as a weaker default.
fn mirror_config(
    (name, value): (&str, &str),
    is_own: bool,
    current: Option<&str>,
    defaults: Defaults<'_>,
) -> (Option<String>, bool) {
    let theirs = SourceConfigs([(name.to_owned(), SourceConfig { value: value.to_owned(), is_own })].into());
    let ours = current.map_or_else(Config::new, |current| config(&[(name, current)]));
    let mut difference = theirs.changes_here(&ours, defaults);
    let result = difference.changes.remove(name).unwrap_or(current.map(str::to_owned));
    (result, difference.weaker_defaults == [format!("{name}={value}")])
}

#[test]
fn weaker_source_defaults_are_left_out() {
    let defaults = Defaults { brokers: &Config::new(), min_in_sync: 2, replicas: 3 };
    for (entry, other) in
        [(("min.insync.replicas", "1"), "3"), (("unclean.leader.election.enable", "true"), "false")]
    {
        let copied = (Some(entry.1.to_owned()), false);
        assert_eq!(mirror_config(entry, false, None, defaults), (None, true));
        assert_eq!(mirror_config(entry, false, Some(other), defaults), (None, true), "override was deleted");
        assert_eq!(mirror_config(entry, true, None, defaults), copied, "the topic's own value");
        assert_eq!(
            mirror_config(entry, false, Some(entry.1), defaults),
            copied,
            "an existing mirrored topic"
        );
    }
}

#[test]
fn stronger_source_defaults_are_mirrored() {
    let brokers = config(&[("unclean.leader.election.enable", "true")]);
    let defaults = Defaults { brokers: &brokers, min_in_sync: 2, replicas: 5 };
    for entry in [("min.insync.replicas", "3"), ("unclean.leader.election.enable", "false")] {
        assert_eq!(mirror_config(entry, false, None, defaults), (Some(entry.1.to_owned()), false));
    }
    for equal in [("min.insync.replicas", "2"), ("unclean.leader.election.enable", "true")] {
        assert_eq!(mirror_config(equal, false, None, defaults), (None, false));
    }
}

#[test]
fn source_minimum_stays_if_the_local_default_requires_all_replicas() {
    for (min_in_sync, replicas) in [(2, 1), (2, 2), (3, 2), (3, 3)] {
        let defaults = Defaults { brokers: &Config::new(), min_in_sync, replicas };
        let mirrored = mirror_config(("min.insync.replicas", "1"), false, None, defaults);
        assert_eq!(mirrored, (Some("1".to_owned()), false));
    }
}

fn rule(kind: AclResourceType, name: &str, pattern: AclPatternType) -> Binding {
    let (user, host) = ("CN=alice".to_owned(), "*".to_owned());
    let (operation, permission) = (AclOperation::Alter, AclPermission::Allow);
    Binding { kind, name: name.to_owned(), pattern, user, host, operation, permission }
}

#[test]
fn acls_are_narrowed_to_the_mirror_patterns() {
    use AclPatternType::{Literal, Prefix};
    use AclResourceType::{Cluster, Topic};
    let (few, mut users) = (plan(&["orders", "shop-*"]), Users::default());
    let rules = [
        rule(Topic, "*", Literal),
        rule(Topic, "shop-eu", Prefix),
        rule(Topic, "salaries", Literal),
        rule(Cluster, "kafka-cluster", Literal),
    ];
    let (object, spec) = user_changes(&few, &users, Some(&rules), None).pop().unwrap();
    let spec = spec.unwrap();
    let found: Vec<_> = bindings("CN=alice", &spec.authorization.as_ref().unwrap().acls).collect();
    assert_eq!(
        found,
        [rule(Topic, "orders", Literal), rule(Topic, "shop-", Prefix), rule(Topic, "shop-eu", Prefix)]
    );
    users.apply(&KafkaUser::new(&object, spec.clone()));
    users.apply(&KafkaUser::new("alice", spec));
    assert_eq!(user_changes(&few, &users, Some(&rules), None), []);
    assert_eq!(user_changes(&few, &users, None, Some(&SourceQuotas::new())), [], "ACLs are unreadable");
    assert_eq!(user_changes(&few, &users, Some(&[]), None), [(object, None)], "the local user stays");
    let all = user_changes(&plan(&["*"]), &users, Some(&rules), None).pop().unwrap().1.unwrap();
    assert_eq!(all.authorization.unwrap().acls.len(), rules.len());
}

#[test]
fn locally_set_shared_quota_is_kept() {
    let key = (QuotaEntity { user: Some(QuotaSubject::Others), client: None }, Quota::ProducerByteRate);
    let source =
        |value: Option<f64>| value.map(|value| (key.clone(), value)).into_iter().collect::<SourceQuotas>();
    for (ours, before, now, change, differs) in [
        (None, None, Some(1.0), Some(Some(1.0)), false),
        (Some(1), Some(1.0), Some(2.0), Some(Some(2.0)), false),
        (Some(1), Some(1.0), None, Some(None), false),
        (Some(5), Some(1.0), None, None, false),
        (Some(5), None, Some(1.0), None, true),
    ] {
        let mut users = Users::default();
        let quotas = Quotas { producer_byte_rate: ours, ..Quotas::default() };
        users.set_shared(None, &SharedQuotas { users: Some(quotas), ..SharedQuotas::default() });
        let (changes, differing) = shared_quota_changes(&users, &source(before), &source(now));
        assert_eq!((changes.get(&key.0).map(|it| it[&key.1]), !differing.is_empty()), (change, differs));
    }
}

#[test]
fn vendor_topics_are_mirrored_only_if_named_in_full() {
    for name in ["__amazon_msk_canary", "_confluent-metrics", "_redpanda.audit_log", "__strimzi_store_topic"]
    {
        assert!(!selects_topic(&plan(&["*", "_*"]), name), "{name}");
        assert!(selects_topic(&plan(&["*", name]), name), "{name}");
    }
    for name in
        ["_schemas", "_confluent-ksql-default__command_topic", "__amazon_msk_connect_offsets_a", "__own"]
    {
        assert!(selects_topic(&plan(&["*"]), name), "{name}");
    }
}
