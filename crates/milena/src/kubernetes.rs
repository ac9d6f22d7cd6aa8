//! Finds a KafkaCluster through a kubeconfig, and builds the client config for it.

mod forward;
mod listener;
pub(crate) mod operator;
mod pods;
pub(crate) mod secrets;
pub(crate) mod support;

use std::{env, io, sync::Arc, time::Duration};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Client, api::ListParams, core::Request};
use milena_admin::{Config, Endpoint, Properties};
use milena_kubeclient::Access;
use milena_reasons::{Reason, condition_type::HIBERNATED};
use serde::Deserialize;

use crate::{CommandError, args::Connect, connect::NO_BROKER_ADVICE};
use forward::Forward;
use listener::Listener;
use pods::{Pods, Pool};

const USER_AGENT: &str = concat!("milena/", env!("CARGO_PKG_VERSION"));
/// Connect and response timeout for the API server.
const API_SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// The client port of a KafkaCluster that defines no listeners.
const POD_CLIENT_PORT: u16 = 9092;
/// Maximum number of pods to use as bootstrap servers, because some may be down.
const BOOTSTRAP_PODS: usize = 5;

const OUTAGE_ADVICE: &str = "Brokers keep serving without it, but if one of them is also down, acks=all writes stall. \
    To ask the brokers directly, run `milena health --bootstrap-server HOST:PORT` with the address that your applications use.";
const UNAUTHORIZED_MESSAGE: &str = "the API server does not accept the kubeconfig's credentials (401 Unauthorized): log in again, as you do for kubectl";

#[derive(Deserialize)]
struct List {
    items: Vec<KafkaCluster>,
}

/// The fields of a KafkaCluster that the CLI needs.
#[derive(Deserialize)]
struct KafkaCluster {
    metadata: Metadata,
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
    namespace: String,
}

#[derive(Deserialize)]
struct Spec {
    #[serde(default = "one")]
    brokers: i32,
    #[serde(default)]
    pools: Vec<Pool>,
    listeners: Option<Vec<Listener>>,
}

#[derive(Default, Deserialize)]
struct Status {
    #[serde(default)]
    listeners: Vec<ListenerStatus>,
    #[serde(default)]
    conditions: Vec<Condition>,
}

impl Status {
    /// Returns whether the brokers have stopped or are stopping. The spec does not tell, because it may be refused.
    fn is_hibernated(&self) -> bool {
        self.conditions.iter().any(|it| it.type_ == HIBERNATED && it.reason != Reason::Waking.as_str())
    }
}

/// An entry of `status.listeners`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListenerStatus {
    name: String,
    bootstrap_servers: String,
    #[serde(default)]
    certificates: Vec<String>,
}

fn one() -> i32 {
    1
}

/// Returns true if a kubeconfig or an in-cluster config is available.
pub(crate) fn is_configured() -> bool {
    Access::find().is_ok()
}

/// Returns a client for the API server that the flags or kubectl's current context select.
pub(crate) fn api_server(args: &Connect) -> Result<Client, CommandError> {
    milena_kubeclient::remote_client(&access(args)?, USER_AGENT).map_err(CommandError::new)
}

fn access(args: &Connect) -> Result<Access, CommandError> {
    let access =
        Access::select(args.kubeconfig.as_deref(), args.context.as_deref()).map_err(CommandError::new)?;
    Ok(Access { connect: API_SERVER_TIMEOUT, answer: Some(API_SERVER_TIMEOUT), ..access })
}

/// Finds the named KafkaCluster, or the only one. Returns its client config and a description for the user.
/// Properties that the user did not set are derived from the cluster's listeners.
pub(crate) async fn find(
    mut properties: Properties,
    args: &Connect,
) -> Result<(Config, String), CommandError> {
    let access = access(args)?;
    let (client, cluster) = select(&access, args).await?;
    let Metadata { name, namespace } = &cluster.metadata;
    let found = format!("{name} in namespace {namespace}");
    if cluster.status.is_hibernated() {
        let advice = format!(
            "Wake it with `kubectl -n {namespace} patch kafkacluster {name} --type=merge \
             --patch='{{\"spec\": {{\"hibernate\": false}}}}'`."
        );
        return Err(CommandError::new_with_advice(format!("the KafkaCluster {found} is hibernated"), advice));
    }
    let plain = vec![Listener::plain(POD_CLIENT_PORT)];
    let listeners = cluster.spec.listeners.as_ref().unwrap_or(&plain);
    let listener = listener::choose(listeners, &mut properties, namespace)
        .map_err(|stop| stop.context(format_args!("KafkaCluster {found}")))?;
    let reported = cluster.status.listeners.iter().find(|reported| reported.name == listener.name);
    let trusts = ["ssl.truststore.certificates", "ssl.truststore.location"];
    if let Some(reported) = reported
        && !reported.certificates.is_empty()
        && trusts.iter().all(|name| properties.get(name).is_none())
    {
        properties.set("ssl.truststore.certificates", reported.certificates.join("\n"));
    }
    // Connect through the bootstrap Service only if this process runs in the same Kubernetes cluster as the
    // brokers. In another Kubernetes cluster, the Service's DNS name could lead to a different KafkaCluster
    // with the same name.
    if access.is_own_cluster() {
        let service = || format!("{name}-bootstrap.{namespace}.svc:{}", listener.port);
        properties.set(
            "bootstrap.servers",
            reported.map_or_else(service, |reported| reported.bootstrap_servers.clone()),
        );
        return Ok((Config::from_properties(&properties)?, found));
    }
    // Skip hostname verification, because the broker's certificate does not list the name used for the
    // port-forward. The API server already ensures that the connection reaches the right pod.
    properties.set("ssl.endpoint.identification.algorithm", "");
    let mut config = Config::from_properties(&properties)?;
    let port = listener.port;
    let pods =
        Pods { cluster: name.clone(), brokers: cluster.spec.brokers, pools: cluster.spec.pools.clone() };
    let entrance =
        |id| Endpoint { broker: Some(id), host: format!("{}.{namespace}", pods.name_of(id)), port };
    config.bootstrap = pods.ids().take(BOOTSTRAP_PODS).map(entrance).collect();
    config.dial = Arc::new(Forward::new(client, namespace, pods, port));
    Ok((config, found))
}

