//! What the API server refuses beyond types and bounds, because it could never be right: CEL rules, one row each.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool, ValidationRule,
};
use kube::CustomResourceExt as _;

use crate::{
    KafkaCluster, KafkaConnect, KafkaConnector, KafkaMirror, KafkaPartitions, KafkaSchema, KafkaTopic,
    KafkaUser,
};

/// A rule on the field at `path`; the object itself where the path is empty.
struct Rule {
    path: &'static [&'static str],
    /// CEL. Never `oldSelf`: tools answer a change that is refused by deleting the object and making it anew. What an object that
    /// is there cannot follow, it takes, and a condition says so.
    rule: &'static str,
    /// CEL that makes the message, or the message between single quotes.
    message: &'static str,
}

/// Rules of KafkaTopic.
const TOPIC: &[Rule] = &[
    Rule {
        path: &[],
        rule: "has(self.spec.topicName) || size(self.metadata.name) <= 249",
        message: "'Topic name is invalid: the length of metadata.name is longer than the max allowed length 249; \
                  give a shorter name or spec.topicName'",
    },
    Rule {
        path: &["spec", "topicName"],
        rule: "self != '' && self != '.' && self != '..'",
        message: "'Topic name is invalid: it must not be empty, \".\" or \"..\"'",
    },
    Rule {
        path: &["spec", "topicName"],
        rule: "self.matches('^[a-zA-Z0-9._-]*$')",
        message: "'Topic name is invalid: it contains one or more characters other than ASCII alphanumerics, \
                  \".\", \"_\" and \"-\"'",
    },
];

/// Rules of KafkaCluster.
const CLUSTER: &[Rule] = &[
    Rule {
        path: &[],
        // A pod's name, with its number, is a label of a host name; a StatefulSet adds a hash to it.
        rule: "size(self.metadata.name) <= 48 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
        message: "'the name of a KafkaCluster has at most 48 characters: lower-case letters, digits and \"-\", \
                  beginning with a letter'",
    },
    Rule {
        path: &[],
        rule: "!self.metadata.name.endsWith('-bootstrap')",
        message: "'the name of a KafkaCluster must not end with -bootstrap: Services are named so'",
    },
    Rule {
        path: &["spec", "configByBroker"],
        rule: "self.all(id, id.matches('^(0|[1-9][0-9]*)$'))",
        message: "'settings of one broker stand under its id: 0, 1, 2, …'",
    },
    Rule {
        path: &["spec", "configByGroup"],
        rule: "!('' in self)",
        message: "'settings of one group stand under its id, which is not empty'",
    },
    Rule {
        path: &["spec", "storage", "size"],
        rule: "isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0'))",
        message: "'must be a size above 0, for example 10Gi'",
    },
];

/// Rules of spec.pools.
const POOLS: &[Rule] = &[
    Rule {
        path: &["spec", "pools"],
        rule: "self.all(one, one.firstId + one.brokers <= 1000)",
        message: "'broker ids end at 999: firstId and brokers of a pool are 1000 at most together'",
    },
    Rule {
        path: &["spec", "pools"],
        rule: "self.all(one, self.all(other, one.name == other.name || one.brokers == 0 || other.brokers == 0 || \
               one.firstId + one.brokers <= other.firstId || other.firstId + other.brokers <= one.firstId))",
        message: "'two pools have the same broker id: each takes as many ids from its firstId on as it has brokers'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.pools) || self.pools.all(one, one.brokers == 0 || one.firstId >= self.brokers)",
        message: "'a pool begins below spec.brokers, which takes the ids from 0 on: give it a higher firstId, or set \
                  spec.brokers to 0'",
    },
];

/// Rules of spec.zookeeper.
const ZOOKEEPER: &[Rule] = &[
    Rule {
        path: &["spec"],
        rule: "!has(self.zookeeper) || !has(self.authorization)",
        message: "'spec.zookeeper and spec.authorization exclude each other: tools that ask ZooKeeper do not say who they \
                  are; use tools with --bootstrap-server'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.zookeeper) || !has(self.listeners) || self.listeners.all(one, one.name != 'zookeeper' && \
               one.port != 2181)",
        message: "'beside spec.zookeeper no listener can be named zookeeper or have port 2181'",
    },
];

