//! When brokers take a new image.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When brokers take a new image.
// `{}` has a meaning here, which a server-side apply keeps for atomic maps alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct Upgrade {
    /// The hours in which brokers restart for a new image. Left out: any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub windows: Vec<Window>,
    /// The time zone of those hours, for example Europe/Berlin. Left out: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// How many of the operator's clusters may take a new image at a time, this one included.
    #[serde(default = "one_cluster")]
    #[schemars(range(min = 1))]
    pub max_clusters: u32,
    /// The first broker goes back to the former image where it is not in sync after so many seconds.
    #[serde(default = "sync_timeout")]
    #[schemars(range(min = 1))]
    pub sync_timeout_seconds: u32,
}

impl Upgrade {
    /// What holds for a cluster that does not say: at any hour, beside any number of others.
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

/// Enough to pull an image, and to fetch what was written meanwhile.
fn sync_timeout() -> u32 {
    600
}

/// Hours of some days of the week.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Window {
    /// The days on which it begins: Mon, Tuesday, … Left out: every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 7),
        inner(regex(
            pattern = "^(?i)(mon(day)?|tue(sday)?|wed(nesday)?|thu(rsday)?|fri(day)?|sat(urday)?|sun(day)?)$"
        ))
    )]
    pub days: Vec<String>,
    /// When it begins, for example "22:00".
    #[schemars(regex(pattern = "^([01]?[0-9]|2[0-3]):[0-5][0-9]$"))]
    pub from: String,
    /// When it ends; on the next day where that is not later than `from`.
    #[schemars(regex(pattern = "^(([01]?[0-9]|2[0-3]):[0-5][0-9]|24:00)$"))]
    pub to: String,
}
