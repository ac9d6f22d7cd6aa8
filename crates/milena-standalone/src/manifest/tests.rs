use super::*;

const TOPIC: &str = "\
apiVersion: milena.dev/v1alpha1
kind: KafkaTopic
metadata: {name: sample}
spec:
  cluster: demo
  partitions: 3
  config: {retention.ms: 604800000}
";

const CLUSTER: &str = "\
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: demo}
spec:
  brokers: 3
  storage: {size: 10Gi}
  config: {min.insync.replicas: 2}
";

fn error(text: &str) -> String {
    parse(Path::new("topic.yaml"), text).unwrap_err().to_string()
}

#[test]
fn several_documents_in_a_file() {
    let text = format!("# both\n---\n{CLUSTER}---\n{TOPIC}---\n");
    let manifests = parse(Path::new("all.yaml"), &text).unwrap();
    let [Manifest::Cluster(cluster), Manifest::Topic(topic)] = manifests.as_slice() else {
        panic!("{manifests:?}")
    };
    assert_eq!(cluster.spec.brokers, 3);
    assert_eq!(topic.spec.partitions, 3);
    assert_eq!(topic.spec.config["retention.ms"].as_str(), "604800000");
}

#[test]
fn min_ready_seconds_is_accepted_and_a_misspelling_is_not() {
    parse(Path::new("cluster.yaml"), &format!("{CLUSTER}  minReadySeconds: 120\n")).unwrap();
    let wrong = error(&format!("{CLUSTER}  minReadySecond: 120\n"));
    assert!(wrong.contains("spec.minReadySecond: there is no such field"), "{wrong}");
}

#[test]
fn connect_resources_are_skipped() {
    let object =
        |kind: &str| format!("{{apiVersion: {GROUP}/{VERSION}, kind: {kind}, metadata: {{name: a}}}}");
    let (connect, connector) = (object("KafkaConnect"), object("KafkaConnector"));
    let text = format!("{connect}\n---\n{TOPIC}---\napiVersion: v1\nkind: List\nitems:\n- {connector}\n");
    let manifests = parse(Path::new("all.yaml"), &text).unwrap();
    assert!(matches!(manifests.as_slice(), [Manifest::Topic(_)]), "{manifests:?}");
    let unconverted = error(&connect.replace(GROUP, "kafka.strimzi.io"));
    assert!(unconverted.contains("is not supported"), "{unconverted}");
}

/// Files as people write them for kubectl.
#[test]
fn accepts_what_kubectl_accepts() {
    let topics = |text: &str| -> Vec<KafkaTopic> {
        let manifests =
            parse(Path::new("topics.yaml"), text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let topic =
            |manifest| if let Manifest::Topic(topic) = manifest { *topic } else { panic!("{manifest:?}") };
        manifests.into_iter().map(topic).collect()
    };
    let retention = |topic: &KafkaTopic| topic.spec.config["retention.ms"].to_string();
    let with = |from: &str, to: &str| topics(&TOPIC.replace(from, to)).pop().unwrap();
    assert_eq!(retention(&with("604800000", "604_800_000")), "604800000");
    assert_eq!(with("partitions: 3", "partitions: 0x10").spec.partitions, 16);
    let unclean = with("retention.ms: 604800000", "unclean.leader.election.enable: yes");
    assert_eq!(unclean.spec.config["unclean.leader.election.enable"].to_string(), "true");

    let anchor = "config: &kept {retention.ms: 604_800_000, cleanup.policy: compact}";
    let first = TOPIC.replace("config: {retention.ms: 604800000}", anchor);
    let item = |text: &str| format!("- {}", text.trim_end().replace('\n', "\n  "));
    let second = TOPIC
        .replace("sample", "other")
        .replace("{retention.ms: 604800000}", "\n    <<: *kept\n    cleanup.policy: delete");
    let list = format!(
        "apiVersion: milena.dev/v1alpha1\nkind: KafkaTopicList\nitems:\n{}\n{}\n",
        item(&first),
        item(&second)
    );
    let both = topics(&list);
    assert_eq!(both.iter().map(retention).collect::<Vec<_>>(), ["604800000"; 2]);
    assert_eq!(both[1].spec.config["cleanup.policy"].to_string(), "delete");

    let json = serde_json::to_string_pretty(&both[0]).unwrap().replace("  ", "\t");
    assert_eq!(topics(&format!("{json}\n{json}")).len(), 2, "concatenated JSON objects");
    assert_eq!(topics(&format!("--- # first\n{TOPIC}...\n--- {json}\n---\n# none\n")).len(), 2);
    assert_eq!(topics(&TOPIC.replace('\n', "\r\n")).len(), 1);
    let wrong = error(&format!("{json}\n{}", json.replace("\"partitions\": 3", "\"partitions\": 0")));
    let line = json.lines().count() + json.lines().position(|line| line.contains("partitions")).unwrap() + 1;
    assert!(wrong.starts_with(&format!("topic.yaml:{line}: spec.partitions: 0 is out of range")), "{wrong}");
    let wrong = error(&TOPIC.replace("name: sample", "name: no"));
    assert!(
        wrong.starts_with("topic.yaml:3: metadata.name: invalid type: boolean")
            && wrong.contains("in quotes"),
        "{wrong}"
    );
}

#[test]
fn no_message_shows_a_password() {
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: alice}\n";
    let user =
        USER.replace("  quotas:", "  authentication: {type: scram-sha-512, password: 4711}\n  quotas:");
    for text in [
        format!("{secret}stringData: {{password: 4711}}\n"),
        format!("{secret}data: {{password: [4711]}}\n"),
        user,
    ] {
        let wrong = error(&text);
        assert!(!wrong.contains("4711") && wrong.contains("assword"), "{wrong}");
    }
}

