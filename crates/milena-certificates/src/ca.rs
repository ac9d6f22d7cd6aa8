//! A CA and the certificates that it issues.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, SanType,
};
use time::OffsetDateTime;

use crate::validation::{newest, pem, read, read_all};
use crate::{CertificateInfo, Error, Validity, chain, read_certificates};

const DAY: i64 = 24 * 3600;
/// Lifetime of a CA certificate in seconds: 10 years.
const CA_LIFETIME: i64 = 3652 * DAY;
/// Lifetime of broker and user certificates in seconds: 1 year.
const YEAR: i64 = 365 * DAY;
/// Seconds by which certificates are backdated to tolerate clock skew.
const BACKDATE: i64 = 3600;

/// A certificate authority. Renewal keeps its key, so peers with either the old or the new CA certificate
/// trust everything that it has signed.
pub struct Authority {
    subject: DistinguishedName,
    /// The CA's own certificates, with any parent CAs and other trusted CAs.
    certificates: String,
    /// The certificates for `key`.
    own: String,
    /// `own`, followed by the other CAs whose client certificates are accepted.
    anchors: String,
    /// The certificates that lead from this CA to its predecessors.
    cross_certificates: String,
    key: String,
    key_id: Vec<u8>,
    issuer: Issuer<'static, KeyPair>,
    validity: Validity,
}

/// An issued certificate and its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The certificate's private key (PKCS #8).
    pub key: String,
    /// The validity period.
    pub validity: Validity,
}

impl std::fmt::Debug for Issued {
    /// Omits the private key so that it cannot end up in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").field("validity", &self.validity).finish_non_exhaustive()
    }
}

impl Authority {
    /// Generates a CA with a new key. Clients see `name` as the issuer.
    ///
    /// # Errors
    /// Fails if random numbers are unavailable or the name is not valid in a certificate.
    pub fn generate(name: &str, now: i64) -> Result<Self, Error> {
        let key = KeyPair::generate()?;
        let certificate = self_sign(subject(name), &key, now)?;
        Self::read(&certificate, &key.serialize_pem())
    }

