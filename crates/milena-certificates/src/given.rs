//! Certificates that users bring: what is in them, and whether brokers can serve them.

#[cfg(test)]
mod tests;

use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{DistinguishedName, DnType, DnValue};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::CertificateDer;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::pem_text::{certificates, read_private_key};
use crate::trust::{has_signed, is_key_of};
use crate::{Validity, day};

/// Longest chain in bytes: clients refuse handshakes that are longer.
const LONGEST: usize = 64 * 1024;

/// What is in a certificate.
#[derive(Clone, Debug)]
pub struct Given {
    /// Its subject, for people.
    pub subject: String,
    /// Host names and addresses that it is for.
    pub names: Vec<String>,
    /// How long it is good for.
    pub validity: Validity,
    /// Whether it may sign others.
    pub is_authority: bool,
    pub(crate) der: CertificateDer<'static>,
    pub(crate) public_key: Vec<u8>,
    pub(crate) key_id: Option<Vec<u8>>,
    /// The id of the key that has signed it.
    pub(crate) signed_by: Option<Vec<u8>>,
    /// The subject, where certificates that are made here can name it as their issuer.
    pub(crate) distinguished_name: Option<DistinguishedName>,
    /// Whether servers may show it.
    is_for_servers: bool,
}

/// Why brokers cannot serve a certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// There is no PEM in the text.
    #[error("there is no certificate in it: PEM begins with -----BEGIN CERTIFICATE-----")]
    Missing,
    /// Longer than clients take.
    #[error(
        "it has {0} bytes, and clients take no more than {LONGEST}: leave out what does not lead to the authority"
    )]
    TooLong(usize),
    /// What is between the lines of PEM is no certificate.
    #[error("its certificate number {0} cannot be read")]
    Unreadable(usize),
    /// It has ended, or what clients need to go on from it has.
    #[error("{0} ended on {1}: renew it")]
    Ended(String, String),
    /// The same is not good yet.
    #[error("{0} is good from {1} on only")]
    TooEarly(String, String),
    /// It says that it is for something else.
    #[error("it is not for servers: it needs the extended key usage serverAuth")]
    Purpose,
    /// There is no key that can be used.
    #[error(
        "its private key cannot be read: an unencrypted key in PEM is needed, of RSA, ECDSA (P-256 or P-384) or Ed25519"
    )]
    Key,
    /// The key is of another certificate.
    #[error(
        "its private key is that of another certificate; the first certificate has to be the broker's own"
    )]
    OtherKey,
}

/// What a broker is to show clients: its certificate with those that lead to the authority, and the key.
///
/// # Errors
/// Why no broker could serve it, or no client would take it.
pub fn judge(chain: &str, key: &str, now: i64) -> Result<Given, Unusable> {
    let mut all = read_all(chain)?.into_iter();
    let own = all.next().ok_or(Unusable::Missing)?;
    own.check_time(now)?;
    // Clients go on to an authority of their own wherever they can, and never look at what is behind it, such as the old authority
    // that has signed the new one.
    let signers: Vec<Given> = all.filter(|one| has_signed(&one.der, &own.der)).collect();
    let leads_on = |one: &Given| one.check_time(now).is_ok() || has_signed(&one.der, &one.der);
    if !signers.iter().any(leads_on) {
        signers.iter().try_for_each(|one| one.check_time(now))?;
    }
    let key = read_private_key(key.as_bytes()).map_err(|_| Unusable::Key)?;
    let key = any_supported_type(&key).map_err(|_| Unusable::Key)?;
    if !is_key_of(&*key, &own.der) {
        return Err(Unusable::OtherKey);
    }
    if own.is_for_servers { Ok(own) } else { Err(Unusable::Purpose) }
}

impl Given {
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

/// Certificates by which others are to be trusted: at least one.
///
/// # Errors
/// When there is none, or one cannot be read.
pub fn judge_authorities(certificates: &str) -> Result<Vec<Given>, Unusable> {
    read_all(certificates)
}

/// Reads all certificates in a text.
pub(crate) fn read_all(text: &str) -> Result<Vec<Given>, Unusable> {
    if text.len() > LONGEST {
        return Err(Unusable::TooLong(text.len()));
    }
    let read = |(index, der): (usize, Option<CertificateDer<'static>>)| {
        der.and_then(read).ok_or(Unusable::Unreadable(index + 1))
    };
    let all = certificates(text.as_bytes()).into_iter().enumerate();
    let all = all.map(read).collect::<Result<Vec<_>, _>>()?;
    if all.is_empty() { Err(Unusable::Missing) } else { Ok(all) }
}

/// The one that was made last.
pub(crate) fn newest(all: &[Given]) -> Option<&Given> {
    all.iter().max_by_key(|one| one.validity.begin)
}

/// A certificate as text.
pub(crate) fn pem(der: &CertificateDer<'_>) -> String {
    let lines = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new("CERTIFICATE", der.as_ref()), lines)
}

fn read(der: CertificateDer<'static>) -> Option<Given> {
    let (rest, certificate) = X509Certificate::from_der(&der).ok()?;
    if !rest.is_empty() {
        return None;
    }
    let (mut names, mut key_id, mut signed_by, mut is_for_servers) = (Vec::new(), None, None, true);
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectAlternativeName(all) => {
                names.extend(all.general_names.iter().filter_map(host));
            }
            ParsedExtension::SubjectKeyIdentifier(id) => key_id = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                signed_by = id.key_identifier.as_ref().map(|id| id.0.to_vec());
            }
            ParsedExtension::ExtendedKeyUsage(usage) => is_for_servers = usage.any || usage.server_auth,
            _ => {}
        }
    }
    let validity = Validity {
        begin: certificate.validity().not_before.timestamp(),
        end: certificate.validity().not_after.timestamp(),
    };
    Some(Given {
        subject: certificate.subject().to_string(),
        names,
        validity,
        is_authority: certificate.is_ca(),
        public_key: certificate.public_key().subject_public_key.data.to_vec(),
        key_id,
        signed_by,
        distinguished_name: distinguished_name(&certificate),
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

/// The subject, byte for byte: clients compare it so with the issuer's name in what it has signed.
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
        // It holds one of a kind.
        if name.get(&kind).is_some() {
            return None;
        }
        name.push(kind, value);
    }
    Some(name)
}
