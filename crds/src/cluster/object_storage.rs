//! A cluster's bucket, and clusters that are made from one.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::KafkaClusterSpec;

/// Where a cluster keeps closed segments, and the catalog of its topics, settings, rights and offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectStorage {
    /// s3://bucket/prefix, gs://bucket/prefix or az://container/prefix. No other cluster may write there.
    #[schemars(length(max = 512), regex(pattern = URL))]
    pub url: String,
    /// The server, where it is not the cloud's own: http://minio.storage:9000. For Azure: https://ACCOUNT.blob.core.windows.net.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = "^https?://[^ @?]+$"))]
    pub endpoint: Option<String>,
    /// The region of an S3 bucket. Left out: that of the pod's identity, else us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), regex(pattern = "^[A-Za-z0-9_-]+$"))]
    pub region: Option<String>,
    /// A Secret with keys such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Left out: brokers use their pod's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
    /// Annotations of the brokers' ServiceAccount that give it an identity, such as eks.amazonaws.com/role-arn.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_account_annotations: BTreeMap<String, String>,
}

const URL: &str = "^((s3|gs|az)://[A-Za-z0-9][A-Za-z0-9/_.=-]*|file:///.+)$";
const MOMENT: &str =
    "^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)?(Z|[+-][0-9]{2}:[0-9]{2})$";

/// The bucket of another cluster, from which this one begins. It is only read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// The objectStorage.url of that cluster. Endpoint and credentials are those of this cluster's objectStorage.
    #[schemars(length(max = 512), regex(pattern = URL))]
    pub url: String,
    /// A time such as 2026-03-01T12:00:00Z; `milena backup list` shows which there are. Default: the latest restore point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), regex(pattern = MOMENT))]
    pub moment: Option<String>,
    /// Names of topics, in which * stands for anything. Left out: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), inner(regex(pattern = "^[A-Za-z0-9._*-]+$")))]
    pub topics: Vec<String>,
    /// Topics that are left out although they are among those.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), inner(regex(pattern = "^[A-Za-z0-9._*-]+$")))]
    pub exclude_topics: Vec<String>,
}

impl KafkaClusterSpec {
    /// What the cluster is restored from, or is a copy of.
    #[must_use]
    pub fn origin(&self) -> Option<&Origin> {
        self.restore_from.as_ref().or(self.copy_of.as_ref())
    }
}
