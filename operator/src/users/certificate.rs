//! Issues user certificates from the cluster CA.

use std::collections::BTreeMap;
use std::time::Instant;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use milena_certificates::{Authority, parse_ca_bundle};
use milena_crds::listeners::{LISTENERS_KEY, ServedListeners};
use milena_crds::{KafkaUser, names};
use milena_reasons::Reason;

use super::RENEWAL_CHECK_INTERVAL;
use super::decide::{UserProblem, common_name, has_valid_certificate};
use crate::ca;
use crate::clock::unix_time;
use crate::context::Context;
use crate::error::Error;
use crate::hash::fnv1a;
use crate::ownership::{Claim, Owner};
use crate::secrets::{Component, DesiredSecret, POLL_INTERVAL, SecretMetadata, Secrets, text};

/// The cluster CA as last read.
pub(crate) struct Signer {
    /// The CA, or why it is unusable.
    pub authority: Result<Authority, String>,
    /// Whether a listener does not accept this CA yet. Replacing a user's certificate would then lock it out.
    pub awaits_brokers: bool,
    /// When to read the CA again.
    pub next_check: Instant,
    versions: [Option<String>; 2],
}

impl Signer {
    /// Reads the CA. `known` has the cluster's watched Secrets.
    pub(crate) async fn load(
        context: &Context,
        cluster: &Owner,
        known: &BTreeMap<String, SecretMetadata>,
    ) -> Result<Self, Error> {
        let authority = match ca::ensure(context, cluster, unix_time()).await {
            Ok(found) => found.authority,
            Err(error) => Err(UserProblem::of_error(&error).ok_or(error)?.message),
        };
        let awaits_brokers = match &authority {
            Ok(authority) => !is_accepted(context, cluster, authority).await?,
            Err(_) => false,
        };
        let is_watched = authority.is_ok() && known.contains_key(&names::ca_secret(&cluster.cluster));
        let next_check = Instant::now() + if is_watched { RENEWAL_CHECK_INTERVAL } else { POLL_INTERVAL };
        Ok(Self { authority, awaits_brokers, next_check, versions: versions(cluster, known) })
    }

    /// Returns whether the CA must be read again.
    pub(crate) fn is_outdated(&self, cluster: &Owner, known: &BTreeMap<String, SecretMetadata>) -> bool {
        self.authority.is_err()
            || self.next_check <= Instant::now()
            || self.versions != versions(cluster, known)
    }
}

fn versions(cluster: &Owner, known: &BTreeMap<String, SecretMetadata>) -> [Option<String>; 2] {
    let names = [names::ca_secret(&cluster.cluster), names::listeners_secret(&cluster.cluster)];
    names.map(|name| Some(known.get(&name)?.version.clone()))
}

/// Returns whether every listener that requires client certificates accepts those of this CA.
async fn is_accepted(context: &Context, cluster: &Owner, authority: &Authority) -> Result<bool, Error> {
    let secret =
        Secrets::new(context, &cluster.namespace).get(&names::listeners_secret(&cluster.cluster)).await?;
    let served: ServedListeners = secret
        .and_then(|secret| serde_json::from_str(&text(&secret, LISTENERS_KEY)?).ok())
        .unwrap_or_default();
    let mut accepted = served.listeners.into_iter().filter_map(|listener| listener.tls?.client_authorities);
    Ok(accepted.all(|anchors| authority.is_among(&anchors)))
}

/// Returns a fingerprint of the CA bundle and, if the bundle has several CAs, of the CA that signs.
pub(crate) fn ca_fingerprint(authority: &Authority) -> String {
    let signer = Some(authority.own_certificates()).filter(|own| *own != authority.anchors());
    format!("{:016x}", fnv1a([authority.certificates(), signer.unwrap_or_default()].concat().as_bytes()))
}

/// Writes a Secret with a new certificate and key, or adopts a restored Secret. Returns its metadata.
pub(crate) async fn issue(
    secrets: &Secrets<'_>,
    owner: &Owner,
    user: &KafkaUser,
    authority: &Authority,
) -> Result<Result<SecretMetadata, UserProblem>, Error> {
    let name = user.name_any();
    let found = secrets.get(&name).await?;
    let subject = common_name(user).unwrap_or_default();
    if let Some(found) = &found
        && owner.claim(found, Component::User) == Claim::Orphan
        && is_still_valid(found, &subject, authority)
    {
        return Ok(Ok(SecretMetadata::of(&secrets.adopt(found, owner).await?.metadata)));
    }
    let made = match authority.sign_user(&subject, unix_time()) {
        Ok(made) => made,
        Err(error) => {
            return Ok(Err(UserProblem::new(
                Reason::CertificateNotMade,
                format!("{error}; check the cluster CA"),
            )));
        }
    };
    let wanted = DesiredSecret {
        name: &name,
        component: Component::User,
        data: vec![
            ("ca.crt", authority.certificates().to_owned()),
            ("user.crt", made.certificate),
            ("user.key", made.key),
        ],
        certificate: Some(format!("{} {}", made.validity.renewal(), ca_fingerprint(authority))),
    };
    match secrets.put(found.as_ref(), owner, wanted).await {
        Ok(secret) => Ok(Ok(SecretMetadata::of(&secret.metadata))),
        Err(Error::Refused(why)) => Ok(Err(UserProblem::new(Reason::SecretNotMade, why))),
        Err(error) => Err(error),
    }
}

/// Returns whether a restored Secret has a valid certificate for the user name `common_name`. The name is
/// checked because the Secret may come from an earlier KafkaUser with the same object name but a different
/// user name.
fn is_still_valid(secret: &Secret, common_name: &str, authority: &Authority) -> bool {
    let certificate =
        text(secret, "user.crt").and_then(|text| parse_ca_bundle(&text).ok()?.into_iter().next());
    has_valid_certificate(
        &SecretMetadata::of(&secret.metadata),
        Some(&ca_fingerprint(authority)),
        unix_time(),
    ) && certificate.is_some_and(|certificate| certificate.subject.strip_prefix("CN=") == Some(common_name))
}
