//! The checks on issuers that Kafka's JDK makes and webpki lacks. Issuers that fail them are withheld from webpki,
//! which can then still find another valid path.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::{GeneralName, GeneralSubtree};

use crate::rejection::parse;
use crate::trust::is_authority;

/// Returns whether the key usage, if there is one, includes `keyCertSign` (RFC 5280, section 6.1.4).
pub(crate) fn may_sign_certificates(der: &[u8]) -> bool {
    let Some(ca) = parse(der) else { return false };
    ca.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

/// Returns whether a trusted certificate vouches for the certificates that it signed, and not only for itself.
pub(crate) fn may_issue(der: &[u8]) -> bool {
    is_authority(der) && may_sign_certificates(der)
}

/// Returns the intermediate CAs whose key usage lets them sign certificates.
pub(crate) fn signers<'a>(intermediates: &[CertificateDer<'a>]) -> Vec<CertificateDer<'a>> {
    intermediates.iter().filter(|ca| may_sign_certificates(ca)).cloned().collect()
}

/// A server's name that name constraints apply to.
pub(crate) enum HostName {
    Dns(String),
    /// The 4 or 16 bytes of an IP address.
    Ip(Vec<u8>),
}

impl HostName {
    /// Returns the last common name if the JDK constrains it: if it is an IP address or a plain DNS name, and the
    /// certificate has no subject alternative name of that type.
    pub(crate) fn from_common_name(der: &[u8]) -> Option<Self> {
        let certificate = parse(der)?;
        let text = certificate.subject().iter_common_name().last()?.as_str().ok()?;
        let is_label = |label: &str| {
            label.starts_with(|first| first != '-')
                && label.chars().all(|one| one.is_ascii_alphanumeric() || one == '-')
        };
        let name = match text.parse() {
            Ok(IpAddr::V4(address)) => Self::Ip(address.octets().into()),
            Ok(IpAddr::V6(address)) => Self::Ip(address.octets().into()),
            Err(_) if text.split('.').all(is_label) => Self::Dns(text.to_owned()),
            Err(_) => return None,
        };
        let alternatives = certificate.subject_alternative_name().ok().flatten();
        let has_same_type = |other| name.is_within(other).is_some();
        let is_replaced = alternatives.is_some_and(|all| all.value.general_names.iter().any(has_same_type));
        (!is_replaced).then_some(name)
    }

    /// Returns whether the name constraints of `ca` rule out this name (RFC 5280, section 4.2.1.10).
    pub(crate) fn is_forbidden_by(&self, ca: &[u8]) -> bool {
        let Some(ca) = parse(ca) else { return false };
        let Ok(Some(constraints)) = ca.name_constraints() else { return false };
        let is_in_any = |subtrees: &Option<Vec<GeneralSubtree<'_>>>| {
            subtrees
                .iter()
                .flatten()
                .filter_map(|subtree| self.is_within(&subtree.base))
                .reduce(|a, b| a || b)
        };
        is_in_any(&constraints.value.excluded_subtrees) == Some(true)
            || is_in_any(&constraints.value.permitted_subtrees) == Some(false)
    }

    /// Returns whether the name is in a domain or network, or `None` if `base` is another type of name.
    fn is_within(&self, base: &GeneralName<'_>) -> Option<bool> {
        match (self, base) {
            (Self::Dns(name), GeneralName::DNSName(domain)) => {
                let (name, domain) = (name.to_ascii_lowercase(), domain.to_ascii_lowercase());
                let is_suffix = domain.is_empty() || domain.starts_with('.');
                Some(
                    name.strip_suffix(&domain)
                        .is_some_and(|rest| is_suffix || rest.is_empty() || rest.ends_with('.')),
                )
            }
            (Self::Ip(address), GeneralName::IPAddress(range)) => {
                let (network, mask) = range.split_at(range.len() / 2);
                let mut bytes = address.iter().zip(network).zip(mask);
                Some(
                    network.len() == address.len()
                        && bytes.all(|((own, other), mask)| (own ^ other) & mask == 0),
                )
            }
            _ => None,
        }
    }
}