/// Rules of spec.schemaRegistry.
const REGISTRY: &[Rule] = &[
    Rule {
        path: &["spec"],
        rule: "!has(self.schemaRegistry) || !(self.schemaRegistry.port in [2181, 9091, 9092, 9404]) && \
               (!has(self.listeners) || self.listeners.all(one, one.port != self.schemaRegistry.port))",
        message: "'spec.schemaRegistry needs a port of its own: not that of a listener, nor 2181, 9091, 9092 or 9404'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.schemaRegistry) || !has(self.schemaRegistry.listener) || \
               has(self.listeners) && self.listeners.exists(one, one.name == self.schemaRegistry.listener)",
        message: "'spec.schemaRegistry.listener must be the name of one of spec.listeners'",
    },
];

/// Rules of KafkaSchema.
const SCHEMA: &[Rule] = &[
    Rule {
        path: &["spec"],
        rule: "!has(self.subject) || !has(self.topic)",
        message: "'spec.subject and spec.topic exclude each other: a topic gives the subject TOPIC-value or TOPIC-key'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.part) || has(self.topic)",
        message: "'spec.part needs spec.topic'",
    },
];

/// Rules of spec.restoreFrom and spec.copyOf.
const ORIGINS: &[Rule] = &[
    Rule {
        path: &["spec"],
        rule: "!has(self.restoreFrom) || !has(self.copyOf)",
        message: "'spec.restoreFrom and spec.copyOf exclude each other: the first is for a cluster that stays'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.restoreFrom) || has(self.objectStorage) && self.objectStorage.url != self.restoreFrom.url",
        message: "'spec.restoreFrom needs spec.objectStorage with another url: a restored cluster writes to a prefix of its \
                  own'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.copyOf) || has(self.objectStorage) && self.objectStorage.url != self.copyOf.url",
        message: "'spec.copyOf needs spec.objectStorage with another url: a copy writes to a prefix of its own'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.copyOf) || self.storage.deleteWithCluster",
        message: "'spec.copyOf needs storage.deleteWithCluster: true: its volumes are of no use once its objects are gone'",
    },
];

/// Rules of spec.listeners.
const LISTENERS: &[Rule] = &[
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, self.exists_one(other, other.port == one.port))",
        message: "'each listener has a port of its own'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, one.port != 9091 && one.port != 9404)",
        message: "'ports 9091 and 9404 are taken: brokers speak there with each other and with Kubernetes'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, !has(one.authentication) || one.authentication.type.startsWith('scram-') || \
               (has(one.tls) && one.tls) || (one.authentication.type != 'tls' && \
               has(one.authentication.allowPlainText) && one.authentication.allowPlainText))",
        message: "'authentication by plain, serviceaccount, oauth and tls needs tls: true: passwords and tokens would be \
                  sent readably. For the first three allowPlainText: true takes that into account'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, !has(one.authentication) || one.authentication.type != 'oauth' || \
               has(one.authentication.validIssuerUri) || has(one.authentication.jwksEndpointUri))",
        message: "'authentication by oauth needs validIssuerUri or jwksEndpointUri: whose tokens are to be taken'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, !has(one.authentication) || !has(one.authentication.validIssuerUri) || \
               has(one.authentication.jwksEndpointUri) || \
               one.authentication.validIssuerUri.startsWith('https://'))",
        message: "'validIssuerUri begins with https://'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, !has(one.configuration) || !has(one.configuration.brokerCertChainAndKey) || \
               (has(one.tls) && one.tls))",
        message: "'brokerCertChainAndKey needs tls: true'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, one.name != 'bootstrap')",
        message: "'a listener cannot be named bootstrap: a Service has that name'",
    },
];

const LISTENERS_PATH: &[&str] = &["spec", "listeners"];

/// Rules of KafkaUser.
const USER: &[Rule] = &[
    Rule {
        path: &["spec"],
        rule: "!has(self.authentication) || !has(self.authentication.password) || \
               self.authentication.type.startsWith('scram-')",
        message: "'authentication.password is for users with a password: type scram-sha-512 or scram-sha-256'",
    },
    Rule {
        path: &["spec", "userName"],
        rule: "!self.startsWith('User:')",
        message: "'userName is the name alone, without User: before it'",
    },
    Rule {
        path: &["spec", "authorization", "acls"],
        rule: "self.all(one, one.resource.type == 'cluster' || has(one.resource.name))",
        message: "'a rule about topics, groups or transactional ids needs resource.name: a name, or * for all'",
    },
];