    /// Loads an existing CA from its certificates and key. The newest certificate for that key is used for
    /// signing.
    ///
    /// # Errors
    /// Fails if the certificates or the key are invalid or do not match.
    pub fn read(certificates: &str, key: &str) -> Result<Self, Error> {
        let wrong = |why: &dyn std::fmt::Display| Error::Authority(why.to_string());
        let mut all = read_all(certificates).map_err(|why| wrong(&why))?;
        let pair = KeyPair::from_pem(key).map_err(|why| wrong(&why))?;
        let is_own = |one: &CertificateInfo| one.public_key == pair.public_key_raw();
        // Trusting a parent CA from a chain would also trust every other certificate that it has signed.
        let is_parent = |one: &CertificateInfo| all.iter().any(|child| one.is_parent_of(child));
        let others = all.iter().filter(|one| one.is_authority && !is_own(one) && !is_parent(one));
        let others: String = others.map(|one| pem(&one.der)).collect();
        all.retain(is_own);
        let own: String = all.iter().map(|one| pem(&one.der)).collect();
        let newest = newest(&all).ok_or_else(|| wrong(&"its private key does not match its certificate"))?;
        if !newest.is_authority {
            return Err(wrong(&"its certificate is not a CA certificate"));
        }
        let subject = newest.distinguished_name.clone();
        let subject = subject.ok_or_else(|| {
            wrong(&"its subject has repeated or multi-valued attributes, or an unsupported string type")
        })?;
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
            anchors: own.clone() + &others,
            own,
            cross_certificates: String::new(),
            key: key.to_owned(),
            issuer: Issuer::new(parameters, pair),
            validity: newest.validity,
        })
    }

    /// Returns the CA bundle that clients use to trust brokers. It includes the parent CAs because many
    /// clients require the full chain.
    #[must_use]
    pub fn certificates(&self) -> &str {
        &self.certificates
    }

    /// Completes the chains in [`Self::certificates`] with the parent CAs among `candidates`. They never become
    /// trust anchors for client certificates.
    pub fn add_parents(&mut self, candidates: &str) {
        let listed = readable(&self.certificates);
        let all = [readable(candidates), listed.clone()].concat();
        let mut published: Vec<_> = listed.iter().map(|one| &one.der).collect();
        for parent in listed.iter().flat_map(|one| chain::parents(one, &all)) {
            if !published.contains(&&parent.der) {
                published.push(&parent.der);
                self.publish(&pem(&parent.der));
            }
        }
    }

    /// Returns the known CAs above this CA, nearest first.
    #[must_use]
    pub fn parents(&self) -> String {
        let (own, bundle) = (readable(&self.own), readable(&self.certificates));
        let parents = newest(&own).map(|signer| chain::parents(signer, &bundle)).unwrap_or_default();
        parents.iter().map(|one| pem(&one.der)).collect()
    }

    fn publish(&mut self, certificates: &str) {
        if !self.certificates.ends_with('\n') {
            self.certificates.push('\n');
        }
        self.certificates.push_str(certificates);
    }

    /// Returns whether all `certificates` come from [`Self::generate`] or [`Self::renew`]. Every release has given
    /// them the same constraints and, to the second, the same lifetime.
    #[must_use]
    pub fn are_generated(certificates: &str) -> bool {
        readable(certificates).iter().all(|one| {
            let lifetime = one.validity.end - one.validity.begin;
            one.is_root() && one.max_path_length == Some(0) && lifetime == CA_LIFETIME + BACKDATE
        })
    }

    /// Returns the trust anchors for client certificates: every CA in the bundle except parent CAs, because other
    /// certificates that they signed must not authenticate.
    #[must_use]
    pub fn anchors(&self) -> &str {
        &self.anchors
    }

    /// Returns the certificates for the signing key.
    #[must_use]
    pub fn own_certificates(&self) -> &str {
        &self.own
    }

    /// Returns whether `certificates` has a certificate for the signing key.
    #[must_use]
    pub fn is_among(&self, certificates: &str) -> bool {
        public_keys(certificates).any(|key| key == self.issuer.key().public_key_raw())
    }

    /// Returns whether a trust anchor has the key of one of `certificates`.
    #[must_use]
    pub fn trusts(&self, certificates: &str) -> bool {
        public_keys(certificates).any(|key| public_keys(&self.anchors).any(|anchor| anchor == key))
    }

    /// Removes the trust anchors of other CAs that have expired. TLS verifiers ignore an anchor's validity period.
    pub fn remove_expired_anchors(&mut self, now: i64) {
        let others = read_all(self.anchors.strip_prefix(&self.own).unwrap_or_default()).unwrap_or_default();
        self.anchors.clone_from(&self.own);
        self.anchors.extend(others.iter().filter(|one| one.validity.end > now).map(|one| pem(&one.der)));
    }

    /// Signs the key of the CA that replaces this one ("new with old" in RFC 4210, section 4.4). With that
    /// certificate in a server's chain, clients can trust either CA.
    ///
    /// # Errors
    /// Fails if the certificate cannot be signed.
    pub fn cross_sign(&self, successor: &Self, now: i64) -> Result<String, Error> {
        let mut parameters = params_valid_for(now, self.validity.end.saturating_sub(now));
        parameters.distinguished_name = successor.subject.clone();
        parameters.key_identifier_method = KeyIdMethod::PreSpecified(successor.key_id.clone());
        parameters.use_authority_key_identifier_extension = true;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(parameters.signed_by(successor.issuer.key(), &self.issuer)?.pem())
    }

    /// Also trusts an earlier CA's `certificates`, and serves the result of its [`Self::cross_sign`]. Add the most
    /// recent predecessor first.
    pub fn add_predecessor(&mut self, certificates: &str, cross_certificate: &str) {
        self.publish(certificates);
        self.anchors.push_str(certificates);
        self.cross_certificates.push_str(cross_certificate);
    }

    /// Returns the chain to serve for the first of `certificates`, which this CA has issued.
    #[must_use]
    pub fn server_chain(&self, certificates: &str) -> String {
        let [issued, own, crossing, bundle] =
            [certificates, self.own.as_str(), self.cross_certificates.as_str(), self.certificates.as_str()]
                .map(readable);
        let rest = newest(&own).map(|signer| chain::intermediates(signer, &crossing, &bundle));
        issued.first().into_iter().chain(rest.unwrap_or_default()).map(|one| pem(&one.der)).collect()
    }

    /// Returns the private key (PKCS #8).
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the validity period of the CA's newest certificate.
    #[must_use]
    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// Returns whether the certificate's authority key identifier names this CA. Does not verify the
    /// signature.
    #[must_use]
    pub fn has_signed(&self, one: &CertificateInfo) -> bool {
        one.signed_by.as_ref() == Some(&self.key_id)
    }

    /// Returns the CA with a new certificate added and expired ones removed, or `None` if renewal is not due.
    ///
    /// # Errors
    /// Fails if the new certificate cannot be signed.
    pub fn renew(&self, now: i64) -> Result<Option<Self>, Error> {
        if now < self.validity.renewal() {
            return Ok(None);
        }
        let mut certificates = self_sign(self.subject.clone(), self.issuer.key(), now)?;
        let before = read_all(&self.certificates).unwrap_or_default();
        for one in before.iter().filter(|one| one.validity.end > now) {
            certificates.push_str(&pem(&one.der));
        }
        Self::read(&certificates, &self.key).map(Some)
    }

    /// Issues a server certificate for `names`, which are host names or IP addresses.
    ///
    /// # Errors
    /// Fails if a name is not valid in a certificate.
    pub fn sign_server(&self, names: &[String], now: i64) -> Result<Issued, Error> {
        let common = names.iter().find(|name| name.len() <= 64).map_or("milena", String::as_str);
        let mut parameters = leaf(common, ExtendedKeyUsagePurpose::ServerAuth, now);
        for name in names {
            parameters.subject_alt_names.push(host(name)?);
        }
        self.sign(parameters)
    }

    /// Issues a client certificate whose subject is the user name, such as `CN=alice`.
    ///
    /// # Errors
    /// Fails if the name is not valid in a certificate.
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

