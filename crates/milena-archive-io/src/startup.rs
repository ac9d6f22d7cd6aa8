//! Decides whether a starting broker may serve clients. A cluster that has served clients can no longer be
//! restored, so a new cluster waits while its restore cannot begin or its prefix has another cluster's backups.

use std::time::Duration;

use backon::BackoffBuilder as _;
use milena_archive::{
    bucket::BucketError,
    catalog::{Claim, list_restore_points, show_time},
};
use milena_control::BrokerReport;
use milena_node::node::Node;
use milena_reasons::Reason;
use tokio::time::{sleep, timeout};

use super::{
    RETRY_DELAYS, Storage, claim,
    condition::{Problem, bucket_problem},
    tokens,
};

/// Timeout for one search for another cluster's restore points.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits while the cluster is new and its prefix may have another cluster's restore points.
pub(super) async fn wait_for_own_prefix(storage: &Storage, node: &Node) -> Result<(), String> {
    let mut delays = RETRY_DELAYS.build();
    let (url, [own, origin]) = (storage.ungated.location(), storage.url_options());
    while is_new_cluster(node) {
        let found = timeout(PROBE_TIMEOUT, newest_foreign_restore_point(storage, node)).await;
        let problem = match found
            .unwrap_or_else(|_| Err(BucketError::Unavailable(format!("{url} does not respond"))))
        {
            Ok(None) => break,
            Ok(Some(newest_ms)) => {
                let message = format!(
                    "this cluster is new, but {url} has another cluster's backups, up to {}. To restore them, set {own} to \
                     an unused prefix and {origin} to {url}. To leave them alone, only set {own} to an unused prefix",
                    show_time(newest_ms)
                );
                (Reason::BackupsFound, message)
            }
            // A standalone broker has no status in which to report a wait, and is easy to start over.
            Err(_) if storage.claimant.is_none() => break,
            Err(error) => {
                let (reason, cause) = bucket_problem(&error);
                (
                    reason,
                    format!(
                        "this cluster is new, and starts once it has checked its bucket for backups: {cause}"
                    ),
                )
            }
        };
        block(storage, node, problem)?;
        sleep(delays.next().unwrap_or_default()).await;
    }
    Ok(())
}

/// Waits until `cluster.json` has the plan for the requested restore.
pub(super) async fn wait_for_restore_plan(storage: &Storage, node: &Node) -> Result<(), String> {
    let mut delays = RETRY_DELAYS.build();
    while let Err(error) = claim::acquire_claim(storage, node).await {
        block(storage, node, (Reason::CannotBegin, error.to_string()))?;
        sleep(delays.next().unwrap_or_default()).await;
    }
    Ok(())
}

/// Reports why the broker waits. Fails in standalone mode, where only a restart can change the flags.
fn block(storage: &Storage, node: &Node, (reason, message): Problem) -> Result<(), String> {
    if storage.claimant.is_none() {
        return Err(message);
    }
    node.report(BrokerReport::StartupBlocked(milena_control::Problem { reason, message: message.clone() }));
    storage.note_obstacle(Some((reason, message)));
    Ok(())
}

/// Returns whether the cluster has no partitions, and this broker has neither logs nor a history with a bucket.
fn is_new_cluster(node: &Node) -> bool {
    let image = node.control.image().borrow().clone();
    image.known.is_empty() && !claim::has_logs(node) && !tokens::has_tokens(&node.dirs)
}

async fn newest_foreign_restore_point(storage: &Storage, node: &Node) -> Result<Option<i64>, BucketError> {
    // List first: another broker of this cluster writes the claim before any restore point.
    let Some(newest_ms) = list_restore_points(&storage.ungated).await?.pop() else { return Ok(None) };
    let found = Claim::read(&storage.ungated).await?;
    let cluster_id = node.control.image().borrow().cluster_id.to_string();
    let is_own = found.zip(storage.claimant.as_ref()).is_some_and(|((claim, _), claimant)| {
        (&claim.cluster_id, &claim.name) == (&cluster_id, &claimant.name)
            && claimant.check_resource_uids(&claim, storage.ungated.location()).is_ok()
    });
    Ok((!is_own).then_some(newest_ms))
}

impl Storage {
    /// Returns the names of the options for the cluster's own URL and for the URL to restore from.
    fn url_options(&self) -> [&'static str; 2] {
        match self.claimant {
            Some(_) => ["spec.objectStorage.url", "spec.restoreFrom.url"],
            None => ["--object-storage", "--restore-from"],
        }
    }

    /// Returns the steps that restore `url` into a new cluster, and keep this one.
    pub(super) fn restore_steps(&self, url: &str) -> String {
        let [own, origin] = self.url_options();
        let start = match self.claimant {
            Some(_) => "create another KafkaCluster with",
            None => "start with an empty --data-dir,",
        };
        format!("{start} {own} set to an unused prefix and {origin} to {url}")
    }

    /// Returns the steps that replace this cluster with a new cluster that is restored from `url`.
    pub(super) fn replacement_steps(&self, url: &str) -> String {
        let [own, origin] = self.url_options();
        let options = format!("{own} set to an unused prefix and {origin} to {url}");
        let Some((namespace, name)) = self.claimant.as_ref().map(|claimant| claimant.namespace_and_name())
        else {
            return self.restore_steps(url);
        };
        let delete = format!("kubectl -n {namespace} delete");
        format!(
            "DELETE this cluster and its volumes with `{delete} kafkaclusters.milena.dev {name} && {delete} pvc,kafkapartitions -l \
             milena.dev/cluster={name} && {delete} kafkatopics.milena.dev --field-selector spec.cluster={name}`, \
             then apply it again with {options}"
        )
    }
}
