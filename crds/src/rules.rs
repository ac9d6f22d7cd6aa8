//! The CRDs and their CEL validation rules, with which the API server rejects specs that can never be valid.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
    ValidationRule,
};
use kube::CustomResourceExt as _;
use serde_json::json;

use crate::{
    KafkaCluster, KafkaConnect, KafkaConnector, KafkaMirror, KafkaPartitions, KafkaSchema, KafkaTopic,
    KafkaUser,
};

/// A CEL validation rule on the field at `path`, or on the whole object if the path is empty.
struct Rule {
    path: &'static [&'static str],
    /// The CEL expression. It must not use `oldSelf`, because some tools react to a rejected update by
    /// deleting and re-creating the object. A change that cannot be applied is accepted and reported in a
    /// condition.
    rule: &'static str,
    /// A CEL expression for the message, or a literal message in single quotes.
    message: &'static str,
}

/// Rules of KafkaTopic.
const TOPIC: &[Rule] = &[
    Rule {
        path: &[],
        rule: "has(self.spec.topicName) || size(self.metadata.name) <= 249",
        message: "'Topic name is invalid: the length of metadata.name is longer than the max allowed length 249; \
                  use a shorter name or set spec.topicName'",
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
        // Names derived from the cluster's name must fit in 63 characters: a pod's name, which adds the
        // ordinal, and the `controller-revision-hash` label, in which the StatefulSet controller adds a hash.
        rule: "size(self.metadata.name) <= 48 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
        message: "'the name of a KafkaCluster has at most 48 characters: lower-case letters, digits and \"-\", \
                  beginning with a letter'",
    },
    Rule {
        path: &[],
        rule: "!self.metadata.name.endsWith('-bootstrap')",
        message: "'the name of a KafkaCluster must not end with -bootstrap: that suffix is reserved for Services'",
    },
    Rule {
        path: &["spec", "configByBroker"],
        rule: "self.all(id, id.matches('^(0|[1-9][0-9]*)$'))",
        message: "'each key must be a broker id: 0, 1, 2, …'",
    },
    Rule {
        path: &["spec", "configByGroup"],
        rule: "!('' in self)",
        message: "'each key must be a non-empty group id'",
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
        message: "'broker ids end at 999: firstId + brokers of a pool must not exceed 1000'",
    },
    Rule {
        path: &["spec", "pools"],
        rule: "self.all(one, self.all(other, one.name == other.name || one.brokers == 0 || other.brokers == 0 || \
               one.firstId + one.brokers <= other.firstId || other.firstId + other.brokers <= one.firstId))",
        message: "'the broker ids of two pools overlap: a pool uses the ids firstId to firstId + brokers - 1'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.pools) || self.pools.all(one, one.brokers == 0 || one.firstId >= self.brokers)",
        message: "'the broker ids of a pool overlap those of spec.brokers, which start at 0: increase its firstId, or set \
                  spec.brokers to 0'",
    },
];

/// Rules of spec.zookeeper.
const ZOOKEEPER: &[Rule] = &[
    Rule {
        path: &["spec"],
        rule: "!has(self.zookeeper) || !has(self.authorization)",
        message: "'spec.zookeeper and spec.authorization exclude each other: ZooKeeper-based tools cannot \
                  authenticate; use tools with --bootstrap-server'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.zookeeper) || !has(self.listeners) || self.listeners.all(one, one.name != 'zookeeper' && \
               one.port != 2181)",
        message: "'with spec.zookeeper, no listener can be named zookeeper or have port 2181'",
    },
];

