//! Test objects, applied in order. A repeated name is an update.

/// An object to apply to the API server, and whether it must be rejected.
pub(crate) struct Case {
    pub kind: &'static str,
    pub name: &'static str,
    /// The object's spec, in YAML.
    pub spec: &'static str,
    /// Part of the expected error message, if the object must be rejected.
    pub refused: Option<&'static str>,
}

const fn topic(name: &'static str, spec: &'static str) -> Case {
    Case { kind: "KafkaTopic", name, spec, refused: None }
}

const fn cluster(name: &'static str, spec: &'static str) -> Case {
    Case { kind: "KafkaCluster", name, spec, refused: None }
}

const fn user(name: &'static str, spec: &'static str) -> Case {
    Case { kind: "KafkaUser", name, spec, refused: None }
}

const fn schema(name: &'static str, spec: &'static str) -> Case {
    Case { kind: "KafkaSchema", name, spec, refused: None }
}

impl Case {
    const fn refused(self, message: &'static str) -> Self {
        Self { refused: Some(message), ..self }
    }
}

/// A 250-character name, which is valid for an object but too long for a topic.
const LONG: &str = concat!(
    "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
    "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
    "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"
);

pub(crate) const CASES: &[Case] = &[
    topic("minimal", "{cluster: other}"),
    topic("a", "{cluster: demo, partitions: 3, config: {retention.ms: 604800000, min.insync.replicas: 2}}"),
    topic("a", "{cluster: demo, partitions: 3, config: {preallocate: true, min.cleanable.dirty.ratio: 0.5}}"),
    topic(
        "a",
        "{cluster: demo, partitions: 3, config: {retention.ms: '-1', preallocate: 'false', compression.type: gzip}}",
    ),
    topic(
        "a",
        "{cluster: demo, partitions: 3, config: {flush.ms: '9223372036854775807', cleanup.policy: 'compact,delete'}}",
    ),
    // The API server accepts changes that Milena cannot apply, such as fewer partitions, and the status
    // reports them. If it rejected them, deployment tools would delete and re-create the topic.
    topic("a", "{cluster: demo, partitions: 2}"),
    topic("a", "{cluster: demo, partitions: 4}"),
    topic("a", "{cluster: demo2, partitions: 4}"),
    topic("a", "{cluster: demo, partitions: 4, topicName: b}"),
    topic("a", "{cluster: demo, partitions: 4, topicName: a}"),
    topic("a", "{cluster: demo, partitions: 4, replicas: 3}"),
    topic("a", "{cluster: demo, partitions: 4, replicas: 2}"),
    topic("a", "{cluster: demo, partitions: 10001}").refused("less than or equal to 10000"),
    topic("b", "{cluster: demo, partitions: 0}").refused("greater than or equal to 1"),
    topic("b", "{cluster: demo, replicas: 0}").refused("greater than or equal to 1"),
    topic("b", "{cluster: demo, replicas: 65}").refused("less than or equal to 64"),
    topic("b", "{partitions: 1}").refused("spec.cluster: Required value"),
    topic("b", "{cluster: demo, topicName: 'a b'}").refused("other than ASCII alphanumerics"),
    topic("b", "{cluster: demo, topicName: ..}").refused("must not be empty"),
    topic("b", "{cluster: demo, topicName: ''}").refused("must not be empty"),
    topic("b", "{cluster: demo, topicName: __consumer_offsets}"),
    topic(LONG, "{cluster: demo}").refused("max allowed length 249"),
    topic(LONG, "{cluster: demo, topicName: short}"),
    // The chart's admission policy and the operator reject unknown config keys, but the schema does not.
    topic("c", "{cluster: demo, config: {retention.m: 1}}"),
    topic("c", "{cluster: demo, config: {retention.ms: abc}}").refused("should match"),
    topic("c", "{cluster: demo, config: {retention.ms: -2}}").refused("allowed: at least -1"),
    topic("c", "{cluster: demo, config: {retention.ms: '-2'}}").refused("allowed: at least -1"),
    topic("c", "{cluster: demo, config: {retention.ms: 1.5}}").refused("must be of type integer,string"),
    topic("c", "{cluster: demo, config: {retention.ms: true}}").refused("must be of type integer,string"),
    topic("c", "{cluster: demo, config: {retention.ms: '9999999999999999999'}}")
        .refused("allowed: at least -1"),
    topic("c", "{cluster: demo, config: {segment.bytes: 1024}}").refused("allowed: at least 1048576"),
    topic("c", "{cluster: demo, config: {segment.bytes: '2147483648'}}").refused("at most 2147483647"),
    topic("c", "{cluster: demo, config: {compression.gzip.level: 0}}").refused("allowed: -1 to 9, not 0"),
    topic("c", "{cluster: demo, config: {preallocate: 'yes'}}").refused("supported values"),
    topic("c", "{cluster: demo, config: {preallocate: 1}}").refused("supported values"),
    topic("c", "{cluster: demo, config: {remote.storage.enable: true}}"),
    topic("c", "{cluster: demo, config: {min.cleanable.dirty.ratio: 1.5}}")
        .refused("less than or equal to 1"),
    topic("c", "{cluster: demo, config: {min.cleanable.dirty.ratio: half}}").refused("should match"),
    topic("c", "{cluster: demo, config: {min.cleanable.dirty.ratio: [1]}}").refused("at most 0 items"),
    topic("c", "{cluster: demo, config: {compression.type: brotli}}").refused("supported values"),
    topic("c", "{cluster: demo, config: {cleanup.policy: compacted}}").refused("should match"),
    topic("c", "{cluster: demo, config: {follower.replication.throttled.replicas: '0:1,x'}}")
        .refused("should match"),
    topic("c", "{cluster: demo, unknown: 1}").refused(".spec.unknown: field not declared"),
    cluster(
        "k",
        "{brokers: 1, storage: {size: 10Gi, storageClassName: fast}, config: {min.insync.replicas: 2}}",
    ),
    cluster("k", "{storage: {size: 9Gi, storageClassName: fast}}"),
    cluster("k", "{storage: {size: 10240Mi, storageClassName: fast}}"),
    cluster("k", "{storage: {size: 11Gi, storageClassName: slow}}"),
    cluster("k", "{storage: {size: 11Gi}}"),
    cluster(
        "k",
        "{brokers: 3, storage: {size: 20Gi, storageClassName: fast}, config: {auto.create.topics.enable: false}}",
    ),
    cluster("z", "{storage: {size: 1Gi}, zones: {ranges: {a: [10.0.0.0/19, 'fd00::/64']}, leadNearProducers: true}}"),
    cluster("z", "{storage: {size: 1Gi}, zones: {}}"),
    cluster("z", "{storage: {size: 1Gi}, zones: {ranges: {a: [10.0.0.0/33]}}}").refused("must be of type cidr"),
    cluster("r", "{storage: {size: 1Gi}, objectStorage: {url: 's3://b/new'}, restoreFrom: {url: 's3://b/old', moment: '2026-03-01T12:00:00Z'}}"),
    cluster("r", "{storage: {size: 1Gi}, objectStorage: {url: 'https://b/new'}}").refused("should match"),
    cluster("r", "{storage: {size: 1Gi}, restoreFrom: {url: 's3://b/old'}}").refused("a prefix of its own"),
    cluster("r", "{storage: {size: 1Gi, deleteWithCluster: true}, objectStorage: {url: 'gs://b'}, copyOf: {url: 'gs://b'}}")
        .refused("a prefix of its own"),
    cluster("r", "{storage: {size: 1Gi}, objectStorage: {url: 'az://b/pr'}, copyOf: {url: 'az://b/old', topics: ['a*']}}")
        .refused("deleteWithCluster"),
    cluster("l", "{brokers: -1, storage: {size: 1Gi}}").refused("greater than or equal to 0"),
    cluster("l", "{brokers: 1001, storage: {size: 1Gi}}").refused("less than or equal to 1000"),
    cluster("l", "{brokers: 1}").refused("spec.storage: Required value"),
    cluster("l", "{storage: {size: 10Gb}}").refused("must be a size above 0"),
    cluster("l", "{storage: {size: 0}}").refused("must be a size above 0"),
    cluster("l", "{storage: {size: -1Gi}}").refused("must be a size above 0"),
    cluster("l", "{storage: {size: 1Gi, volumes: 0}}").refused("greater than or equal to 1"),
    cluster("l", "{storage: {size: 1Gi, volumes: 17}}").refused("less than or equal to 16"),
    cluster("v", "{storage: {size: 1Gi}}"),
    cluster("v", "{storage: {size: 1Gi, volumes: 3}}"),
    cluster("v", "{storage: {size: 1Gi, volumes: 2}}"),
    cluster("v", "{storage: {size: 1Gi}}"),
    cluster("l", "{storage: {size: 1073741824}}"),
    cluster("l", "{storage: {size: 1Gi}, config: {listeners: x}}"),
    cluster("l", "{storage: {size: 1Gi}, config: {default.replication.factor: 3}}"),
    cluster("l", "{storage: {size: 1Gi}, config: {default.replication.factor: 0}}").refused("at least 1"),
    cluster("l", "{storage: {size: 1Gi}, config: {log.retention.hours: 1.5}}")
        .refused("must be of type integer,string"),
    cluster("l", "{storage: {size: 1Gi}, config: {num.partitions: '3', log.retention.hours: -1}}"),
    cluster(
        "o",
        "{storage: {size: 1Gi}, configByBroker: {1: {log.cleaner.threads: 2, log.retention.ms: '5'}, '20': {}}}",
    ),
    cluster("o", "{storage: {size: 1Gi}, configByBroker: {1: {log.cleaner.threads: -2}}}")
        .refused("greater than or equal to 0"),
    cluster("o", "{storage: {size: 1Gi}, configByBroker: {1: {log.cleaner.threads: '-2'}}}")
        .refused("should match"),
    cluster("o", "{storage: {size: 1Gi}, configByBroker: {1: {num.partitions: 2}}}"),
    cluster("o", "{storage: {size: 1Gi}, configByBroker: {o-1: {log.cleaner.threads: 2}}}")
        .refused("must be a broker id"),
    cluster(
        "g",
        "{storage: {size: 1Gi}, configByGroup: {\"Größe: a/b\\n{c}\": {consumer.session.timeout.ms: 50000}, '1': \
         {consumer.heartbeat.interval.ms: '6000', consumer.assignor.offload.enable: true}}}",
    ),
    cluster("g", "{storage: {size: 1Gi}, configByGroup: {a: {consumer.session.timeout.ms: 0}}}")
        .refused("greater than or equal to 1"),
    cluster("g", "{storage: {size: 1Gi}, configByGroup: {a: {share.session.timeout: 50000}}}"),
    cluster("g", "{storage: {size: 1Gi}, configByGroup: {'': {consumer.session.timeout.ms: 50000}}}")
        .refused("non-empty group id"),
    cluster("demo-bootstrap", "{storage: {size: 1Gi}}").refused("must not end with -bootstrap"),
    cluster("1a", "{storage: {size: 1Gi}}").refused("at most 48 characters"),
    cluster("a.b", "{storage: {size: 1Gi}}").refused("at most 48 characters"),
    cluster("a234567890123456789012345678901234567890123456789", "{storage: {size: 1Gi}}")
        .refused("at most 48 characters"),
    cluster(
        "s",
        "{storage: {size: 1Gi}, listeners: [{name: plain, port: 9092}, {name: tls, port: 9093, tls: true, authentication: \
         {type: serviceaccount}}, {name: external, port: 9094, type: loadbalancer, tls: true, authentication: {type: \
         scram-sha-512}, configuration: {bootstrap: {alternativeNames: [kafka.example]}, brokers: [{broker: 0, \
         advertisedHost: b0.example}]}}, {name: oidc, port: 9095, type: nodeport, tls: true, authentication: {type: oauth, \
         validIssuerUri: 'https://id.example'}, configuration: {brokerCertChainAndKey: {secretName: kafka-tls}}}]}",
    ),
    cluster("t", "{storage: {size: 1Gi}, listeners: []}").refused("should have at least 1 items"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092}, {name: a, port: 9093}]}")
        .refused("duplicate entries for key"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092}, {name: b, port: 9092}]}")
        .refused("each listener must have a unique port"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 9091}]}").refused("9091 and 9404 are reserved"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 9404}]}").refused("9091 and 9404 are reserved"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: bootstrap, port: 9092}]}").refused("reserved for the bootstrap Service"),
    cluster("s", "{storage: {size: 1Gi}, schemaRegistry: {listener: a}, listeners: [{name: a, port: 9092}]}"),
    cluster("s", "{storage: {size: 1Gi}, schemaRegistry: {}}"),
    cluster("s", "{storage: {size: 1Gi}, schemaRegistry: {port: 9092}}").refused("a port of its own"),
    cluster("s", "{storage: {size: 1Gi}, schemaRegistry: {}, listeners: [{name: a, port: 8081}]}")
        .refused("a port of its own"),
    cluster("s", "{storage: {size: 1Gi}, schemaRegistry: {listener: a}}").refused("one of spec.listeners"),
    topic("s", "{cluster: demo, config: {confluent.value.schema.validation: true}}"),
    schema("s", "{cluster: demo, schema: x}"),
    schema("s", "{cluster: demo, topic: A, part: key, type: PROTOBUF, compatibility: FULL_TRANSITIVE, schema: x}"),
    schema("s", "{cluster: demo, subject: a/b, references: [{name: c, subject: d}], schema: x}"),
    schema("s", "{cluster: demo, subject: a, topic: b, schema: x}").refused("exclude each other"),
    schema("s", "{cluster: demo, part: key, schema: x}").refused("needs spec.topic"),
    schema("s", "{cluster: demo, type: XML, schema: x}").refused("supported values"),
    schema("s", "{cluster: demo}").refused("spec.schema: Required value"),
    cluster("z", "{storage: {size: 1Gi}, zookeeper: {}}"),
    cluster("z2", "{storage: {size: 1Gi}, zookeeper: {port: 2182}, listeners: [{name: a, port: 9092}]}"),
    cluster("z2", "{storage: {size: 1Gi}, zookeeper: {}}"),
    cluster("rights", "{storage: {size: 1Gi}, authorization: {type: simple, superUsers: [a]}}"),
    cluster("rights", "{storage: {size: 1Gi}, authorization: {}}"),
    cluster("z3", "{storage: {size: 1Gi}, zookeeper: {}, authorization: {type: simple}}")
        .refused("spec.zookeeper and spec.authorization exclude each other"),
    cluster("z3", "{storage: {size: 1Gi}, zookeeper: {}, listeners: [{name: a, port: 2181}]}")
        .refused("no listener can be named zookeeper or have port 2181"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 443}]}").refused("greater than or equal to 1024"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a-b, port: 9092}]}").refused("should match"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, type: ingress}]}").refused("supported values"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, type: route}]}").refused("needs tls: true"),
    cluster("rest", "{storage: {size: 1Gi}, restApi: {}, schemaRegistry: {}}"),
    cluster("rest", "{storage: {size: 1Gi}, restApi: {port: 8081}, schemaRegistry: {}}").refused("must differ"),
    cluster("rest", "{storage: {size: 1Gi}, restApi: {listener: a}}").refused("one of spec.listeners"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, authentication: {type: plain}}]}")
        .refused("needs tls: true"),
    cluster(
        "t",
        "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, tls: false, authentication: {type: tls}}]}",
    )
    .refused("needs tls: true"),
    cluster("t", "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, authentication: {type: scram-sha-256}}]}"),
    cluster(
        "t",
        "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, tls: true, authentication: {type: oauth}}]}",
    )
    .refused("needs validIssuerUri"),
    cluster(
        "t",
        "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, tls: true, authentication: {type: oauth, \
         validIssuerUri: id.example}}]}",
    )
    .refused("must start with https://"),
    cluster(
        "t",
        "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, configuration: {brokerCertChainAndKey: {secretName: \
         a}}}]}",
    )
    .refused("brokerCertChainAndKey needs tls: true"),
    cluster(
        "t",
        "{storage: {size: 1Gi}, listeners: [{name: a, port: 9092, type: nodeport, configuration: {brokers: [{broker: 0}, \
         {broker: 0}]}}]}",
    )
    .refused("duplicate entries for key"),
    user("alice", "{cluster: demo, authentication: {type: scram-sha-512}}"),
    user(
        "alice",
        "{cluster: demo, authentication: {type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: a, key: b}}}}}",
    ),
    user("alice", "{cluster: other}"),
    user("alice", "{cluster: demo, userName: bob}"),
    user("bob", "{cluster: demo, authentication: {type: tls, password: {valueFrom: {secretKeyRef: {name: a, key: b}}}}}")
        .refused("requires type scram-sha-512"),
    user("bob", "{cluster: demo, authentication: {type: kerberos}}").refused("supported values"),
    user(
        "everybody",
        "{cluster: demo, userName: '*', authorization: {acls: [{resource: {type: topic, name: a, patternType: prefix}, \
         operations: [Read, Describe]}]}}",
    ),
    user("bob", "{cluster: demo, authorization: {acls: [{resource: {type: topic}, operations: [Read]}]}}")
        .refused("needs resource.name"),
    user("bob", "{cluster: demo, userName: 'User:bob'}").refused("must not have the User: prefix"),
    user("billing", "{cluster: demo, userName: 'Group:billing'}"),
    user("billing", "{cluster: demo, userName: 'Group:billing', authentication: {type: tls}}").refused("can only have ACLs"),
    user("bob", "{cluster: demo, authorization: {acls: [{resource: {type: cluster}, operations: [Describe]}]}}"),
];
