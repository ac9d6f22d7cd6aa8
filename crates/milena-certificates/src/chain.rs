//! Builds certificate chains from an unordered bundle.

use crate::CertificateInfo;
use crate::trust::has_signed;

/// Maximum number of CAs above a certificate.
const MAX_DEPTH: usize = 8;

/// Returns the CAs in `bundle` that lead from `certificate` to its root, nearest first.
pub(crate) fn parents<'a>(
    certificate: &CertificateInfo,
    bundle: &'a [CertificateInfo],
) -> Vec<&'a CertificateInfo> {
    let mut path: Vec<&'a CertificateInfo> = Vec::new();
    while path.len() < MAX_DEPTH {
        let child = path.last().copied().unwrap_or(certificate);
        let issuers = bundle.iter().filter(|one| one.is_named_by(child) && !has_key_of(&path, one));
        // The signature only breaks ties, because clients support more algorithms than this crate.
        match issuers.max_by_key(|one| (has_signed(&one.der, &child.der), one.validity.end)) {
            Some(parent) if !child.is_root() => path.push(parent),
            _ => break,
        }
    }
    path
}

/// Returns the certificates that a server presents after its own, which `signer` has issued.
///
/// During a rotation, an intermediate CA has two paths: through its parents, and through the cross-certificates
/// of its predecessors. OpenSSL follows only the first. That is the path through the parents, unless the
/// predecessors' clients do not know its root.
pub(crate) fn intermediates<'a>(
    signer: &'a CertificateInfo,
    cross_certificates: &'a [CertificateInfo],
    bundle: &'a [CertificateInfo],
) -> Vec<&'a CertificateInfo> {
    let current = [vec![signer], parents(signer, bundle)].concat();
    let (mut previous, mut added_length) = (Vec::new(), 0);
    for cross in cross_certificates {
        // Self-issued certificates do not count toward a path's length (RFC 5280, section 4.2.1.9).
        added_length += u32::from(!cross.is_self_issued());
        let path = parents(cross, bundle);
        let is_allowed = path
            .iter()
            .zip(added_length..)
            .all(|(ca, length)| ca.max_path_length.is_none_or(|max| length <= max));
        if is_allowed && !path.iter().any(|ca| has_key_of(&current, ca)) {
            previous.extend(path);
        }
    }
    let crossing: Vec<_> = cross_certificates.iter().collect();
    let ordered = match previous.is_empty() {
        true => [current, crossing].concat(),
        false => [crossing, previous, current].concat(),
    };
    let mut chain: Vec<&CertificateInfo> = Vec::new();
    for one in ordered {
        if !one.is_root() && chain.iter().all(|earlier| earlier.der != one.der) {
            chain.push(one);
        }
    }
    chain
}

fn has_key_of(path: &[&CertificateInfo], certificate: &CertificateInfo) -> bool {
    path.iter().any(|one| one.public_key == certificate.public_key)
}