/// Rules of spec.restApi and spec.schemaRegistry.
const HTTP_PORTS: &[Rule] = &[
    Rule {
        path: &["spec"],
        rule: "!has(self.restApi) || !(self.restApi.port in [2181, 9091, 9092, 9404]) && \
               (!has(self.schemaRegistry) || self.schemaRegistry.port != self.restApi.port) && \
               (!has(self.listeners) || self.listeners.all(one, one.port != self.restApi.port))",
        message: "'spec.restApi.port must differ from the ports of listeners and the schema registry, and from 2181, \
                  9091, 9092 and 9404'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.restApi) || !has(self.restApi.listener) || \
               has(self.listeners) && self.listeners.exists(one, one.name == self.restApi.listener)",
        message: "'spec.restApi.listener must be the name of one of spec.listeners'",
    },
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
        message: "'spec.subject and spec.topic exclude each other: spec.topic implies the subject TOPIC-value or TOPIC-key'",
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
        message: "'spec.restoreFrom and spec.copyOf exclude each other: use restoreFrom for a permanent cluster and copyOf for a disposable one'",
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
        message: "'spec.copyOf needs storage.deleteWithCluster: true: the volumes of a copy are unusable after its data in the bucket is deleted'",
    },
];

/// Rules of spec.listeners.
const LISTENERS: &[Rule] = &[
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, !(one.type in ['tlsroute', 'route']) || one.tls)",
        message: "'a listener of type tlsroute or route needs tls: true, because it is routed by TLS server name'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, self.exists_one(other, other.port == one.port))",
        message: "'each listener must have a unique port'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, one.port != 9091 && one.port != 9404)",
        message: "'ports 9091 and 9404 are reserved for inter-broker traffic, probes and metrics'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, !has(one.authentication) || one.authentication.type.startsWith('scram-') || \
               (has(one.tls) && one.tls) || (one.authentication.type != 'tls' && \
               has(one.authentication.allowPlainText) && one.authentication.allowPlainText))",
        message: "'a listener with authentication type plain, serviceaccount, oauth or tls needs tls: true. Without \
                  TLS, passwords and tokens are sent unencrypted; to accept that for plain, serviceaccount or \
                  oauth, set allowPlainText: true'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, !has(one.authentication) || one.authentication.type != 'oauth' || \
               has(one.authentication.validIssuerUri) || has(one.authentication.jwksEndpointUri))",
        message: "'authentication type oauth needs validIssuerUri or jwksEndpointUri to identify the token issuer'",
    },
    Rule {
        path: LISTENERS_PATH,
        rule: "self.all(one, !has(one.authentication) || !has(one.authentication.validIssuerUri) || \
               has(one.authentication.jwksEndpointUri) || \
               one.authentication.validIssuerUri.startsWith('https://'))",
        message: "'validIssuerUri must start with https://'",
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
        message: "'a listener cannot be named bootstrap: the name is reserved for the bootstrap Service'",
    },
];

const LISTENERS_PATH: &[&str] = &["spec", "listeners"];

/// Rules of KafkaUser.
const USER: &[Rule] = &[
    Rule {
        path: &["spec"],
        rule: "!has(self.userName) || !self.userName.startsWith('Group:') || \
               !has(self.authentication) && !has(self.quotas) && !has(self.quotasByClient)",
        message: "'a group can only have ACLs: remove authentication and quotas'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.authentication) || !has(self.authentication.password) || \
               self.authentication.type.startsWith('scram-')",
        message: "'authentication.password requires type scram-sha-512 or scram-sha-256'",
    },
    Rule {
        path: &["spec", "userName"],
        rule: "!self.startsWith('User:')",
        message: "'userName must not have the User: prefix'",
    },
    Rule {
        path: &["spec", "authorization", "acls"],
        rule: "self.all(one, one.resource.type == 'cluster' || has(one.resource.name))",
        message: "'an ACL for topics, groups or transactional ids needs resource.name: a name, or * for all'",
    },
];

/// Rules of KafkaConnect.
const CONNECT: &[Rule] = &[
    Rule {
        path: &[],
        // The name is limited because the workers' StatefulSet is called <name>-connect, and pod names must
        // stay DNS labels.
        rule: "size(self.metadata.name) <= 44 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
        message: "'the name of a KafkaConnect has at most 44 characters: lower-case letters, digits and \"-\", \
                  beginning with a letter'",
    },
    Rule {
        path: &["spec"],
        rule: "has(self.cluster) != has(self.bootstrapServers)",
        message: "'set either spec.cluster, the name of a KafkaCluster, or spec.bootstrapServers for another Kafka'",
    },
    Rule {
        path: &["spec"],
        rule: "has(self.cluster) || !has(self.listener) && !has(self.user) && !has(self.acls)",
        message: "'spec.listener, spec.user and spec.acls need spec.cluster: for another Kafka cluster, configure authentication in \
                  spec.config'",
    },
    Rule {
        path: &["spec"],
        rule: "!has(self.user) || !has(self.acls)",
        message: "'spec.user and spec.acls exclude each other: set the ACLs in that KafkaUser'",
    },
    Rule {
        path: &["spec", "plugins"],
        rule: "self.all(plugin, plugin.artifacts.all(one, one.type != 'copy' || has(one.path)))",
        message: "'an artifact of type copy needs a path: the directory in the image that contains the jars'",
    },
];

