//! What the operator remembers of how it has made a cluster's pods. It stands in an annotation of the cluster's ConfigMap, which is
//! applied before the StatefulSets and outlives one that is made anew. Pure.

use kube::ResourceExt as _;
use kube::core::DynamicObject;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::build;
use super::stateful_sets::Sets;
use super::template_revisions::{self, Templates};
use super::upgrade::Images;
use super::validate::Resolved;

/// The annotation.
pub const RECORD: &str = "milena.dev/pods";

/// How the pods are made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Their image, and the one before it.
    pub images: Images,
    /// All settings, as a properties file.
    pub settings: String,
    /// The template of each StatefulSet.
    pub templates: Templates,
    /// Those from before the upgrade that is under way: brokers that still run by them do not restart when it goes back.
    #[serde(default, skip_serializing_if = "Templates::is_empty")]
    pub former: Templates,
}

impl Record {
    /// The record in the ConfigMap. Where an earlier release has kept none, what its objects show; where there are none, that of a
    /// new cluster.
    ///
    /// # Errors
    /// When a template cannot be written as JSON.
    pub fn read(
        cluster: &Resolved,
        config_map: Option<&DynamicObject>,
        live: &Sets,
    ) -> Result<Self, serde_json::Error> {
        let text = config_map.and_then(|map| map.annotations().get(RECORD));
        if let Some(record) = text.and_then(|text| serde_json::from_str(text).ok()) {
            return Ok(record);
        }
        let Some(image) = live.iter().find_map(|(_, set)| template_revisions::image_of(set)) else {
            return Ok(cluster.record.clone());
        };
        let mut as_before = cluster.clone();
        as_before.record.images = Images::running(image, live.total("readyReplicas") > 0);
        let file = config_map.and_then(|map| map.data.get("data")?.get(build::FILE)).and_then(Value::as_str);
        let of_pods = || {
            live.iter()
                .find_map(|(_, set)| template_revisions::basis_of(set))
                .map(|basis| basis.restart_settings)
        };
        Ok(Self {
            settings: file.map(str::to_owned).or_else(of_pods).unwrap_or_default(),
            templates: template_revisions::unrecorded(&as_before, live)?,
            ..as_before.record
        })
    }
}
