//! Finds brokers whose local volumes are on a deleted or out-of-service node. Their pods would stay pending
//! forever.

use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, PersistentVolume, PersistentVolumeClaim, Pod,
};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};

use super::validate::ResolvedCluster;
use super::volumes;
use crate::api::with_timeout;
use crate::context::Context;
use crate::error::Error;

/// The taint that marks a node as shut down.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// How long a broker's pod must stay unscheduled before its node can count as lost. A deleted node may
/// register again with its disks in that time.
const NODE_RETURN_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// Suffixes of labels that identify a single node: `kubernetes.io/hostname`, and labels of local disk drivers
/// such as `topology.topolvm.io/node` and `openebs.io/nodename`. Zone labels do not count, because a zone
/// without nodes still has its volumes.
const NODE_LABELS: [&str; 4] = ["/hostname", "/node", "/nodename", "/nodeid"];

/// Returns the brokers among `pods` that wait for a lost node, with the name of that node.
pub(crate) async fn find(
    context: &Context,
    cluster: &ResolvedCluster,
    pods: &[Pod],
) -> Result<Vec<(i32, String)>, Error> {
    let now = Timestamp::now();
    let waits =
        |name: &String| pods.iter().any(|pod| pod.name_any() == *name && has_waited_for_node(pod, now));
    let waiting: Vec<(&i32, &String)> = cluster.pools.pods.iter().filter(|(_, name)| waits(name)).collect();
    let mut lost = Vec::new();
    if waiting.is_empty() {
        return Ok(lost);
    }
    let claims = volumes::list(context, cluster).await?;
    for (broker, pod) in waiting {
        for claim in volumes::of_pod(&claims, pod) {
            match lost_node(context, claim).await {
                Ok(Some(node)) => {
                    lost.push((*broker, node));
                    break;
                }
                // Without permission to read nodes, no node counts as lost.
                Ok(None) | Err(Error::Refused(_) | Error::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(lost)
}

/// Returns the node of a PVC's volume if that node is lost.
async fn lost_node(context: &Context, claim: &PersistentVolumeClaim) -> Result<Option<String>, Error> {
    let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(None) };
    let volume = with_timeout(Api::<PersistentVolume>::all(context.client.clone()).get(name)).await?;
    let Some((node, selected)) = only_node(&volume) else { return Ok(None) };
    let nodes = with_timeout(Api::<Node>::all(context.client.clone()).list(&selected)).await?;
    Ok(nodes.iter().all(is_out_of_service).then_some(node))
}

fn has_waited_for_node(pod: &Pod, now: Timestamp) -> bool {
    let made = pod.metadata.creation_timestamp.as_ref();
    pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none())
        && made.is_some_and(|made| now.duration_since(made.0) >= NODE_RETURN_TIMEOUT)
}

fn is_out_of_service(node: &Node) -> bool {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.key == OUT_OF_SERVICE)
}

/// If a volume is tied to a single Kubernetes node, returns the node's name and a selector for listing that
/// node. Returns None if several nodes can use the volume.
pub(super) fn only_node(volume: &PersistentVolume) -> Option<(String, ListParams)> {
    let required = volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
    let [term] = required.node_selector_terms.as_slice() else { return None };
    let only_value = |one: &NodeSelectorRequirement| match (one.operator.as_str(), one.values.as_deref()) {
        ("In", Some([node])) => Some((node.clone(), format!("{}={node}", one.key))),
        _ => None,
    };
    let labels = term.match_expressions.iter().flatten();
    let by_label =
        labels.filter(|one| NODE_LABELS.iter().any(|end| one.key.ends_with(end))).find_map(only_value);
    let by_name =
        term.match_fields.iter().flatten().filter(|one| one.key == "metadata.name").find_map(only_value);
    by_label
        .map(|(node, label)| (node, ListParams::default().labels(&label)))
        .or_else(|| by_name.map(|(node, field)| (node, ListParams::default().fields(&field))))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_node_local_volumes_can_be_lost() {
        let selected = |terms: Value| {
            let spec = json!({ "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } });
            let (node, selected) =
                only_node(&serde_json::from_value(json!({ "metadata": {}, "spec": spec })).unwrap())?;
            assert_eq!(node, "a");
            selected.label_selector.or(selected.field_selector)
        };
        let term = |how: &str, key: &str, values: &[&str]| json!({ how: [{ "key": key, "operator": "In", "values": values }] });
        let (by_label, host) = ("matchExpressions", "kubernetes.io/hostname");
        for (how, key) in
            [(by_label, host), (by_label, "topology.topolvm.io/node"), ("matchFields", "metadata.name")]
        {
            assert_eq!(selected(json!([term(how, key, &["a"])])), Some(format!("{key}=a")));
        }
        for terms in [
            json!([term(by_label, "topology.kubernetes.io/zone", &["a"])]),
            json!([term(by_label, host, &["a", "b"])]),
            json!([term(by_label, host, &["a"]), term(by_label, host, &["b"])]),
        ] {
            assert_eq!(selected(terms.clone()), None, "{terms}");
        }
    }
}
