//! KafkaUser: a user with rights and quotas, shaped as users of Strimzi know it.
// Columns of one type look like attributes given twice.
#![allow(clippy::duplicated_attributes)]

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a user of a KafkaCluster logs in with and may do.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaUser",
    plural = "kafkausers",
    shortname = "ku",
    category = "milena",
    namespaced,
    status = "KafkaUserStatus",
    derive = "PartialEq",
    doc = "A user of a KafkaCluster: how they log in, what they may do, how much they may use. What kafka-acls.sh and kafka-configs.sh set for users appears here too.",
    selectable = ".spec.cluster",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Its KafkaCluster"
    ),
    printcolumn(
        name = "Authentication",
        type_ = "string",
        json_path = ".spec.authentication.type",
        description = "How the user logs in"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether the user can log in"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaUserSpec {
    /// Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
    /// A user who is there stays in that cluster: for another one make a new KafkaUser.
    #[schemars(length(min = 1, max = 253))]
    pub cluster: String,
    /// Kafka's name of the user, where it is not the name of this object: `system:serviceaccount:shop:orders`, `CN=alice`, or
    /// `*` for everybody. A user who is there keeps that name: for another one make a new KafkaUser.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub user_name: Option<String>,
    /// What the operator is to make for the user to log in with. Left out: nothing, for ServiceAccounts and others that have
    /// something.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<UserAuthentication>,
    /// What the user may do, and may not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorization: Option<UserAuthorization>,
    /// How much the user may use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quotas: Option<Quotas>,
    /// How much the user may use by single clients, by client id; `<default>` for those that are not named.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quotas_by_client: BTreeMap<String, Quotas>,
}

/// What a user logs in with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserAuthentication {
    /// The way. The operator puts a password or a certificate into a Secret of the object's name.
    #[serde(rename = "type")]
    pub kind: UserAuthenticationType,
    /// A password that is there already. Left out: the operator makes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Password>,
}

/// A way in which a user logs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum UserAuthenticationType {
    /// A password, by SASL/SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN, whichever the listener has.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// The same.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// A certificate of the cluster's authority for clients.
    #[serde(rename = "tls")]
    Tls,
    /// A certificate that was made elsewhere: the operator makes nothing.
    #[serde(rename = "tls-external")]
    TlsExternal,
}

/// A password that is there already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Password {
    /// Where it is.
    pub value_from: PasswordSource,
}

/// Where a password is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PasswordSource {
    /// A Secret of the same namespace.
    pub secret_key_ref: SecretKey,
}

/// One key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretKey {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// What a user may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserAuthorization {
    /// Kafka's access control lists.
    #[serde(rename = "type", default)]
    pub kind: AuthorizationType,
    /// The lists.
    #[serde(default)]
    pub acls: Vec<AclRule>,
}

/// How rights are decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuthorizationType {
    /// By access control lists and by Kubernetes RBAC.
    #[default]
    Simple,
}

/// One rule of a user's rights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AclRule {
    /// Whether it allows or denies. What one rule denies no other allows.
    #[serde(rename = "type", default)]
    pub kind: AclPermission,
    /// On what.
    pub resource: AclResource,
    /// What.
    #[schemars(length(min = 1))]
    pub operations: Vec<AclOperation>,
    /// From which address; `*` for any.
    #[serde(default = "any_host")]
    #[schemars(length(min = 1, max = 253))]
    pub host: String,
}

fn any_host() -> String {
    "*".to_owned()
}

/// Whether a rule allows or denies.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum AclPermission {
    /// It allows.
    #[default]
    Allow,
    /// It denies.
    Deny,
}

/// What a rule is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AclResource {
    /// Its kind.
    #[serde(rename = "type")]
    pub kind: AclResourceType,
    /// Its name; `*` for all. A cluster has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub name: Option<String>,
    /// Whether names that begin so are meant, too.
    #[serde(default)]
    pub pattern_type: AclPatternType,
}

/// Kinds of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AclResourceType {
    /// A topic.
    Topic,
    /// A group of consumers.
    Group,
    /// The cluster.
    Cluster,
    /// A producer's transactional id.
    TransactionalId,
}

/// How a rule's name is compared.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum AclPatternType {
    /// It is the name.
    #[default]
    Literal,
    /// The name begins so.
    Prefix,
}

/// What can be done with a resource, in Kafka's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs)]
pub enum AclOperation {
    All,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
    TwoPhaseCommit,
}

/// How much may be used. What is left out is not limited.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quotas {
    /// Bytes a second that may be written to each broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub producer_byte_rate: Option<i64>,
    /// Bytes a second that may be read from each broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub consumer_byte_rate: Option<i64>,
    /// Share of a broker's time, in percent of one thread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub request_percentage: Option<f64>,
    /// Partitions a second that may be made or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub controller_mutation_rate: Option<f64>,
}

