//! Issues user certificates from the cluster CA.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use milena_certificates::{Authority, parse_ca_bundle};
use milena_crds::KafkaUser;

use super::decide::{UserProblem, common_name, has_valid_certificate};
use crate::clock::unix_time;
use crate::error::Error;
use crate::hash::fnv1a;
use crate::ownership::{Claim, Owner};
use crate::secrets::{Component, DesiredSecret, SecretMetadata, Secrets, text};

/// Returns a fingerprint of the CA's current certificates.
pub fn ca_fingerprint(authority: &Authority) -> String {
    format!("{:016x}", fnv1a(authority.certificates().as_bytes()))
}

/// Writes a Secret with a new certificate and key, or adopts a restored Secret. Returns its metadata.
pub async fn issue(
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
            return Ok(Err(UserProblem::new("CertificateNotMade", format!("{error}; check the cluster CA"))));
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
        Err(Error::Refused(why)) => Ok(Err(UserProblem::new("SecretNotMade", why))),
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
