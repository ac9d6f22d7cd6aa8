//! Helps the Helm chart: adopts CRDs that belong to another Helm release, and checks the installation for
//! `helm test`.

use std::process::ExitCode;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaPartitions, KafkaTopic, KafkaUser, names, rules};
use tokio::time::{Instant, sleep};

use crate::api::{self, with_timeout};
use crate::args::Args;
use crate::error::Error;
use crate::metrics::Metrics;

/// Delay after a failed attempt to adopt the CRDs of another Helm release.
const ADOPTION_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long the `helm test` check waits for an operator replica to renew the leader election Lease.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(90);
/// Polling interval of the `helm test` check.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Updates the CRDs to this version and assigns them to a Helm release. Helm refuses to install over another
/// release's CRDs, but upgrades them once they are adopted.
pub(crate) async fn adopt_crds(client: Client, namespace: String, release: String) {
    while let Err(error) = adopt(&client, &namespace, &release).await {
        tracing::warn!(%error, "failed to adopt the CRDs left by another Helm release; retrying");
        sleep(ADOPTION_RETRY_DELAY).await;
    }
}

async fn adopt(client: &Client, namespace: &str, release: &str) -> Result<(), Error> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    let notes = [
        ("meta.helm.sh/release-namespace", namespace),
        ("meta.helm.sh/release-name", release),
        ("helm.sh/resource-policy", "keep"),
    ];
    for mut definition in rules::definitions() {
        let name = definition.name_any();
        let Some(found) = with_timeout(api.get_metadata_opt(&name)).await? else { continue };
        if notes.iter().all(|(key, value)| found.annotations().get(*key).is_some_and(|is| is == value)) {
            continue;
        }
        definition.annotations_mut().extend(notes.map(|(key, value)| (key.to_owned(), value.to_owned())));
        definition.labels_mut().insert(names::MANAGED_BY.to_owned(), "Helm".to_owned());
        // Apply the CRD as Helm's field manager, so that the next `helm upgrade` has no field conflicts.
        with_timeout(api.patch(&name, &PatchParams::apply("helm").force(), &Patch::Apply(&definition)))
            .await?;
        tracing::info!(name, release, "adopted a CRD left by another Helm release");
    }
    Ok(())
}

/// Checks that the CRDs are installed and that an operator replica renews the leader Lease, and prints the
/// result.
pub(crate) async fn check(args: &Args) -> ExitCode {
    match find_leader(args).await {
        Ok(replica) => {
            println!("Milena's CRDs are installed, and the operator replica {replica} is the leader");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("milena-operator: {why}");
            ExitCode::FAILURE
        }
    }
}

async fn find_leader(args: &Args) -> Result<String, String> {
    let client = api::connect(Metrics::default()).map_err(|error| error.to_string())?;
    let kinds = [
        ApiResource::erase::<KafkaCluster>(&()),
        ApiResource::erase::<KafkaPartitions>(&()),
        ApiResource::erase::<KafkaTopic>(&()),
        ApiResource::erase::<KafkaUser>(&()),
    ];
    for kind in kinds {
        for api in args.scope().dynamic(&client, &kind) {
            with_timeout(api.list(&ListParams::default().limit(1))).await.map_err(|error| match error {
                // A 404 for an unknown resource type is plain text and has no reason, so match the status
                // code.
                Error::Api(kube::Error::Api(status)) if status.code == 404 => {
                    format!("the {} CRD is not installed", kind.kind)
                }
                error => format!("the operator cannot list {}: {error}", kind.plural),
            })?;
        }
    }
    let (namespace, name) = (&args.lease_namespace, &args.lease_name);
    let leases: Api<Lease> = Api::namespaced(client, namespace);
    let (until, mut first) = (Instant::now() + RENEWAL_TIMEOUT, None);
    while Instant::now() < until {
        let lease = with_timeout(leases.get_opt(name)).await;
        let lease = lease.map_err(|error| format!("cannot read the Lease {namespace}/{name}: {error}"))?;
        let spec = lease.and_then(|lease| lease.spec).unwrap_or_default();
        let is_renewed = *first.get_or_insert_with(|| spec.renew_time.clone()) != spec.renew_time;
        if let Some(holder) = spec.holder_identity.filter(|_| is_renewed) {
            return Ok(holder);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(format!(
        "no operator is renewing the Lease {namespace}/{name}: see kubectl -n {namespace} logs \
         deployment/{name}"
    ))
}