/// Quotas that belong to no single user, in `spec.quotas` of a KafkaCluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SharedQuotas {
    /// For each user without quotas of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<Quotas>,
    /// For clients, by client id; `<default>` for those that are not named.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clients: BTreeMap<String, Quotas>,
    /// For clients of each user without quotas of their own, by client id; `<default>` for those that are not named.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clients_of_users: BTreeMap<String, Quotas>,
}

/// Who may do what, in `spec.authorization` of a KafkaCluster.
// Atomic for the sake of `{}`, as `spec.zookeeper` is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct Authorization {
    /// How rights are decided.
    #[serde(rename = "type", default)]
    pub kind: AuthorizationType,
    /// Users who may do everything, as `alice`, `CN=alice` or `system:serviceaccount:shop:admin`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub super_users: Vec<String>,
}

/// What the operator sees of a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KafkaUserStatus {
    /// Conditions; the one of type Ready says whether the user can log in, and if not what to do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The generation of the spec that this status speaks of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The KafkaCluster that the user belongs to, since they could log in there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Kafka's name of the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The Secret with what the user logs in with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

impl KafkaUser {
    /// The KafkaCluster that the user belongs to. One who could log in somewhere stays there, whatever the object says since.
    #[must_use]
    pub fn cluster_name(&self) -> &str {
        let status = self.status.as_ref();
        status.and_then(|status| status.cluster.as_deref()).unwrap_or(&self.spec.cluster)
    }

    /// Kafka's name of the user. One who could log in under a name keeps it, whatever `spec.userName` says since: their
    /// rights are never another's.
    #[must_use]
    pub fn user_name(&self) -> String {
        let asked = self.asked_name();
        match self.kept_name() {
            // Without a name in the spec it follows from how the user logs in, and with that it changes.
            Some(kept)
                if self.spec.user_name.is_some() || !self.own_names().iter().any(|own| own == kept) =>
            {
                kept.to_owned()
            }
            _ => asked,
        }
    }

    /// The name that the object asks for: `spec.userName`, else its own. One who logs in with a certificate that the operator
    /// made is named by its subject.
    fn asked_name(&self) -> String {
        let [plain, subject] = self.own_names();
        let kind = self.spec.authentication.as_ref().map(|authentication| authentication.kind);
        match (&self.spec.user_name, kind) {
            (Some(name), _) => name.clone(),
            (None, Some(UserAuthenticationType::Tls | UserAuthenticationType::TlsExternal)) => subject,
            (None, _) => plain,
        }
    }

    /// The names that a user can have whose object gives none.
    fn own_names(&self) -> [String; 2] {
        let own = self.metadata.name.as_deref().unwrap_or_default();
        [own.to_owned(), format!("CN={own}")]
    }

    fn kept_name(&self) -> Option<&str> {
        let status = self.status.as_ref().filter(|status| status.cluster.is_some());
        status.and_then(|status| status.username.as_deref())
    }

    /// What the object says that the user who is there cannot follow, and what to do; none where they are as it says.
    #[must_use]
    pub fn not_followed(&self) -> Option<String> {
        let mut all = Vec::new();
        if self.cluster_name() != self.spec.cluster {
            all.push(format!(
                "spec.cluster is {}, and the user belongs to {}",
                self.spec.cluster,
                self.cluster_name()
            ));
        }
        let (asked, name) = (self.asked_name(), self.user_name());
        if asked != name {
            all.push(format!("spec.userName asks for {asked}, and the user is {name}"));
        }
        (!all.is_empty()).then(|| format!("{}: make a new KafkaUser for another", all.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(spec: &str, status: Option<(&str, &str)>) -> KafkaUser {
        let spec: KafkaUserSpec = serde_yaml::from_str(spec).unwrap();
        let mut user = KafkaUser::new("alice", spec);
        user.status = status.map(|(cluster, name)| KafkaUserStatus {
            cluster: Some(cluster.to_owned()),
            username: Some(name.to_owned()),
            ..KafkaUserStatus::default()
        });
        user
    }

    #[test]
    fn who_is_there_keeps_name_and_cluster() {
        let tls = "{cluster: demo, authentication: {type: tls}}";
        for (spec, there, name, told) in [
            ("{cluster: demo}", None, "alice", false),
            ("{cluster: demo, userName: bob}", None, "bob", false),
            ("{cluster: demo, userName: bob}", Some(("demo", "bob")), "bob", false),
            ("{cluster: demo, userName: eve}", Some(("demo", "bob")), "bob", true),
            ("{cluster: demo, userName: eve}", Some(("demo", "alice")), "alice", true),
            ("{cluster: demo}", Some(("demo", "bob")), "bob", true),
            // The way to log in may change, and the name goes with it.
            (tls, Some(("demo", "alice")), "CN=alice", false),
            ("{cluster: demo}", Some(("demo", "CN=alice")), "alice", false),
            ("{cluster: other}", Some(("demo", "alice")), "alice", true),
        ] {
            let user = user(spec, there);
            assert_eq!(
                (user.user_name().as_str(), user.not_followed().is_some()),
                (name, told),
                "{spec} {there:?}"
            );
            assert_eq!(user.cluster_name(), there.map_or("demo", |(cluster, _)| cluster));
        }
    }
}