#[test]
fn errors_name_file_line_field_and_what_is_allowed() {
    let wrong = error(&TOPIC.replace("partitions: 3", "partitions: 0"));
    assert_eq!(wrong, "topic.yaml:6: spec.partitions: 0 is out of range; allowed: 1 to 10000");
    let wrong = error(&TOPIC.replace("retention.ms: 604800000", "retention.ms: soon"));
    assert!(wrong.starts_with("topic.yaml:7: spec.config.retention.ms: "), "{wrong}");
    let wrong = error(&format!("{CLUSTER}---\n{}", TOPIC.replace("kind: KafkaTopic", "kind: Topic")));
    let kinds = "KafkaCluster, KafkaTopic, KafkaUser, KafkaMirror, KafkaSchema, Secret";
    assert_eq!(wrong, format!("topic.yaml:10: kind: 'Topic' is not supported; allowed: {kinds}"));
    let wrong = error(&TOPIC.replace("  partitions: 3", "  partition: 3"));
    assert!(wrong.starts_with("topic.yaml:6: spec.partition: there is no such field; allowed: "), "{wrong}");
    let wrong = error(&TOPIC.replace("  partitions: 3", "  partitions: 3\n  replicas: 65"));
    assert!(
        wrong.starts_with("topic.yaml:7: spec.replicas: 65 is out of range; allowed: 1 to 64"),
        "{wrong}"
    );
    let groups = |settings: &str| error(&format!("{CLUSTER}  configByGroup:\n    a b: {{{settings}}}\n"));
    let wrong = groups("consumer.session.timeout.ms: soon");
    assert!(
        wrong.starts_with("topic.yaml:9: spec.configByGroup.a b.consumer.session.timeout.ms: "),
        "{wrong}"
    );
    let wrong = groups("consumer.session.timeout.ms: 70000");
    assert!(
        wrong.starts_with("topic.yaml:9: spec.configByGroup.a b: consumer.session.timeout.ms must be "),
        "{wrong}"
    );
    let wrong = error(&TOPIC.replace("name: sample", "name: Sample"));
    assert!(wrong.starts_with("topic.yaml:3: metadata.name: 'Sample'"), "{wrong}");
}

const USER: &str = "\
apiVersion: milena.dev/v1alpha1
kind: KafkaUser
metadata: {name: alice}
spec:
  cluster: demo
  quotas: {producerByteRate: 1048576, requestPercentage: 0}
  authorization:
    type: simple
    acls:
    - resource: {type: topic, name: orders, patternType: literal}
      operations: [Read]
      host: '*'
    - resource: {type: group, name: billing, patternType: prefix}
      operations: [Read]
      host: 10.0.0.1
";

/// Ignoring a misspelled `hosts` would widen an ACL from one host to all.
#[test]
fn unknown_fields_are_rejected_at_any_depth() {
    let unknown = |from: &str, to: &str| error(&USER.replace(from, to));
    assert!(matches!(parse(Path::new("user.yaml"), USER).unwrap().as_slice(), [Manifest::User(_)]));
    let wrong = unknown("host: 10", "hosts: 10");
    assert!(wrong.starts_with("topic.yaml:15: spec.authorization.acls.hosts: there is no such"), "{wrong}");
    let wrong = unknown("patternType: prefix", "patterntype: prefix");
    assert!(wrong.starts_with("topic.yaml:13: spec.authorization.acls.resource.patterntype: "), "{wrong}");
    let wrong = unknown("cluster: demo", "userName: User:alice\n  cluster: demo");
    assert!(wrong.starts_with("topic.yaml:5: spec.userName: invalid user name"), "{wrong}");
    let wrong = unknown("acls:", "acl:");
    assert!(wrong.starts_with("topic.yaml:9: spec.authorization.acl: there is no such field"), "{wrong}");
    let wrong = error(&format!("{CLUSTER}  authorization: {{superUser: [alice]}}\n"));
    assert!(
        wrong.starts_with("topic.yaml:8: spec.authorization.superUser: there is no such field"),
        "{wrong}"
    );
    // Fields that are empty or equal to their default are still known fields.
    let listener = "{name: a, port: 9092, tls: false, authentication: {type: plain, allowPlainText: false}}";
    let more = format!("{CLUSTER}  authorization:\n  pod: {{labels: {{}}}}\n  listeners: [{listener}]\n");
    assert!(parse(Path::new("cluster.yaml"), &more).is_ok());
}