/// The `status.observedGeneration` of a resource that no operator has reconciled.
pub const NOT_OBSERVED: i64 = -1;

/// Returns all CRDs, including their validation rules and default status.
#[must_use]
pub fn definitions() -> Vec<CustomResourceDefinition> {
    let mut definitions = vec![
        [CLUSTER, LISTENERS, POOLS, ZOOKEEPER, HTTP_PORTS, ORIGINS]
            .into_iter()
            .fold(KafkaCluster::crd(), with_rules),
        with_rules(KafkaConnect::crd(), CONNECT),
        with_rules(KafkaConnector::crd(), &[]),
        with_rules(KafkaMirror::crd(), &[]),
        with_rules(KafkaPartitions::crd(), &[]),
        with_rules(KafkaSchema::crd(), SCHEMA),
        with_rules(KafkaTopic::crd(), TOPIC),
        with_rules(KafkaUser::crd(), USER),
    ];
    definitions.iter_mut().for_each(set_default_status);
    definitions
}

/// Makes the API server report [`NOT_OBSERVED`] until the operator writes a status. Helm and Flux (kstatus) treat a
/// resource without `status.observedGeneration` as ready.
fn set_default_status(definition: &mut CustomResourceDefinition) {
    let is_mirror = definition.spec.names.kind == "KafkaMirror";
    let statuses = definition.spec.versions.iter_mut().filter_map(|version| {
        version.schema.as_mut()?.open_api_v3_schema.as_mut()?.properties.as_mut()?.get_mut("status")
    });
    for status in statuses {
        // `status` itself needs a default, because the API server applies the default of
        // `status.observedGeneration` only if `status` exists.
        status.default = Some(JSON(json!({ "observedGeneration": NOT_OBSERVED })));
        for (name, field) in status.properties.iter_mut().flatten() {
            if name == "observedGeneration" {
                field.default = Some(JSON(json!(NOT_OBSERVED)));
            } else if is_mirror {
                // In a KafkaMirror's status, only `observedGeneration` keeps a default. Otherwise a mirror
                // that has not started would show a lag of 0.
                field.default = None;
            }
        }
    }
}

/// Returns the number of CEL rules, excluding those generated for config values. Used by tests.
#[must_use]
pub fn count() -> usize {
    TOPIC.len()
        + CLUSTER.len()
        + LISTENERS.len()
        + POOLS.len()
        + ZOOKEEPER.len()
        + HTTP_PORTS.len()
        + SCHEMA.len()
        + ORIGINS.len()
        + USER.len()
        + CONNECT.len()
}

fn with_rules(mut definition: CustomResourceDefinition, rules: &[Rule]) -> CustomResourceDefinition {
    let schemas = definition.spec.versions.iter_mut().filter_map(|version| version.schema.as_mut());
    for schema in schemas.filter_map(|schema| schema.open_api_v3_schema.as_mut()) {
        remove_nullable(schema);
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

/// Removes `nullable` recursively. The API server then drops nulls, as kubectl users expect, and rules need
/// not handle null.
fn remove_nullable(schema: &mut JSONSchemaProps) {
    schema.nullable = None;
    for field in schema.properties.iter_mut().flat_map(|fields| fields.values_mut()) {
        remove_nullable(field);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(values)) = &mut schema.additional_properties {
        remove_nullable(values);
    }
    if let Some(JSONSchemaPropsOrArray::Schema(items)) = &mut schema.items {
        remove_nullable(items);
    }
}
