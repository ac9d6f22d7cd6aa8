//! The cluster CA, which signs broker and user certificates. The operator generates it unless the user
//! provides a CA.

mod rotation;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Api, ResourceExt as _};
use milena_certificates::Authority;
use milena_crds::names;
use serde_json::json;

use crate::{
    api::with_timeout,
    context::Context,
    error::Error,
    ownership::{Claim, Owner, is_created_for},
    secrets::{Component, DesiredSecret, Secrets, is_empty, text},
};

/// The result of reading the CA's Secret.
pub(crate) struct ClusterCa {
    /// The CA, or why it is unusable and how to fix that.
    pub authority: Result<Authority, String>,
    /// A problem that leaves the CA usable.
    pub warning: Option<String>,
}

/// Returns the cluster CA, after generating or renewing it if necessary.
pub(crate) async fn ensure(context: &Context, cluster: &Owner, now: i64) -> Result<ClusterCa, Error> {
    let secrets = Secrets::new(context, &cluster.namespace);
    let name = names::ca_secret(&cluster.cluster);
    let Some(found) = secrets.get(&name).await? else {
        return Ok(ClusterCa { authority: generate(context, cluster, now).await?, warning: None });
    };
    let has_tls_ca = matches!(read_tls_keys(&found), Some(Ok(_)));
    let action = decide(&found, cluster, now)?;
    let warning = (has_tls_ca && matches!(action, CaAction::Keep(_))).then(|| {
        format!(
            "tls.crt in the Secret {name} is ignored, because clients trust the generated CA in ca.crt: remove \
             ca.key to switch at once, or remove tls.key"
        )
    });
    let authority = match action {
        CaAction::Keep(authority) => Ok(authority),
        CaAction::Record(authority) => {
            rotation::with_predecessors(&secrets, cluster, &found, authority, now).await?
        }
        CaAction::Unusable(why) => Err(format!("invalid CA in the Secret {name}: {why}")),
        CaAction::Renew(authority) => {
            tracing::info!(namespace = cluster.namespace, name, "renewing the cluster CA certificate");
            let change = json!({
                "metadata": { "resourceVersion": found.resource_version() },
                "stringData": { "ca.crt": authority.certificates() },
            });
            secrets.patch(&name, change).await?;
            Ok(authority)
        }
    };
    Ok(ClusterCa { authority, warning })
}

/// Generates a CA and its Secret, unless that would replace a user-provided CA.
async fn generate(context: &Context, cluster: &Owner, now: i64) -> Result<Result<Authority, String>, Error> {
    let secrets = Secrets::new(context, &cluster.namespace);
    let name = names::ca_secret(&cluster.cluster);
    if has_used_user_ca(context, cluster).await? {
        return Ok(Err(format!(
            "the Secret {name} with your CA is missing: create it again. To switch to a generated CA instead, \
             which no client trusts yet, run `kubectl -n {} delete --ignore-not-found secret/{} configmap/{}`",
            cluster.namespace,
            rotation::secret_name(cluster),
            names::ca_config_map(&cluster.cluster)
        )));
    }
    let authority = match Authority::generate(&name, now) {
        Ok(authority) => authority,
        Err(error) => return Ok(Err(format!("cannot generate a CA: {error}"))),
    };
    tracing::info!(namespace = cluster.namespace, name, "generating the cluster CA");
    let data = vec![("ca.crt", authority.certificates().to_owned()), ("ca.key", authority.key().to_owned())];
    let wanted = DesiredSecret { name: &name, component: Component::Authority, data, certificate: None };
    secrets.put(None, cluster, wanted).await?;
    Ok(Ok(authority))
}

/// Returns whether the history or the ConfigMap for clients has a user-provided CA. Either can be absent: users
/// delete the history to revoke CAs, and only listeners need the ConfigMap.
async fn has_used_user_ca(context: &Context, cluster: &Owner) -> Result<bool, Error> {
    if rotation::has_history(&Secrets::new(context, &cluster.namespace), cluster).await? {
        return Ok(true);
    }
    let api: Api<ConfigMap> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let found = with_timeout(api.get_opt(&names::ca_config_map(&cluster.cluster))).await?;
    let own = found.filter(|found| is_created_for(&found.metadata, &cluster.cluster));
    Ok(own.and_then(|own| own.data?.remove("ca.crt")).is_some_and(|all| !Authority::are_generated(&all)))
}

/// The action to take for a CA.
enum CaAction {
    /// Use the generated CA.
    Keep(Authority),
    /// Store the generated CA's new certificate.
    Renew(Authority),
    /// Use the user's CA, and record it for its next rotation.
    Record(Authority),
    Unusable(String),
}

/// Reads a CA in the operator's layout.
fn read_ca_keys(secret: &Secret) -> Option<Result<Authority, milena_certificates::Error>> {
    Some(Authority::read(&text(secret, "ca.crt")?, &text(secret, "ca.key")?))
}