#[test]
fn first_release_files_remain_valid() {
    let file = CLUSTER.replace("size: ", "deleteClaim: true, size: ") + "  pod: {lables: {team: shop}}\n";
    assert!(file.contains("deleteClaim"));
    assert!(matches!(parse(Path::new("cluster.yaml"), &file).unwrap().as_slice(), [Manifest::Cluster(_)]));
}

#[test]
fn quotas_have_bounds_as_in_kubernetes() {
    let wrong = error(&USER.replace("producerByteRate: 1048576", "producerByteRate: 0"));
    assert_eq!(wrong, "topic.yaml:6: spec.quotas.producerByteRate: 0 is out of range; allowed: 1 or more");
    let wrong = error(&format!("{CLUSTER}  quotas: {{clients: {{app: {{requestPercentage: -1}}}}}}\n"));
    assert!(wrong.starts_with("topic.yaml:8: spec.quotas.clients.app.requestPercentage: -1"), "{wrong}");
}

#[test]
fn listeners_are_refused_as_in_kubernetes() {
    let with = |second: &str| {
        let listeners = format!("{CLUSTER}  listeners:\n  - {{name: plain, port: 9092}}\n  - {{{second}}}\n");
        parse(Path::new("cluster.yaml"), &listeners).err().map(|error| error.to_string())
    };
    assert_eq!(with("name: other, port: 9093"), None);
    for (second, why) in [
        ("name: plain, port: 9093", "two listeners named plain"),
        ("name: other, port: 9092", "port 9092 is used by both plain and other"),
        ("name: My-Own, port: 9093", "'My-Own' is not a valid listener name"),
        ("name: other, port: 80", "out of range; allowed: 1024 to 65535"),
        (
            "name: other, port: 9093, configuration: {brokerCertChainAndKey: {secretName: tls}}",
            "needs tls: true",
        ),
    ] {
        let wrong = with(second).unwrap();
        assert!(wrong.starts_with("cluster.yaml:8: spec.listeners: ") && wrong.contains(why), "{wrong}");
    }
}

/// `kubectl get -o yaml` prints several objects as a list.
#[test]
fn a_list_is_its_items() {
    let item = |text: &str| format!("- {}", text.trim_end().replace('\n', "\n  "));
    let list = format!("apiVersion: v1\nitems:\n{}\n{}\nkind: List\n", item(CLUSTER), item(USER));
    let manifests = parse(Path::new("all.yaml"), &list).unwrap();
    assert!(matches!(manifests.as_slice(), [Manifest::Cluster(_), Manifest::User(_)]), "{manifests:?}");
    let wrong = error(&list.replace("host: 10.0.0.1", "host: 10.0.0.0/33"));
    assert!(wrong.starts_with("topic.yaml:18: spec.authorization.acls: host '10.0.0.0/33'"), "{wrong}");
}

#[test]
fn utf16_manifest_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("topic.yaml");
    let text: Vec<u8> = format!("\u{feff}{TOPIC}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&file, text).unwrap();
    assert!(matches!(read(&file).unwrap().as_slice(), [Manifest::Topic(_)]));
}

#[test]
fn latin1_is_accepted_only_in_comments() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, [b"# f\xfcr\n", TOPIC.as_bytes()].concat()).unwrap();
    assert!(matches!(read(file.path()).unwrap().as_slice(), [Manifest::Topic(_)]));
    fs::write(&file, b"# f\xfcr\nkind: Secret\nstringData: {password: f\xfcr}\n").unwrap();
    let error = read(file.path()).unwrap_err().to_string();
    assert!(error.ends_with(":3: the text is in an unsupported encoding; save as UTF-8"), "{error}");
}

#[test]
fn invisible_mistakes_are_explained() {
    let wrong = error(&TOPIC.replace("kind: ", "kind:\u{a0}"));
    assert!(wrong.starts_with("topic.yaml:2: there is a no-break space"), "{wrong}");
    let wrong = error(&TOPIC.replace("  cluster", "\tcluster"));
    assert!(wrong.starts_with("topic.yaml:5: there is a tab where"), "{wrong}");
    let wrong = error(&format!("{CLUSTER}---\n```yaml\n{TOPIC}"));
    assert!(wrong.starts_with("topic.yaml:9: ``` is Markdown"), "{wrong}");
}

#[test]
fn invalid_yaml_is_reported_with_its_line() {
    let wrong = error(&format!("{TOPIC}---\nkind: [unclosed\n"));
    assert!(wrong.starts_with("topic.yaml:") && !wrong.starts_with("topic.yaml:1:"), "{wrong}");
    let wrong = error(&TOPIC.replace("partitions: 3", "partitions: many"));
    assert_eq!(wrong, r#"topic.yaml:6: spec.partitions: invalid type: string "many", expected i32"#);
    let wrong = error(&CLUSTER.replace("storage: {size: 10Gi}", "storage: {size: 10Gi, volumes: [many]}"));
    assert!(wrong.starts_with("topic.yaml:6: spec.storage.volumes: invalid type: sequence"), "{wrong}");
    let wrong = error(&TOPIC.replace("  cluster: demo\n", ""));
    assert_eq!(wrong, "topic.yaml:4: spec: missing field `cluster`");
}
