//! Scheduling of broker image upgrades.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When brokers are upgraded to a new image.
// The schema marks this object as atomic. Without that, server-side apply stores null instead of `{}` when a
// user removes the last field, and `upgrade: {}` does not mean the same as omitting `upgrade`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct Upgrade {
    /// Maintenance windows in which brokers may restart for a new image. Default: any time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub windows: Vec<Window>,
    /// Time zone of the windows, for example Europe/Berlin. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// Maximum number of KafkaClusters, including this one, that the operator upgrades at the same time.
    #[serde(default = "one_cluster")]
    #[schemars(range(min = 1))]
    pub max_clusters: u32,
    /// Seconds that the first upgraded broker has to get in sync before it is rolled back to the previous
    /// image.
    #[serde(default = "sync_timeout")]
    #[schemars(range(min = 1))]
    pub sync_timeout_seconds: u32,
}

impl Upgrade {
    /// Returns the policy for a cluster without `spec.upgrade`: any time, with no concurrency limit.
    #[must_use]
    pub fn at_once() -> Self {
        Self {
            windows: Vec::new(),
            time_zone: None,
            max_clusters: u32::MAX,
            sync_timeout_seconds: sync_timeout(),
        }
    }
}

fn one_cluster() -> u32 {
    1
}

/// Returns the default `syncTimeoutSeconds`, which is long enough to pull an image and catch up afterward.
fn sync_timeout() -> u32 {
    600
}

/// A weekly maintenance window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Window {
    /// Days on which the window starts: Mon, Tuesday, … Default: every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 7),
        inner(regex(
            pattern = "^(?i)(mon(day)?|tue(sday)?|wed(nesday)?|thu(rsday)?|fri(day)?|sat(urday)?|sun(day)?)$"
        ))
    )]
    pub days: Vec<String>,
    /// Start time, for example "22:00".
    #[schemars(regex(pattern = "^([01]?[0-9]|2[0-3]):[0-5][0-9]$"))]
    pub from: String,
    /// End time. If it is not later than `from`, the window ends on the next day.
    #[schemars(regex(pattern = "^(([01]?[0-9]|2[0-3]):[0-5][0-9]|24:00)$"))]
    pub to: String,
}
