//! A broker begins anew on empty disks, because the annotation `milena.dev/replace-brokers` asks for it, or because its
//! node is gone with them. Each round looks at what is there and takes one step; what has begun stands in the status, so that the next operator goes on.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{Api, DeleteParams, Preconditions};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_controller::replace::{Claim, Step};
use milena_crds::cluster::Replacing;
use milena_crds::topic::requests::plain;
use milena_crds::{KafkaCluster, names};

use super::validate::Resolved;
use super::{drain, status, volumes};
use crate::api::within;
use crate::context::Context;
use crate::error::Error;
use crate::requests::{Done, finish};
use crate::state::Handle;

/// Whether brokers have begun anew as the annotation asks; there only while it names some, or a node is lost.
pub const REPLACED: &str = "BrokersReplaced";

/// How a replacement stands, for the status.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Replacement {
    /// What has begun.
    pub replacing: Option<Replacing>,
    /// The reason and the message of the condition; none while nothing is asked for.
    told: Option<(&'static str, String)>,
}

impl Replacement {
    /// As the status has it, for a round that came to no decision because of `why`.
    pub fn before(cluster: &KafkaCluster, why: &str) -> Self {
        let is_lost = remembered(cluster).is_some_and(|known| known.lost_node.is_some());
        let asked = is_lost || cluster.annotations().contains_key(names::REPLACE_BROKERS);
        Self { replacing: remembered(cluster), told: asked.then(|| ("ReplaceBlocked", why.to_owned())) }
    }

    /// Whether it is worth to look again although nothing changed that is watched.
    pub fn goes_on(&self) -> bool {
        self.told.is_some()
    }

    /// The condition of type BrokersReplaced.
    pub fn condition(&self, cluster: &KafkaCluster) -> Option<Condition> {
        let (reason, message) = self.told.clone()?;
        Some(status::condition(cluster, REPLACED, "False", reason, message))
    }

    fn new(replacing: Option<Replacing>, reason: &'static str, message: String) -> Self {
        Self { replacing, told: Some((reason, message)) }
    }
}

fn remembered(cluster: &KafkaCluster) -> Option<Replacing> {
    cluster.status.as_ref().and_then(|status| status.replacing.clone())
}

/// Takes the next step. `lost`: brokers whose nodes are gone with their volumes, and those nodes.
pub async fn step(
    handle: &Handle,
    context: &Context,
    resolved: &Resolved,
    lost: &[(i32, String)],
) -> Result<Replacement, Error> {
    let Some(cluster) = handle.state().cluster.clone() else { return Ok(Replacement::default()) };
    let (text, known) = (cluster.annotations().get(names::REPLACE_BROKERS), remembered(&cluster));
    if let Some(message) = text.and_then(|text| drain::unknown(&cluster, names::REPLACE_BROKERS, text)) {
        return Ok(Replacement::new(known, "UnknownBrokers", message));
    }
    let asked: Vec<i32> =
        text.iter().flat_map(|text| text.split(',')).filter_map(|one| plain(one).parse().ok()).collect();
    // What has begun comes to its end before another begins.
    let known = known.filter(|known| asked.contains(&known.broker) || known.lost_node.is_some());
    let next = lost.iter().map(|(broker, _)| *broker).chain(asked.iter().copied());
    let mut all = known.iter().map(|known| known.broker).chain(next);
    let Some((broker, pod)) = all.find_map(|broker| Some((broker, resolved.pools.pods.get(&broker)?))) else {
        return Ok(Replacement::default());
    };
    let lost_node = lost.iter().find(|(lost, _)| *lost == broker).map(|(_, node)| node.as_str());
    let claims = claims(context, resolved, pod).await?;
    // The node of the new disks is gone, too, or the former one is back: this attempt is over.
    let has_old_claims = |known: &Replacing| claims.iter().any(|claim| known.claims.contains(&claim.uid));
    let known =
        known.filter(|known| known.broker == broker && (lost_node.is_none() || has_old_claims(known)));
    if lost_node.is_none() && !asked.contains(&broker) && known.as_ref().is_none_or(has_old_claims) {
        return Ok(Replacement::default());
    }
    let step = handle.state().controller.replace(broker, known.as_ref(), claims, lost_node);
    match step {
        Step::Blocked(why) => {
            let gone = lost_node.map(|node| format!("the node {node} is gone, and ")).unwrap_or_default();
            let message = format!("{gone}the disks of broker {broker} cannot be replaced now: {why}");
            Ok(Replacement::new(known, "ReplaceBlocked", message))
        }
        Step::Remember(next) => {
            let message = format!("the volumes and the pod of broker {broker} are about to go");
            Ok(match lost_node {
                Some(node) => {
                    Replacement::new(Some(next), "NodeLost", format!("the node {node} is gone: {message}"))
                }
                None => Replacement::new(Some(next), "Replacing", message),
            })
        }
        Step::Delete(claims) => {
            delete(context, resolved, pod, claims).await?;
            let message =
                format!("the volumes and the pod of broker {broker} go; it begins anew on empty disks");
            Ok(Replacement::new(known, "Replacing", message))
        }
        Step::CatchUp(missing) => {
            let message =
                format!("broker {broker} begins anew: {missing} partitions wait for it to be in sync");
            Ok(Replacement::new(known, "CatchingUp", message))
        }
        Step::Done => {
            if let Some(text) = text.filter(|_| asked.contains(&broker)) {
                take_out(handle, context, &cluster, text, broker).await?;
            }
            let note =
                format!("broker {broker} has begun anew on empty disks, and all that it has is in sync");
            let about = cluster.object_ref(&());
            context.tell(&about, EventType::Normal, "BrokerReplaced", "ReplaceBroker", note).await;
            Ok(Replacement::default())
        }
    }
}

