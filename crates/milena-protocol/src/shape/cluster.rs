//! Wire layouts (shapes) of cluster metadata and authentication requests.

use super::notation::*;

pub(super) const SASL_AUTHENTICATE: Shape = shape(2, &[field("authBytes", BYTES)]);

pub(super) const SASL_HANDSHAKE: Shape = shape(NEVER, &[field("mechanism", STRING)]);

pub(super) const METADATA: Shape = shape(
    9,
    &[
        field("topics", array(&[field("topicId", UUID).since(10), field("name", STRING).nullable_since(10)]))
            .nullable_since(1),
        field("allowAutoTopicCreation", BOOL).since(4),
        field("includeClusterAuthorizedOperations", BOOL).since(8).until(10),
        field("includeTopicAuthorizedOperations", BOOL).since(8),
    ],
);

pub(super) const DESCRIBE_CLUSTER: Shape = shape(
    0,
    &[
        field("includeClusterAuthorizedOperations", BOOL),
        field("endpointType", INT8).since(1),
        field("includeFencedBrokers", BOOL).since(2),
    ],
);

pub(super) const DESCRIBE_TOPIC_PARTITIONS: Shape = shape(
    0,
    &[
        field("topics", array(&[field("name", STRING)])),
        field("responsePartitionLimit", INT32),
        field("cursor", structure(&[field("topicName", STRING), field("partitionIndex", INT32)])).nullable(),
    ],
);

pub(super) const DESCRIBE_QUORUM: Shape = shape(
    0,
    &[field(
        "topics",
        array(&[field("topicName", STRING), field("partitions", array(&[field("partitionIndex", INT32)]))]),
    )],
);

pub(super) const UPDATE_FEATURES: Shape = shape(
    0,
    &[
        field("timeoutMs", INT32),
        field(
            "featureUpdates",
            array(&[
                field("feature", STRING),
                field("maxVersionLevel", INT16),
                field("allowDowngrade", BOOL).until(0),
                field("upgradeType", INT8).since(1),
            ]),
        ),
        field("validateOnly", BOOL).since(1),
    ],
);

pub(super) const UNREGISTER_BROKER: Shape = shape(0, &[field("brokerId", INT32)]);

pub(super) const ADD_RAFT_VOTER: Shape = shape(
    0,
    &[
        field("clusterId", STRING).nullable(),
        field("timeoutMs", INT32),
        field("voterId", INT32),
        field("voterDirectoryId", UUID),
        field("listeners", array(&[field("name", STRING), field("host", STRING), field("port", INT16)])),
        field("ackWhenCommitted", BOOL).since(1),
    ],
);

pub(super) const REMOVE_RAFT_VOTER: Shape = shape(
    0,
    &[field("clusterId", STRING).nullable(), field("voterId", INT32), field("voterDirectoryId", UUID)],
);

const PRINCIPALS: WireType = array(&[field("principalType", STRING), field("principalName", STRING)]);

pub(super) const CREATE_DELEGATION_TOKEN: Shape = shape(
    2,
    &[
        field("ownerPrincipalType", STRING).since(3).nullable(),
        field("ownerPrincipalName", STRING).since(3).nullable(),
        field("renewers", PRINCIPALS),
        field("maxLifetimeMs", INT64),
    ],
);

pub(super) const RENEW_DELEGATION_TOKEN: Shape =
    shape(2, &[field("hmac", BYTES), field("renewPeriodMs", INT64)]);

pub(super) const EXPIRE_DELEGATION_TOKEN: Shape =
    shape(2, &[field("hmac", BYTES), field("expiryTimePeriodMs", INT64)]);

pub(super) const DESCRIBE_DELEGATION_TOKEN: Shape = shape(2, &[field("owners", PRINCIPALS).nullable()]);