/// Reads a CA in cert-manager's layout, in which `ca.crt` is the root.
fn read_tls_keys(secret: &Secret) -> Option<Result<Authority, milena_certificates::Error>> {
    Some(Authority::read(&text(secret, "tls.crt")?, &text(secret, "tls.key")?).map(|mut authority| {
        authority.add_parents(&text(secret, "ca.crt").unwrap_or_default());
        authority
    }))
}

/// Decides what to do with the CA Secret. Has no side effects other than drawing random numbers.
fn decide(found: &Secret, cluster: &Owner, now: i64) -> Result<CaAction, Error> {
    if found.metadata.deletion_timestamp.is_some() {
        return Err(Error::Conflict);
    }
    // A Secret that is applied over the operator's keeps the operator's labels and keys.
    let is_ours = cluster.claim(found, Component::Authority) != Claim::Foreign;
    let is_generated = |ca: &Authority| is_ours && Authority::are_generated(ca.own_certificates());
    let (may_renew, read) = match (read_ca_keys(found), read_tls_keys(found)) {
        (Some(Ok(authority)), _) => (is_generated(&authority), Ok(authority)),
        (_, Some(read)) | (Some(read), None) => (false, read),
        (None, None) => {
            let or_delete = match is_empty(found) {
                true => ", or delete the Secret, which is empty, to have the operator generate a CA",
                false => "",
            };
            return Ok(CaAction::Unusable(format!(
                "it must contain ca.crt and ca.key, the CA certificate and its private key, or tls.crt and \
                 tls.key. Add them{or_delete}"
            )));
        }
    };
    let mut authority = match read {
        Ok(authority) => authority,
        Err(error) => return Ok(CaAction::Unusable(error.to_string())),
    };
    authority.remove_expired_anchors(now);
    if may_renew {
        return Ok(match authority.renew(now) {
            Ok(None) => CaAction::Keep(authority),
            Ok(Some(renewed)) => CaAction::Renew(renewed),
            Err(error) => CaAction::Unusable(error.to_string()),
        });
    }
    if authority.validity().end <= now {
        let day = authority.validity().last_day();
        return Ok(CaAction::Unusable(format!("the CA certificate expired on {day}: renew it")));
    }
    Ok(CaAction::Record(authority))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;

    use crate::api::{MANAGER, owner};

    use super::*;

    const NOW: i64 = 1_798_000_000;
    const YEAR: i64 = 365 * 24 * 3600;

    fn cluster(uid: &str) -> Owner {
        Owner { namespace: "ns".to_owned(), cluster: "demo".to_owned(), reference: owner("demo", uid) }
    }

    fn secret(entries: &[(&str, &str)], owned: bool) -> Secret {
        let bytes = |text: &str| ByteString(text.as_bytes().to_vec());
        let data = entries.iter().map(|(key, text)| ((*key).to_owned(), bytes(text)));
        let mut secret = Secret { data: Some(data.collect()), ..Secret::default() };
        secret.metadata.owner_references = owned.then(|| vec![owner("demo", "a")]);
        secret
    }

    #[test]
    fn generated_ca_is_renewed() {
        let made = Authority::generate("demo-ca", NOW).unwrap();
        let kept = secret(&[("ca.crt", made.certificates()), ("ca.key", made.key())], true);
        let Ok(CaAction::Keep(same)) = decide(&kept, &cluster("a"), NOW + YEAR) else { panic!("not kept") };
        assert_eq!((same.certificates(), same.key()), (made.certificates(), made.key()));
        let Ok(CaAction::Renew(new)) = decide(&kept, &cluster("a"), NOW + 8 * YEAR) else {
            panic!("not renewed")
        };
        assert!(new.certificates().ends_with(made.certificates()) && new.key() == made.key());
        let mut left = kept;
        let labels =
            [(names::CLUSTER, "demo"), (names::MANAGED_BY, MANAGER), (names::COMPONENT, "authority")];
        left.metadata.labels = Some(labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        left.metadata.owner_references = None;
        assert!(
            matches!(decide(&left, &cluster("b"), NOW + 8 * YEAR), Ok(CaAction::Renew(_))),
            "a re-created KafkaCluster renews it"
        );
    }

    #[test]
    fn user_provided_ca_is_never_overwritten() {
        let made = Authority::generate("company", NOW).unwrap();
        let theirs = secret(&[("tls.crt", made.certificates()), ("tls.key", made.key())], false);
        assert!(matches!(decide(&theirs, &cluster("a"), NOW + 8 * YEAR), Ok(CaAction::Record(_))));
        let Ok(CaAction::Unusable(why)) = decide(&theirs, &cluster("a"), NOW + 11 * YEAR) else {
            panic!("used")
        };
        assert!(why.contains("renew it"), "{why}");
        for broken in [secret(&[], true), secret(&[("ca.crt", "x"), ("ca.key", made.key())], true)] {
            assert!(
                matches!(decide(&broken, &cluster("a"), NOW), Ok(CaAction::Unusable(_))),
                "nothing is overwritten"
            );
        }
    }
}
