//! Estimates which nodes a broker can run on. The scheduler makes the final decision.

use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, NodeSpec, NodeStatus, PersistentVolume, Taint,
    Toleration,
};
use kube::ResourceExt as _;
use kube::core::ObjectMeta;
use milena_crds::cluster::PodOptions;

/// Keeps only the fields that this module reads. Most of a Node is its image list and its managed fields.
pub(crate) fn trim(node: Node) -> Node {
    let ObjectMeta { name, labels, .. } = node.metadata;
    let NodeSpec { taints, unschedulable, .. } = node.spec.unwrap_or_default();
    let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
    let ready = conditions.into_iter().find(|condition| condition.type_ == "Ready");
    Node {
        metadata: ObjectMeta { name, labels, ..ObjectMeta::default() },
        spec: Some(NodeSpec { taints, unschedulable, ..NodeSpec::default() }),
        status: Some(NodeStatus { conditions: ready.map(|ready| vec![ready]), ..NodeStatus::default() }),
    }
}

/// Returns whether a node is ready and accepts pods with these options.
pub(crate) fn accepts_pods(node: &Node, options: &PodOptions) -> bool {
    let spec = node.spec.clone().unwrap_or_default();
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_ready = conditions.any(|one| one.type_ == "Ready" && one.status == "True");
    let is_kept_away = |taint: &Taint| {
        taint.effect != "PreferNoSchedule" && !options.tolerations.iter().any(|one| tolerates(one, taint))
    };
    is_ready
        && spec.unschedulable != Some(true)
        && !spec.taints.iter().flatten().any(is_kept_away)
        && options.node_selector.iter().all(|(name, value)| node.labels().get(name) == Some(value))
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let is_key = toleration.key.as_deref().is_none_or(|key| key.is_empty() || key == taint.key);
    let is_effect =
        toleration.effect.as_deref().is_none_or(|effect| effect.is_empty() || effect == taint.effect);
    let is_value = toleration.operator.as_deref() == Some("Exists")
        || toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default();
    is_key && is_effect && is_value
}

/// Returns whether a volume's node affinity allows this node.
pub(crate) fn can_mount(node: &Node, volume: &PersistentVolume) -> bool {
    let affinity = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref());
    let Some(required) = affinity.and_then(|affinity| affinity.required.as_ref()) else { return true };
    required.node_selector_terms.iter().any(|term| matches_term(term, node))
}

fn matches_term(term: &NodeSelectorTerm, node: &Node) -> bool {
    let (name, labels) = (node.name_any(), node.labels());
    let by_label =
        |one: &NodeSelectorRequirement| matches_requirement(one, labels.get(&one.key).map(String::as_str));
    let by_field = |one: &NodeSelectorRequirement| {
        matches_requirement(one, (one.key == "metadata.name").then_some(name.as_str()))
    };
    term.match_expressions.iter().flatten().all(by_label) && term.match_fields.iter().flatten().all(by_field)
}

fn matches_requirement(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let is_named = || requirement.values.iter().flatten().any(|one| Some(one.as_str()) == value);
    match requirement.operator.as_str() {
        "In" => is_named(),
        "NotIn" => !is_named(),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        // A volume's node affinity does not use the remaining selector operators, `Gt` and `Lt`.
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(spec: Value, ready: &str) -> Node {
        trim(
            serde_json::from_value(json!({
                "metadata": { "name": "a", "labels": { "kubernetes.io/hostname": "a", "zone": "x" } },
                "spec": spec,
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            }))
            .unwrap(),
        )
    }

    #[test]
    fn trimmed_node_has_no_images_or_annotations() {
        let node = json!({
            "metadata": { "name": "a", "annotations": { "a": "large" }, "managedFields": [{ "manager": "large" }] },
            "status": { "images": [{ "names": ["large"] }], "conditions": [{ "type": "large", "status": "False" }] },
        });
        assert!(!json!(trim(serde_json::from_value(node).unwrap())).to_string().contains("large"));
    }

    #[test]
    fn node_must_be_ready_tolerated_and_selected() {
        let control = json!({ "taints": [{ "key": "control", "effect": "NoSchedule" }] });
        let tolerant = json!({ "tolerations": [{ "key": "control", "operator": "Exists" }] });
        for (spec, ready, options, takes_it) in [
            (json!({}), "True", json!({}), true),
            (json!({}), "Unknown", json!({}), false),
            (json!({ "unschedulable": true }), "True", json!({}), false),
            (control.clone(), "True", json!({}), false),
            (control, "True", tolerant, true),
            (json!({ "taints": [{ "key": "a", "effect": "PreferNoSchedule" }] }), "True", json!({}), true),
            (json!({}), "True", json!({ "nodeSelector": { "zone": "x" } }), true),
            (json!({}), "True", json!({ "nodeSelector": { "zone": "y" } }), false),
        ] {
            let text = format!("{spec} {options}");
            assert_eq!(
                accepts_pods(&node(spec, ready), &serde_json::from_value(options).unwrap()),
                takes_it,
                "{text}"
            );
        }
    }

    #[test]
    fn volume_node_affinity_restricts_nodes() {
        let volume = |affinity: Value| -> PersistentVolume {
            serde_json::from_value(json!({ "metadata": {}, "spec": { "nodeAffinity": affinity } })).unwrap()
        };
        let on = |key: &str, operator: &str, values: &[&str]| {
            let one = json!({ "key": key, "operator": operator, "values": values });
            volume(json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": [one] }] } }))
        };
        let node = node(json!({}), "True");
        for (volume, is_there) in [
            (volume(json!({})), true),
            (on("kubernetes.io/hostname", "In", &["a", "b"]), true),
            (on("kubernetes.io/hostname", "In", &["b"]), false),
            (on("zone", "NotIn", &["y"]), true),
            (on("zone", "Exists", &[]), true),
            (on("zone", "DoesNotExist", &[]), false),
        ] {
            assert_eq!(can_mount(&node, &volume), is_there, "{volume:?}");
        }
    }
}
