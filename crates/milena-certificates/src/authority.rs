//! An authority, and the certificates that it signs.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, SanType,
};
use time::OffsetDateTime;

use crate::given::{newest, pem, read_all};
use crate::{Error, Given, Validity};

const DAY: i64 = 24 * 3600;
/// How long an authority is good for: ten years.
const AUTHORITY: i64 = 3652 * DAY;
/// How long brokers' and users' certificates are: a year.
const YEAR: i64 = 365 * DAY;
/// A certificate is good from a while before it was made: clocks differ.
const EARLIER: i64 = 3600;

/// Signs certificates. Its key stays for as long as it lives: a renewed certificate is of the same key, so that what was signed
/// before is trusted by whoever has either.
pub struct Authority {
    subject: DistinguishedName,
    /// Its own, and perhaps those that lead on to its parents.
    certificates: String,
    own: String,
    key: String,
    key_id: Vec<u8>,
    issuer: Issuer<'static, KeyPair>,
    validity: Validity,
}

/// A certificate with its key.
#[derive(Clone, PartialEq, Eq)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// Its private key (PKCS #8).
    pub key: String,
    /// How long it is good for.
    pub validity: Validity,
}

impl std::fmt::Debug for Issued {
    /// Without the key: logs are read by many.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").field("validity", &self.validity).finish_non_exhaustive()
    }
}

impl Authority {
    /// A new one with a key of its own; clients see the name as the issuer.
    ///
    /// # Errors
    /// When there are no random numbers, or the name can stand in no certificate.
    pub fn generate(name: &str, now: i64) -> Result<Self, Error> {
        let key = KeyPair::generate()?;
        let certificate = sign_itself(subject(name), &key, now)?;
        Self::read(&certificate, &key.serialize_pem())
    }

    /// One that was made before: its certificates, the newest of which signs, and the key.
    ///
    /// # Errors
    /// When they are none, or do not belong together.
    pub fn read(certificates: &str, key: &str) -> Result<Self, Error> {
        let wrong = |why: &dyn std::fmt::Display| Error::Authority(why.to_string());
        let mut all = read_all(certificates).map_err(|why| wrong(&why))?;
        let pair = KeyPair::from_pem(key).map_err(|why| wrong(&why))?;
        // Behind them may stand those of its parents, who sign for others, too.
        all.retain(|one| one.public_key == pair.public_key_raw());
        let newest = newest(&all).ok_or_else(|| wrong(&"the key is not that of its certificate"))?;
        if !newest.is_authority {
            return Err(wrong(&"its certificate is not that of an authority"));
        }
        let subject = newest.distinguished_name.clone();
        let subject =
            subject.ok_or_else(|| wrong(&"its name has more than certificates made here can repeat"))?;
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = subject.clone();
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        if let Some(id) = &newest.key_id {
            parameters.key_identifier_method = KeyIdMethod::PreSpecified(id.clone());
        }
        let key_id = parameters.key_identifier(&pair);
        Ok(Self {
            subject,
            key_id,
            certificates: certificates.to_owned(),
            own: all.iter().map(|one| pem(&one.der)).collect(),
            key: key.to_owned(),
            issuer: Issuer::new(parameters, pair),
            validity: newest.validity,
        })
    }

    /// The certificates by which clients trust brokers. Many take an authority only with all of its parents.
    #[must_use]
    pub fn certificates(&self) -> &str {
        &self.certificates
    }

    /// The certificates by which brokers trust clients: its own alone. What its parents have signed is for others.
    #[must_use]
    pub fn anchors(&self) -> &str {
        &self.own
    }

    /// Its private key (PKCS #8).
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// How long its newest certificate is good for.
    #[must_use]
    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// Whether it says of a certificate that this authority has signed it.
    #[must_use]
    pub fn has_signed(&self, one: &Given) -> bool {
        one.signed_by.as_ref() == Some(&self.key_id)
    }

    /// The same authority with a further certificate, where it is time for one; those that have ended go.
    ///
    /// # Errors
    /// When it cannot be signed.
    pub fn renew(&self, now: i64) -> Result<Option<Self>, Error> {
        if now < self.validity.renewal() {
            return Ok(None);
        }
        let mut certificates = sign_itself(self.subject.clone(), self.issuer.key(), now)?;
        let before = read_all(&self.certificates).unwrap_or_default();
        for one in before.iter().filter(|one| one.validity.end > now) {
            certificates.push_str(&pem(&one.der));
        }
        Self::read(&certificates, &self.key).map(Some)
    }

    /// What a broker shows clients who come by one of `names`: host names and IP addresses.
    ///
    /// # Errors
    /// When a name can stand in no certificate.
    pub fn sign_server(&self, names: &[String], now: i64) -> Result<Issued, Error> {
        let common = names.iter().find(|name| name.len() <= 64).map_or("milena", String::as_str);
        let mut parameters = leaf(common, ExtendedKeyUsagePurpose::ServerAuth, now);
        for name in names {
            parameters.subject_alt_names.push(host(name)?);
        }
        self.sign(parameters)
    }

    /// What a user shows brokers: the subject is the user's name, `CN=alice`.
    ///
    /// # Errors
    /// When the name can stand in no certificate.
    pub fn sign_user(&self, name: &str, now: i64) -> Result<Issued, Error> {
        self.sign(leaf(name, ExtendedKeyUsagePurpose::ClientAuth, now))
    }

    fn sign(&self, parameters: CertificateParams) -> Result<Issued, Error> {
        let key = KeyPair::generate()?;
        let certificate = parameters.signed_by(&key, &self.issuer)?;
        let validity = Validity {
            begin: parameters.not_before.unix_timestamp(),
            end: parameters.not_after.unix_timestamp(),
        };
        Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem(), validity })
    }
}

/// The certificate of an authority, signed with its own key.
fn sign_itself(name: DistinguishedName, key: &KeyPair, now: i64) -> Result<String, Error> {
    let mut parameters = lasting(now, AUTHORITY);
    parameters.distinguished_name = name;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(parameters.self_signed(key)?.pem())
}

fn leaf(name: &str, usage: ExtendedKeyUsagePurpose, now: i64) -> CertificateParams {
    let mut parameters = lasting(now, YEAR);
    parameters.distinguished_name = subject(name);
    parameters.use_authority_key_identifier_extension = true;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![usage];
    parameters
}

fn lasting(now: i64, seconds: i64) -> CertificateParams {
    let time = |seconds| OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let mut parameters = CertificateParams::default();
    parameters.not_before = time(now.saturating_sub(EARLIER));
    parameters.not_after = time(now.saturating_add(seconds));
    parameters
}

fn subject(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

/// A name as certificates have it.
fn host(name: &str) -> Result<SanType, Error> {
    if let Ok(address) = name.parse() {
        return Ok(SanType::IpAddress(address));
    }
    let labels = name.strip_prefix("*.").unwrap_or(name);
    let is_label = |label: &str| {
        let legal = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        !label.is_empty() && label.len() <= 63 && label.bytes().all(legal)
    };
    let wrong = || Error::Name(name.to_owned());
    if name.len() > 253 || !labels.split('.').all(is_label) {
        return Err(wrong());
    }
    Ok(SanType::DnsName(name.try_into().map_err(|_| wrong())?))
}