/// Rules of KafkaConnect.
const CONNECT: &[Rule] = &[
    Rule {
        path: &[],
        // Its StatefulSet is called <name>-connect.
        rule: "size(self.metadata.name) <= 44 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
        message: "'the name of a KafkaConnect has at most 44 characters: lower-case letters, digits and \"-\", \
                  beginning with a letter'",
    },
    Rule {
        path: &["spec"],
        rule: "has(self.cluster) != has(self.bootstrapServers)",
        message: "'give either spec.cluster, the name of a KafkaCluster, or spec.bootstrapServers for another Kafka'",
    },
    Rule {
        path: &["spec"],
        rule: "has(self.cluster) || !has(self.listener) && !has(self.user) && !has(self.acls)",
        message: "'spec.listener, spec.user and spec.acls need spec.cluster: for another Kafka the login stands in \
                  spec.config'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.user) || !has(self.acls)",
        message: "'spec.user and spec.acls exclude each other: that KafkaUser has its own rights'",
    },
    Rule {
        path: &["spec", "plugins"],
        rule: "self.all(plugin, plugin.artifacts.all(one, one.type != 'copy' || has(one.path)))",
        message: "'an artifact of type copy needs a path: the folder of the image that has the jars'",
    },
];

/// Every custom resource, as it is applied to a cluster.
#[must_use]
pub fn definitions() -> Vec<CustomResourceDefinition> {
    vec![
        [CLUSTER, LISTENERS, POOLS, ZOOKEEPER, REGISTRY, ORIGINS]
            .into_iter()
            .fold(KafkaCluster::crd(), with_rules),
        with_rules(KafkaConnect::crd(), CONNECT),
        with_rules(KafkaConnector::crd(), &[]),
        with_rules(KafkaMirror::crd(), &[]),
        with_rules(KafkaPartitions::crd(), &[]),
        with_rules(KafkaSchema::crd(), SCHEMA),
        with_rules(KafkaTopic::crd(), TOPIC),
        with_rules(KafkaUser::crd(), USER),
    ]
}

/// How many rules there are besides those of the settings; for tests.
#[must_use]
pub fn count() -> usize {
    TOPIC.len()
        + CLUSTER.len()
        + LISTENERS.len()
        + POOLS.len()
        + ZOOKEEPER.len()
        + REGISTRY.len()
        + SCHEMA.len()
        + ORIGINS.len()
        + USER.len()
        + CONNECT.len()
}

fn with_rules(mut definition: CustomResourceDefinition, rules: &[Rule]) -> CustomResourceDefinition {
    let schemas = definition.spec.versions.iter_mut().filter_map(|version| version.schema.as_mut());
    for schema in schemas.filter_map(|schema| schema.open_api_v3_schema.as_mut()) {
        plain(schema);
        for rule in rules {
            let Some(field) = rule
                .path
                .iter()
                .try_fold(&mut *schema, |field, name| field.properties.as_mut()?.get_mut(*name))
            else {
                continue;
            };
            field.x_kubernetes_validations.get_or_insert_default().push(rule.to_api());
        }
    }
    definition
}

impl Rule {
    fn to_api(&self) -> ValidationRule {
        let text = self.message.strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
        let fixed = text.filter(|text| !text.contains('\''));
        ValidationRule {
            rule: self.rule.to_owned(),
            message: fixed.map(str::to_owned),
            message_expression: if fixed.is_some() { None } else { Some(self.message.to_owned()) },
            ..ValidationRule::default()
        }
    }
}

/// Without `nullable` the API server drops a null, as kubectl's users expect; with it, rules would have to know null.
fn plain(schema: &mut JSONSchemaProps) {
    schema.nullable = None;
    for field in schema.properties.iter_mut().flat_map(|fields| fields.values_mut()) {
        plain(field);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(values)) = &mut schema.additional_properties {
        plain(values);
    }
    if let Some(JSONSchemaPropsOrArray::Schema(items)) = &mut schema.items {
        plain(items);
    }
}
