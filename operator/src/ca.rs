//! The cluster CA, which signs broker and user certificates. The operator generates it unless the user
//! provides a CA.

mod rotation;

use k8s_openapi::api::core::v1::Secret;
use milena_certificates::Authority;
use milena_crds::names;

use crate::{
    context::Context,
    error::Error,
    ownership::{Claim, Owner},
    secrets::{Component, DesiredSecret, Secrets, is_empty, text},
};

/// Returns the cluster CA, after generating or renewing it if necessary. The inner error explains why the CA
/// in the Secret is unusable and how to fix it.
pub async fn ensure(
    context: &Context,
    cluster: &Owner,
    now: i64,
) -> Result<Result<Authority, String>, Error> {
    let secrets = Secrets::new(context, &cluster.namespace);
    let name = names::ca_secret(&cluster.cluster);
    let found = secrets.get(&name).await?;
    let wanted = |authority: &Authority| DesiredSecret {
        name: &name,
        component: Component::Authority,
        data: vec![("ca.crt", authority.certificates().to_owned()), ("ca.key", authority.key().to_owned())],
        certificate: None,
    };
    match decide(found.as_ref(), cluster, now)? {
        CaAction::Keep(mut authority) => {
            authority.remove_expired_anchors(now);
            match found.filter(|found| cluster.claim(found, Component::Authority) == Claim::Foreign) {
                Some(source) => rotation::with_predecessors(&secrets, cluster, &source, authority, now).await,
                None => Ok(Ok(authority)),
            }
        }
        CaAction::Unusable(why) => Ok(Err(format!("invalid CA in the Secret {name}: {why}"))),
        CaAction::Generate(authority) => {
            tracing::info!(namespace = cluster.namespace, name, "generating the cluster CA");
            secrets.put(None, cluster, wanted(&authority)).await?;
            Ok(Ok(authority))
        }
        CaAction::Renew(authority) => {
            tracing::info!(namespace = cluster.namespace, name, "renewing the cluster CA certificate");
            secrets.put(found.as_ref(), cluster, wanted(&authority)).await?;
            Ok(Ok(authority))
        }
    }
}

/// The action to take for a CA.
enum CaAction {
    Keep(Authority),
    Generate(Authority),
    Renew(Authority),
    Unusable(String),
}

/// Decides what to do with the CA Secret. Has no side effects other than drawing random numbers.
fn decide(found: Option<&Secret>, cluster: &Owner, now: i64) -> Result<CaAction, Error> {
    let Some(found) = found else {
        let made = Authority::generate(&names::ca_secret(&cluster.cluster), now);
        return Ok(made.map_or_else(|error| CaAction::Unusable(error.to_string()), CaAction::Generate));
    };
    let is_ours = cluster.claim(found, Component::Authority) != Claim::Foreign;
    if found.metadata.deletion_timestamp.is_some() {
        return Err(Error::Conflict);
    }
    // Try the operator's key names first, then cert-manager's.
    let pair = |certificate: &str, key: &str| text(found, certificate).zip(text(found, key));
    let Some((certificates, key)) = pair("ca.crt", "ca.key").or_else(|| pair("tls.crt", "tls.key")) else {
        let or_delete = match is_empty(found) {
            true => ", or delete the Secret, which is empty, to have the operator generate a CA",
            false => "",
        };
        return Ok(CaAction::Unusable(format!(
            "it must contain ca.crt and ca.key, the CA certificate and its private key, or tls.crt and \
             tls.key. Add them{or_delete}"
        )));
    };
    let authority = match Authority::read(&certificates, &key) {
        Ok(authority) => authority,
        Err(error) => return Ok(CaAction::Unusable(error.to_string())),
    };
    if is_ours {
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
    Ok(CaAction::Keep(authority))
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
    fn ca_is_generated_once_and_renewed() {
        let Ok(CaAction::Generate(made)) = decide(None, &cluster("a"), NOW) else {
            panic!("no CA was generated")
        };
        let kept = secret(&[("ca.crt", made.certificates()), ("ca.key", made.key())], true);
        let Ok(CaAction::Keep(same)) = decide(Some(&kept), &cluster("a"), NOW + YEAR) else {
            panic!("not kept")
        };
        assert_eq!((same.certificates(), same.key()), (made.certificates(), made.key()));
        let Ok(CaAction::Renew(new)) = decide(Some(&kept), &cluster("a"), NOW + 8 * YEAR) else {
            panic!("not renewed")
        };
        assert!(new.certificates().ends_with(made.certificates()) && new.key() == made.key());
        let mut left = kept;
        let labels =
            [(names::CLUSTER, "demo"), (names::MANAGED_BY, MANAGER), (names::COMPONENT, "authority")];
        left.metadata.labels = Some(labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        left.metadata.owner_references = None;
        assert!(
            matches!(decide(Some(&left), &cluster("b"), NOW + 8 * YEAR), Ok(CaAction::Renew(_))),
            "a re-created KafkaCluster renews it"
        );
    }

    #[test]
    fn user_provided_ca_is_never_overwritten() {
        let made = Authority::generate("company", NOW).unwrap();
        let theirs = secret(&[("tls.crt", made.certificates()), ("tls.key", made.key())], false);
        assert!(matches!(decide(Some(&theirs), &cluster("a"), NOW + 8 * YEAR), Ok(CaAction::Keep(_))));
        let Ok(CaAction::Unusable(why)) = decide(Some(&theirs), &cluster("a"), NOW + 11 * YEAR) else {
            panic!("used")
        };
        assert!(why.contains("renew it"), "{why}");
        for broken in [secret(&[], true), secret(&[("ca.crt", "x"), ("ca.key", made.key())], true)] {
            assert!(
                matches!(decide(Some(&broken), &cluster("a"), NOW), Ok(CaAction::Unusable(_))),
                "nothing is overwritten"
            );
        }
    }
}
