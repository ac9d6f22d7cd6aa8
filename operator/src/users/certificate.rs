//! Issues user certificates from the cluster CA.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use milena_certificates::{Authority, parse_ca_bundle};
use milena_crds::KafkaUser;

use super::decide::{Trouble, common_name, has_good_certificate};
use crate::clock::unix_time;
use crate::error::Error;
use crate::hash::fnv1a;
use crate::ownership::{Claim, Owner};
use crate::secrets::{Component, Known, Secrets, Wanted, text};

/// Returns a fingerprint of the CA's current certificates.
pub fn mark(authority: &Authority) -> String {
    format!("{:016x}", fnv1a(authority.certificates().as_bytes()))
}

/// Writes a Secret with a new certificate and key, or adopts a restored Secret. Returns its metadata.
pub async fn make(
    secrets: &Secrets<'_>,
    owner: &Owner,
    user: &KafkaUser,
    authority: &Authority,
) -> Result<Result<Known, Trouble>, Error> {
    let name = user.name_any();
    let found = secrets.get(&name).await?;
    let subject = common_name(user).unwrap_or_default();
    if let Some(found) = &found
        && owner.claim(found, Component::User) == Claim::Orphan
        && is_still_good(found, &subject, authority)
    {
        return Ok(Ok(Known::of(&secrets.adopt(found, owner).await?.metadata)));
    }
    let made = match authority.sign_user(&subject, unix_time()) {
        Ok(made) => made,
        Err(error) => return Ok(Err(Trouble::new("CertificateNotMade", error.to_string()))),
    };
    let wanted = Wanted {
        name: &name,
        component: Component::User,
        data: vec![
            ("ca.crt", authority.certificates().to_owned()),
            ("user.crt", made.certificate),
            ("user.key", made.key),
        ],
        certificate: Some(format!("{} {}", made.validity.renewal(), mark(authority))),
    };
    match secrets.put(found.as_ref(), owner, wanted).await {
        Ok(secret) => Ok(Ok(Known::of(&secret.metadata))),
        Err(Error::Refused(why)) => Ok(Err(Trouble::new("SecretNotMade", why))),
        Err(error) => Err(error),
    }
}

/// Returns whether a restored Secret is valid for this user. An earlier KafkaUser of the same name may have
/// had a different user name.
fn is_still_good(secret: &Secret, common_name: &str, authority: &Authority) -> bool {
    let shown = text(secret, "user.crt").and_then(|text| parse_ca_bundle(&text).ok()?.into_iter().next());
    has_good_certificate(&Known::of(&secret.metadata), Some(&mark(authority)), unix_time())
        && shown.is_some_and(|shown| shown.subject.strip_prefix("CN=") == Some(common_name))
}