/// Returns the certificates that can be parsed.
fn readable(certificates: &str) -> Vec<CertificateInfo> {
    read_certificates(certificates.as_bytes()).unwrap_or_default().into_iter().filter_map(read).collect()
}

fn public_keys(certificates: &str) -> impl Iterator<Item = Vec<u8>> {
    readable(certificates).into_iter().map(|one| one.public_key)
}

/// Creates a self-signed CA certificate.
fn self_sign(name: DistinguishedName, key: &KeyPair, now: i64) -> Result<String, Error> {
    let mut parameters = params_valid_for(now, CA_LIFETIME);
    parameters.distinguished_name = name;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(parameters.self_signed(key)?.pem())
}

fn leaf(name: &str, usage: ExtendedKeyUsagePurpose, now: i64) -> CertificateParams {
    let mut parameters = params_valid_for(now, YEAR);
    parameters.distinguished_name = subject(name);
    parameters.use_authority_key_identifier_extension = true;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![usage];
    parameters
}

fn params_valid_for(now: i64, seconds: i64) -> CertificateParams {
    let time = |seconds| OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let mut parameters = CertificateParams::default();
    parameters.not_before = time(now.saturating_sub(BACKDATE));
    parameters.not_after = time(now.saturating_add(seconds));
    parameters
}

fn subject(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

/// Converts a host name or IP address to a subject alternative name.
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
