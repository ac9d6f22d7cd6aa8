//! Records the image, config and templates that a cluster's pods were created with. The record is an
//! annotation of the cluster's ConfigMap, which is applied before the StatefulSets and survives their
//! re-creation.

use kube::ResourceExt as _;
use kube::core::DynamicObject;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::build;
use super::stateful_sets::StatefulSets;
use super::template_revisions::{self, Templates};
use super::upgrade::Images;
use super::validate::ResolvedCluster;

/// Name of the ConfigMap annotation that records what the pods were created with.
pub(crate) const RECORD: &str = "milena.dev/pods";

/// The image, config and templates of a cluster's pods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The current and the previous image.
    pub images: Images,
    /// The broker config as a properties file.
    pub settings: String,
    /// The template of each StatefulSet.
    pub templates: Templates,
    /// The pod templates from before the current image upgrade. A rollback returns to exactly these
    /// templates, so that brokers that were not upgraded yet do not restart.
    #[serde(default, skip_serializing_if = "Templates::is_empty")]
    pub former: Templates,
}

impl Record {
    /// Reads the record of the pods' image, config and templates from the ConfigMap. Earlier Milena releases
    /// wrote no such record, so a missing record is derived from the existing ConfigMap and StatefulSets. If
    /// no StatefulSet exists, returns the record for a new cluster.
    ///
    /// # Errors
    /// Fails if a template cannot be serialized.
    pub(crate) fn read(
        cluster: &ResolvedCluster,
        config_map: Option<&DynamicObject>,
        live: &StatefulSets,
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
                .find_map(|(_, set)| template_revisions::template_inputs_of(set))
                .map(|basis| basis.restart_settings)
        };
        Ok(Self {
            settings: file.map(str::to_owned).or_else(of_pods).unwrap_or_default(),
            templates: template_revisions::derive_templates(&as_before, live)?,
            ..as_before.record
        })
    }
}
