//! Parses user-provided certificates and checks that brokers can serve them.

#[cfg(test)]
mod tests;

use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{DistinguishedName, DnType, DnValue};
use rustls::pki_types::CertificateDer;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::pem_text::{certificates, read_private_key};
use crate::provider::signing_key;
use crate::trust::{has_signed, is_key_of};
use crate::{Validity, day};

/// Maximum chain size in bytes. Clients reject larger handshakes.
const MAX_CHAIN_BYTES: usize = 64 * 1024;

/// A parsed certificate.
#[derive(Clone, Debug)]
pub struct CertificateInfo {
    /// The subject, for display.
    pub subject: String,
    /// The host names and IP addresses in the subject alternative names.
    pub names: Vec<String>,
    /// The validity period.
    pub validity: Validity,
    /// Whether this is a CA certificate.
    pub is_authority: bool,
    issuer: String,
    pub(crate) der: CertificateDer<'static>,
    pub(crate) public_key: Vec<u8>,
    pub(crate) key_id: Option<Vec<u8>>,
    /// ID of the CA key that signed this certificate (the `AuthorityKeyIdentifier` extension).
    pub(crate) signed_by: Option<Vec<u8>>,
    /// The subject, if `rcgen` can reproduce it as an issuer name.
    pub(crate) distinguished_name: Option<DistinguishedName>,
    /// Maximum number of CAs below this CA.
    pub(crate) max_path_length: Option<u32>,
    /// Whether the extended key usage permits server authentication.
    is_for_servers: bool,
}

/// The reason brokers cannot serve a certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The text contains no PEM certificate.
    #[error("no certificate found: expected PEM starting with -----BEGIN CERTIFICATE-----")]
    Missing,
    /// The chain is larger than clients accept.
    #[error(
        "the chain has {0} bytes, but clients accept at most {MAX_CHAIN_BYTES}: remove certificates that do not lead to the CA"
    )]
    TooLong(usize),
    /// A PEM section does not contain a valid certificate.
    #[error("certificate {0} in the chain cannot be parsed")]
    Unreadable(usize),
    /// The certificate or a required intermediate certificate has expired.
    #[error("{0} expired on {1}: renew it")]
    Ended(String, String),
    /// The certificate or a required intermediate certificate is not valid yet.
    #[error("{0} is not valid before {1}")]
    TooEarly(String, String),
    /// The extended key usage excludes server authentication.
    #[error("not a server certificate: it needs the extended key usage serverAuth")]
    Purpose,
    /// There is no usable private key.
    #[error(
        "the private key cannot be parsed: expected an unencrypted RSA, ECDSA (P-256, P-384 or P-521) or Ed25519 key in PEM format"
    )]
    Key,
    /// The private key belongs to a different certificate.
    #[error(
        "the private key does not match the certificate; the broker's certificate must be first in the chain"
    )]
    OtherKey,
}

/// Validates a broker's certificate chain and private key. Returns the leaf certificate.
///
/// # Errors
/// Fails if brokers could not serve the certificate or clients would reject it.
pub fn validate_server_certificate(chain: &str, key: &str, now: i64) -> Result<CertificateInfo, Unusable> {
    let mut all = read_all(chain)?.into_iter();
    let own = all.next().ok_or(Unusable::Missing)?;
    own.check_time(now)?;
    // Check the validity period only of the certificates that directly signed the broker's certificate.
    // Clients stop at the first CA that they trust, and ignore the rest of the chain, such as an expired root
    // that cross-signed the current root.
    let signers: Vec<CertificateInfo> = all.filter(|one| has_signed(&one.der, &own.der)).collect();
    let leads_on = |one: &CertificateInfo| one.check_time(now).is_ok() || has_signed(&one.der, &one.der);
    if !signers.iter().any(leads_on) {
        signers.iter().try_for_each(|one| one.check_time(now))?;
    }
    let key = read_private_key(key.as_bytes()).map_err(|_| Unusable::Key)?;
    let key = signing_key(&key).map_err(|_| Unusable::Key)?;
    if !is_key_of(&*key, &own.der) {
        return Err(Unusable::OtherKey);
    }
    if own.is_for_servers { Ok(own) } else { Err(Unusable::Purpose) }
}

impl CertificateInfo {
    /// Returns whether `child` names this certificate as its issuer and is not self-signed. The parent's signature
    /// is not checked, so that a parent with an unsupported algorithm is recognized too.
    pub(crate) fn is_parent_of(&self, child: &Self) -> bool {
        self.subject == child.issuer
            && self.public_key != child.public_key
            && !has_signed(&child.der, &child.der)
    }

