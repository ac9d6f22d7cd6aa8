//! What the chart cannot do by itself: take over definitions that Helm counts as another release's, and test the installation.

use std::process::ExitCode;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use milena_crds::{KafkaCluster, KafkaPartitions, KafkaTopic, KafkaUser, names, rules};
use tokio::time::{Instant, sleep};

use crate::api::{self, within};
use crate::args::Args;
use crate::error::Error;
use crate::metrics::Metrics;

/// Wait after the definitions could not be taken over.
const ADOPTION_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long a check waits for a renewal of the Lease, and how often it looks.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(90);
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Gives the definitions to a Helm release, as they are in this version. Helm refuses to install over them; from now on it upgrades them.
pub async fn adopt_definitions(client: Client, namespace: String, release: String) {
    while let Err(error) = adopt(&client, &namespace, &release).await {
        tracing::warn!(%error, "the definitions that another Helm release left behind cannot be taken over; trying again");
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
        let Some(found) = within(api.get_metadata_opt(&name)).await? else { continue };
        if notes.iter().all(|(key, value)| found.annotations().get(*key).is_some_and(|is| is == value)) {
            continue;
        }
        definition.annotations_mut().extend(notes.map(|(key, value)| (key.to_owned(), value.to_owned())));
        definition.labels_mut().insert(names::MANAGED_BY.to_owned(), "Helm".to_owned());
        // Under Helm's name, so that its next apply meets no field of another manager.
        within(api.patch(&name, &PatchParams::apply("helm").force(), &Patch::Apply(&definition))).await?;
        tracing::info!(name, release, "a definition that was left behind is taken over");
    }
    Ok(())
}

/// Says whether the installation works.
pub async fn check(args: &Args) -> ExitCode {
    match find_working_replica(args).await {
        Ok(replica) => {
            println!("Milena's kinds are served, and the operator {replica} works");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("milena-operator: {why}");
            ExitCode::FAILURE
        }
    }
}

async fn find_working_replica(args: &Args) -> Result<String, String> {
    let client = api::connect(Metrics::default()).map_err(|error| error.to_string())?;
    let kinds = [
        ApiResource::erase::<KafkaCluster>(&()),
        ApiResource::erase::<KafkaPartitions>(&()),
        ApiResource::erase::<KafkaTopic>(&()),
        ApiResource::erase::<KafkaUser>(&()),
    ];
    for kind in kinds {
        for api in args.scope().dynamic(&client, &kind) {
            within(api.list(&ListParams::default().limit(1))).await.map_err(|error| match error {
                // That answer is plain text, without a reason.
                Error::Api(kube::Error::Api(status)) if status.code == 404 => {
                    format!("the definition of {} is not installed", kind.kind)
                }
                error => format!("the operator cannot list {}: {error}", kind.plural),
            })?;
        }
    }
    let (namespace, name) = (&args.lease_namespace, &args.lease_name);
    let leases: Api<Lease> = Api::namespaced(client, namespace);
    let (until, mut first) = (Instant::now() + RENEWAL_TIMEOUT, None);
    while Instant::now() < until {
        let lease = within(leases.get_opt(name)).await;
        let lease = lease.map_err(|error| format!("the Lease {namespace}/{name} cannot be read: {error}"))?;
        let spec = lease.and_then(|lease| lease.spec).unwrap_or_default();
        let is_renewed = *first.get_or_insert_with(|| spec.renew_time.clone()) != spec.renew_time;
        if let Some(holder) = spec.holder_identity.filter(|_| is_renewed) {
            return Ok(holder);
        }
        sleep(LOOK_AGAIN).await;
    }
    Err(format!(
        "no operator renews the Lease {namespace}/{name}: see kubectl -n {namespace} logs deployment/{name}"
    ))
}
