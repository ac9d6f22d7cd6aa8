//! TLS credentials of the external metrics server. The leading operator replica keeps a CA in a Secret and
//! publishes the CA's certificate in the APIService. Each operator replica uses the CA to sign its own
//! certificates, which it keeps only in memory.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_certificates::{
    AnyClient, Authority, ClientVerifier, Issued, ServerVerifier, certified_key, read_certificates,
    read_private_key,
};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_rustls::rustls::crypto::ring::default_provider;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};

use super::callers::FrontProxy;
use super::{GROUP, VERSION};
use crate::api::{MANAGER, with_timeout};
use crate::clock::unix_time;
use crate::context::Context;
use crate::secrets::text;

/// Annotation on the metrics server's Secret that holds the address and port of the leading operator replica.
pub(crate) const LEADER_ADDRESS: &str = "milena.dev/working-replica";
/// Polling interval for the Secret, the APIService and the API server's certificates.
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// Delay after a failure, or while the CA is missing.
const REFRESH_RETRY_DELAY: Duration = Duration::from_secs(1);

type Failure = Box<dyn Error + Send + Sync>;

/// The certificates that one operator replica presents and trusts when it serves external metrics.
pub(crate) struct Credentials {
    pub server: Arc<ServerConfig>,
    /// TLS client config for connections to the leading operator replica.
    pub client: Arc<ClientConfig>,
    pub replicas: ClientVerifier,
    pub front_proxy: FrontProxy,
}

/// Returns the name of the external metrics server's Service and Secret, which the Helm chart creates.
pub(crate) fn object_name(context: &Context) -> String {
    format!("{}-scaling", context.lease.1)
}

/// Returns the host name that the API server expects in the external metrics server's certificate.
pub(crate) fn host_name(context: &Context) -> String {
    format!("{}.{}.svc", object_name(context), context.lease.0)
}

/// Returns the API for Secrets in the operator's namespace.
pub(crate) fn secrets(context: &Context) -> Api<Secret> {
    Api::namespaced(context.client.clone(), &context.lease.0)
}

/// Keeps the metrics server's TLS credentials in `current` up to date until the operator stops. While the API
/// server is down, the last credentials are kept.
pub(crate) async fn keep_refreshed(
    context: Context,
    own_address: SocketAddr,
    current: watch::Sender<Option<Arc<Credentials>>>,
) {
    let (mut leader, mut last_failure) = (context.leader.clone(), None);
    loop {
        leader.mark_unchanged();
        let failure = refresh(&context, own_address, &current).await.err().map(|error| error.to_string());
        if let Some(error) = failure.as_ref().filter(|_| failure != last_failure) {
            tracing::warn!(error, "failed to refresh the external metrics certificates; retrying");
        }
        let is_served = failure.is_none() && current.borrow().is_some();
        last_failure = failure;
        tokio::select! {
            () = sleep(if is_served { REFRESH_INTERVAL } else { REFRESH_RETRY_DELAY }) => {}
            Ok(()) = leader.changed() => {}
        }
    }
}

async fn refresh(
    context: &Context,
    own_address: SocketAddr,
    current: &watch::Sender<Option<Arc<Credentials>>>,
) -> Result<(), Failure> {
    let (name, now) = (object_name(context), unix_time());
    let of_secret = |error| format!("the Secret {name}: {error}");
    let secret = with_timeout(secrets(context).get(&name)).await.map_err(of_secret)?;
    let pair = text(&secret, "ca.crt").zip(text(&secret, "ca.key"));
    let found = pair.and_then(|(certificates, key)| Authority::read(&certificates, &key).ok());
    let is_leader = context.may_write().is_ok();
    let authority = match found {
        Some(found) if is_leader => found.renew(now)?.unwrap_or(found),
        Some(found) => found,
        None if is_leader => Authority::generate(&name, now)?,
        None => return Ok(()),
    };
    if is_leader {
        store(context, &secret, &authority, own_address).await.map_err(of_secret)?;
    }
    let front_proxy = read_front_proxy(context).await.map_err(|error| {
        format!("cannot use the ConfigMap extension-apiserver-authentication in kube-system: {error}")
    })?;
    current.send_replace(Some(Arc::new(sign(&authority, &host_name(context), front_proxy, now)?)));
    if is_leader {
        publish(context, &authority)
            .await
            .map_err(|error| format!("the APIService {VERSION}.{GROUP}: {error}"))?;
    }
    Ok(())
}

fn patch_parameters() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}

async fn store(
    context: &Context,
    secret: &Secret,
    authority: &Authority,
    address: SocketAddr,
) -> Result<(), crate::error::Error> {
    let address = address.to_string();
    let has_authority = text(secret, "ca.crt").as_deref() == Some(authority.certificates());
    if has_authority && secret.annotations().get(LEADER_ADDRESS) == Some(&address) {
        return Ok(());
    }
    let patch = Patch::Merge(json!({
        "metadata": { "resourceVersion": secret.resource_version(), "annotations": { LEADER_ADDRESS: address } },
        "stringData": { "ca.crt": authority.certificates(), "ca.key": authority.key() },
    }));
    with_timeout(secrets(context).patch(&secret.name_any(), &patch_parameters(), &patch)).await.map(drop)
}

async fn read_front_proxy(context: &Context) -> Result<FrontProxy, Failure> {
    let api: Api<ConfigMap> = Api::namespaced(context.client.clone(), "kube-system");
    let data = with_timeout(api.get("extension-apiserver-authentication")).await?.data;
    Ok(FrontProxy::read(&data.unwrap_or_default())?)
}

/// Writes the CA certificate to the APIService's `caBundle`.
async fn publish(context: &Context, authority: &Authority) -> Result<(), Failure> {
    let (api, name) = (Api::<APIService>::all(context.client.clone()), format!("{VERSION}.{GROUP}"));
    let spec = with_timeout(api.get(&name)).await?.spec.unwrap_or_default();
    let service = spec.service.unwrap_or_default();
    let service = (service.namespace.unwrap_or_default(), service.name.unwrap_or_default());
    if service != (context.lease.0.clone(), object_name(context)) {
        return Err(format!(
            "it points to another provider's Service, {}/{}, and a Kubernetes cluster can have only one \
             external metrics provider",
            service.0, service.1
        )
        .into());
    }
    let bundle = ByteString(authority.certificates().into());
    if spec.ca_bundle.as_ref() != Some(&bundle) {
        let patch = Patch::Merge(json!({ "spec": { "caBundle": bundle } }));
        with_timeout(api.patch(&name, &patch_parameters(), &patch)).await?;
    }
    Ok(())
}

fn sign(
    authority: &Authority,
    host: &str,
    front_proxy: FrontProxy,
    now: i64,
) -> Result<Credentials, Failure> {
    let resolver = |issued: Issued| -> Result<Arc<SingleCertAndKey>, Failure> {
        let chain = read_certificates(issued.certificate.as_bytes())?;
        Ok(Arc::new(certified_key(chain, read_private_key(issued.key.as_bytes())?)?))
    };
    let (provider, trusted) =
        (Arc::new(default_provider()), read_certificates(authority.anchors().as_bytes())?);
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(AnyClient::default()))
        .with_cert_resolver(resolver(authority.sign_server(&[host.to_owned()], now)?)?);
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(trusted.clone())?))
        .with_client_cert_resolver(resolver(authority.sign_user(MANAGER, now)?)?);
    Ok(Credentials {
        server: server.into(),
        client: client.into(),
        replicas: ClientVerifier::new(trusted)?,
        front_proxy,
    })
}