    /// Returns whether `child` names this certificate as its issuer, by subject and, if both have one, by key ID.
    pub(crate) fn is_named_by(&self, child: &Self) -> bool {
        let ids = self.key_id.as_ref().zip(child.signed_by.as_ref());
        self.subject == child.issuer && ids.is_none_or(|(own, named)| own == named)
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    pub(crate) fn is_root(&self) -> bool {
        self.is_named_by(self)
    }

    fn check_time(&self, now: i64) -> Result<(), Unusable> {
        let Validity { begin, end } = self.validity;
        if end <= now {
            return Err(Unusable::Ended(self.subject.clone(), day(end)));
        }
        if begin > now {
            return Err(Unusable::TooEarly(self.subject.clone(), day(begin)));
        }
        Ok(())
    }
}

/// Parses a bundle of trusted certificates.
///
/// # Errors
/// Fails if the bundle is empty or too large, or if a certificate cannot be parsed.
pub fn parse_ca_bundle(certificates: &str) -> Result<Vec<CertificateInfo>, Unusable> {
    read_all(certificates)
}

/// Parses all certificates in a PEM text.
pub(crate) fn read_all(text: &str) -> Result<Vec<CertificateInfo>, Unusable> {
    if text.len() > MAX_CHAIN_BYTES {
        return Err(Unusable::TooLong(text.len()));
    }
    let read = |(index, der): (usize, Option<CertificateDer<'static>>)| {
        der.and_then(read).ok_or(Unusable::Unreadable(index + 1))
    };
    let all = certificates(text).into_iter().enumerate();
    let all = all.map(read).collect::<Result<Vec<_>, _>>()?;
    if all.is_empty() { Err(Unusable::Missing) } else { Ok(all) }
}

/// Returns the most recently issued certificate.
pub(crate) fn newest(all: &[CertificateInfo]) -> Option<&CertificateInfo> {
    all.iter().max_by_key(|one| one.validity.begin)
}

/// Encodes a certificate as PEM.
pub(crate) fn pem(der: &CertificateDer<'_>) -> String {
    let lines = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new("CERTIFICATE", der.as_ref()), lines)
}

/// Parses one certificate.
pub(crate) fn read(der: CertificateDer<'static>) -> Option<CertificateInfo> {
    let (rest, certificate) = X509Certificate::from_der(&der).ok()?;
    if !rest.is_empty() {
        return None;
    }
    let (mut names, mut key_id, mut signed_by, mut is_for_servers) = (Vec::new(), None, None, true);
    let mut max_path_length = None;
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectAlternativeName(all) => {
                names.extend(all.general_names.iter().filter_map(host));
            }
            ParsedExtension::SubjectKeyIdentifier(id) => key_id = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                signed_by = id.key_identifier.as_ref().map(|id| id.0.to_vec());
            }
            ParsedExtension::BasicConstraints(limits) => max_path_length = limits.path_len_constraint,
            ParsedExtension::ExtendedKeyUsage(usage) => is_for_servers = usage.any || usage.server_auth,
            _ => {}
        }
    }
    let validity = Validity {
        begin: certificate.validity().not_before.timestamp(),
        end: certificate.validity().not_after.timestamp(),
    };
    Some(CertificateInfo {
        subject: certificate.subject().to_string(),
        issuer: certificate.issuer().to_string(),
        names,
        validity,
        is_authority: certificate.is_ca(),
        public_key: certificate.public_key().subject_public_key.data.to_vec(),
        key_id,
        signed_by,
        distinguished_name: distinguished_name(&certificate),
        max_path_length,
        is_for_servers,
        der: der.clone(),
    })
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|bytes| std::net::Ipv4Addr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(|bytes| std::net::Ipv6Addr::from(bytes).to_string()),
        },
        _ => None,
    }
}

/// Returns a certificate's subject, if `rcgen` can reproduce it byte for byte as an issuer name. Clients
/// compare issuer names byte for byte.
fn distinguished_name(certificate: &X509Certificate<'_>) -> Option<DistinguishedName> {
    let mut name = DistinguishedName::new();
    for part in certificate.subject().iter() {
        let mut attributes = part.iter();
        let (Some(attribute), None) = (attributes.next(), attributes.next()) else { return None };
        let kind: Vec<u64> = attribute.attr_type().iter()?.collect();
        let value = attribute.attr_value();
        let text = std::str::from_utf8(value.data).ok()?;
        let value = match value.header.tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            _ => return None,
        };
        let kind = DnType::from_oid(&kind);
        // `rcgen` cannot reproduce a subject that repeats an attribute type, because its `DistinguishedName`
        // holds only one of each.
        if name.get(&kind).is_some() {
            return None;
        }
        name.push(kind, value);
    }
    Some(name)
}
