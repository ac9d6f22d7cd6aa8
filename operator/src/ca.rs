//! A cluster's own authority, which signs the certificates of brokers and users: made once, or brought by the user.

use k8s_openapi::api::core::v1::Secret;
use milena_certificates::Authority;
use milena_crds::names;

use crate::context::Context;
use crate::error::Error;
use crate::ownership::{Claim, Owner};
use crate::secrets::{Component, Secrets, Wanted, text};

/// The cluster's authority: made if there is none, and renewed in time. The inner error: why what is in its Secret cannot sign, and
/// what to do.
pub async fn keep(context: &Context, cluster: &Owner, now: i64) -> Result<Result<Authority, String>, Error> {
    let secrets = Secrets::new(context, &cluster.namespace);
    let name = names::authority_secret(&cluster.cluster);
    let found = secrets.get(&name).await?;
    let wanted = |authority: &Authority| Wanted {
        name: &name,
        component: Component::Authority,
        data: vec![("ca.crt", authority.certificates().to_owned()), ("ca.key", authority.key().to_owned())],
        certificate: None,
    };
    match decide(found.as_ref(), cluster, now)? {
        Verdict::Keep(authority) => Ok(Ok(authority)),
        Verdict::Unusable(why) => Ok(Err(format!("the Secret {name}: {why}"))),
        Verdict::Make(authority) => {
            tracing::info!(namespace = cluster.namespace, name, "making an authority for certificates");
            secrets.put(None, cluster, wanted(&authority)).await?;
            Ok(Ok(authority))
        }
        Verdict::Renew(authority) => {
            tracing::info!(namespace = cluster.namespace, name, "renewing the authority's certificate");
            secrets.put(found.as_ref(), cluster, wanted(&authority)).await?;
            Ok(Ok(authority))
        }
    }
}

/// What is to be done about an authority.
enum Verdict {
    Keep(Authority),
    Make(Authority),
    Renew(Authority),
    Unusable(String),
}

/// Pure, but for random numbers.
fn decide(found: Option<&Secret>, cluster: &Owner, now: i64) -> Result<Verdict, Error> {
    let Some(found) = found else {
        let made = Authority::generate(&names::authority_secret(&cluster.cluster), now);
        return Ok(made.map_or_else(|error| Verdict::Unusable(error.to_string()), Verdict::Make));
    };
    let is_ours = cluster.claim(found, Component::Authority) != Claim::Foreign;
    if found.metadata.deletion_timestamp.is_some() {
        return Err(Error::Conflict);
    }
    // The operator's names, else those of cert-manager.
    let pair = |certificate: &str, key: &str| text(found, certificate).zip(text(found, key));
    let Some((certificates, key)) = pair("ca.crt", "ca.key").or_else(|| pair("tls.crt", "tls.key")) else {
        let why = "it needs ca.crt and ca.key, the certificate of an authority and its key; or delete it, and the operator makes \
                   a new authority, whose certificate clients then have to trust";
        return Ok(Verdict::Unusable(why.to_owned()));
    };
    let authority = match Authority::read(&certificates, &key) {
        Ok(authority) => authority,
        Err(error) => return Ok(Verdict::Unusable(error.to_string())),
    };
    if is_ours {
        return Ok(match authority.renew(now) {
            Ok(None) => Verdict::Keep(authority),
            Ok(Some(renewed)) => Verdict::Renew(renewed),
            Err(error) => Verdict::Unusable(error.to_string()),
        });
    }
    if authority.validity().end <= now {
        let day = authority.validity().last_day();
        return Ok(Verdict::Unusable(format!("the authority ended on {day}: renew it")));
    }
    Ok(Verdict::Keep(authority))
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
    fn it_is_made_once_and_renewed() {
        let Ok(Verdict::Make(made)) = decide(None, &cluster("a"), NOW) else { panic!("none is made") };
        let kept = secret(&[("ca.crt", made.certificates()), ("ca.key", made.key())], true);
        let Ok(Verdict::Keep(same)) = decide(Some(&kept), &cluster("a"), NOW + YEAR) else {
            panic!("not kept")
        };
        assert_eq!((same.certificates(), same.key()), (made.certificates(), made.key()));
        let Ok(Verdict::Renew(new)) = decide(Some(&kept), &cluster("a"), NOW + 8 * YEAR) else {
            panic!("not renewed")
        };
        assert!(new.certificates().ends_with(made.certificates()) && new.key() == made.key());
        let mut left = kept;
        let labels =
            [(names::CLUSTER, "demo"), (names::MANAGED_BY, MANAGER), (names::COMPONENT, "authority")];
        left.metadata.labels = Some(labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        left.metadata.owner_references = None;
        assert!(
            matches!(decide(Some(&left), &cluster("b"), NOW + 8 * YEAR), Ok(Verdict::Renew(_))),
            "the next KafkaCluster of the name renews it"
        );
    }

    #[test]
    fn one_that_the_user_brought_is_used_and_never_written() {
        let made = Authority::generate("company", NOW).unwrap();
        let theirs = secret(&[("tls.crt", made.certificates()), ("tls.key", made.key())], false);
        assert!(matches!(decide(Some(&theirs), &cluster("a"), NOW + 8 * YEAR), Ok(Verdict::Keep(_))));
        let Ok(Verdict::Unusable(why)) = decide(Some(&theirs), &cluster("a"), NOW + 11 * YEAR) else {
            panic!("used")
        };
        assert!(why.contains("renew it"), "{why}");
        for broken in [secret(&[], true), secret(&[("ca.crt", "x"), ("ca.key", made.key())], true)] {
            assert!(
                matches!(decide(Some(&broken), &cluster("a"), NOW), Ok(Verdict::Unusable(_))),
                "nothing is overwritten"
            );
        }
    }
}