fn selection_error(clusters: &[KafkaCluster], name: Option<&str>, namespace: Option<&str>) -> CommandError {
    if clusters.len() > 1 {
        let named =
            |it: &KafkaCluster| format!("--cluster {} -n {}", it.metadata.name, it.metadata.namespace);
        let names: Vec<String> = clusters.iter().map(named).collect();
        return CommandError::new_with_advice(
            "there are several KafkaClusters",
            format!("Select one with {}", names.join(", or ")),
        );
    }
    let Some(namespace) = namespace else {
        let error = "no broker is listening on localhost:9092, and there is no KafkaCluster in kubectl's current context";
        return CommandError::new_with_advice(error, NO_BROKER_ADVICE);
    };
    let name = name.map(|name| format!(" {name}")).unwrap_or_default();
    let advice = "List them with `kubectl get kafkaclusters -A`, and select the namespace with -n NAMESPACE.";
    CommandError::new_with_advice(format!("there is no KafkaCluster{name} in namespace {namespace}"), advice)
}

async fn list(client: &Client, place: &str, name: Option<&str>) -> Result<Vec<KafkaCluster>, CommandError> {
    // Filter by name on the server if the name is known. In a broker pod an unfiltered list would be
    // forbidden, because RBAC lets the pod see only its own KafkaCluster.
    let selected = ListParams {
        field_selector: name.map(|name| format!("metadata.name={name}")),
        ..ListParams::default()
    };
    let request = Request::new(format!("/apis/milena.dev/v1alpha1{place}/kafkaclusters"))
        .list(&selected)
        .map_err(CommandError::new)?;
    match client.request::<List>(request).await {
        Ok(list) => Ok(list.items),
        // The CRDs are not installed.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        Err(error) if is_outage(&error) => Err(CommandError::new_with_advice(
            format!("the Kubernetes API server is unavailable: {}", cause(&error)),
            OUTAGE_ADVICE,
        )),
        Err(error) => Err(CommandError::new(format!("KafkaClusters cannot be listed: {}", cause(&error)))),
    }
}

fn is_outage(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status.code >= 500,
        kube::Error::Service(cause) if cause.is::<io::Error>() => true,
        other => milena_kubeclient::never_connected(other),
    }
}

/// Returns a line for each broker pod that is missing or unready. The list is empty if pods cannot be read.
pub(crate) async fn pod_problems(args: &Connect) -> Vec<String> {
    let Ok(access) = access(args) else { return Vec::new() };
    let Ok((client, KafkaCluster { metadata, spec, .. })) = select(&access, args).await else {
        return Vec::new();
    };
    let pods = Pods { cluster: metadata.name, brokers: spec.brokers, pools: spec.pools };
    pods.problems(client, &metadata.namespace).await
}

/// Returns the cause of an API server error, without kube's wrapper text.
fn cause(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if status.code == 401 => UNAUTHORIZED_MESSAGE.to_owned(),
        other => milena_kubeclient::explain_error(other),
    }
}

/// Returns the only KafkaCluster that matches the flags.
async fn select(access: &Access, args: &Connect) -> Result<(Client, KafkaCluster), CommandError> {
    let (name, namespace) = (args.cluster.as_deref(), args.namespace.as_deref());
    let anywhere = name.is_none() && namespace.is_none();
    // If the CLI runs in a broker pod, default to that broker's KafkaCluster.
    let own = env::var("MILENA_CLUSTER").ok().filter(|_| anywhere && access.is_own_cluster());
    let name = name.or(own.as_deref());
    let namespace = namespace.unwrap_or(&access.namespace).to_owned();
    let client = milena_kubeclient::remote_client(access, USER_AGENT).map_err(CommandError::new)?;
    let mut clusters = list(&client, &format!("/namespaces/{namespace}"), name).await?;
    if clusters.is_empty() && anywhere {
        // Search all namespaces, if RBAC allows it.
        clusters = list(&client, "", name).await.unwrap_or_default();
    }
    clusters.retain(|cluster| name.is_none_or(|name| cluster.metadata.name == name));
    let is_unique = clusters.len() == 1;
    let Some(cluster) = clusters.pop_if(|_| is_unique) else {
        let place = args.selects_kafka_cluster().then_some(namespace.as_str());
        return Err(selection_error(&clusters, name, place));
    };
    Ok((client, cluster))
}