/// The volumes of the broker in that pod, as they are.
async fn claims(context: &Context, resolved: &Resolved, pod: &str) -> Result<Vec<Claim>, Error> {
    let found = volumes::list(context, resolved).await?;
    let own = volumes::of_pod(&found, pod);
    Ok(own.filter_map(|claim| Some(Claim { name: claim.name_any(), uid: claim.uid()? })).collect())
}

/// Deletes claims, which stay until no pod uses them, and then the pod that does.
async fn delete(context: &Context, resolved: &Resolved, name: &str, claims: Vec<Claim>) -> Result<(), Error> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &resolved.namespace);
    for claim in claims {
        context.may_write()?;
        tracing::info!(namespace = resolved.namespace, claim = claim.name, "deleting a volume to replace it");
        gone(within(api.delete(&claim.name, &only(Some(claim.uid)))).await)?;
    }
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &resolved.namespace);
    let Some(pod) = within(api.get_opt(name)).await? else { return Ok(()) };
    if pod.metadata.deletion_timestamp.is_some() {
        return Ok(());
    }
    context.may_write()?;
    gone(within(api.delete(name, &only(pod.uid()))).await)
}

/// Nothing of the same name that came later.
pub(super) fn only(uid: Option<String>) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions { uid, resource_version: None })
}

/// What is gone, or another one by now, needs no deletion.
pub(super) fn gone<T>(answer: Result<T, Error>) -> Result<(), Error> {
    match answer {
        Ok(_) | Err(Error::NotFound | Error::Conflict) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Leaves only the other brokers in the annotation, if it says what was read.
async fn take_out(
    handle: &Handle,
    context: &Context,
    cluster: &KafkaCluster,
    text: &str,
    broker: i32,
) -> Result<(), Error> {
    let requests = text.split(',').map(str::trim);
    let (done, left): (Vec<&str>, Vec<&str>) = requests.partition(|one| plain(one).parse() == Ok(broker));
    let (done, left) = (done.join(","), left.join(","));
    let done = Done {
        namespace: &handle.name.0,
        name: &handle.name.1,
        uid: cluster.metadata.uid.as_deref(),
        annotation: names::REPLACE_BROKERS,
        text,
        carried_out: &done,
        left: Some(left.as_str()).filter(|left| !left.is_empty()),
    };
    let got = finish::<KafkaCluster>(context, &done).await?;
    handle.state().take_cluster_answer(got);
    handle.wake_objects.notify_one();
    Ok(())
}
