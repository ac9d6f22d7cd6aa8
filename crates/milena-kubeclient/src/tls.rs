//! Which certificates a connection believes, and which it shows.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
    time::{Duration, Instant},
};

use milena_certificates::{
    Servers, certified_key, check_signature_12, check_signature_13, read_certificates, read_private_key,
};
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, ring},
    pki_types::{CertificateDer, ServerName, UnixTime},
    sign::SingleCertAndKey,
};

use crate::{Access, Error, Identity, Trust};

/// TLS as it is to be spoken with that API server.
///
/// # Errors
/// When certificates or keys cannot be read, or do not fit each other.
pub fn config(access: &Access, read_again: Duration) -> Result<ClientConfig, Error> {
    let provider = ring::default_provider();
    let verifier = verifier(&access.trust, provider.signature_verification_algorithms, read_again)?;
    let builder = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    Ok(match &access.identity {
        None => builder.with_no_client_auth(),
        Some(identity) => builder.with_client_cert_resolver(Arc::new(own(identity)?)),
    })
}

fn own(identity: &Identity) -> Result<SingleCertAndKey, Error> {
    let certificates = certificates(&identity.certificates, "the client's certificate")?;
    let key = read_private_key(identity.key.0.as_bytes())
        .map_err(|error| Error::Pem { of: "the client's key".to_owned(), error })?;
    Ok(certified_key(certificates, key)?)
}

fn certificates(pem: &[u8], of: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    read_certificates(pem).map_err(|error| Error::Pem { of: of.to_owned(), error })
}

fn verifier(
    trust: &Trust,
    algorithms: WebPkiSupportedAlgorithms,
    read_again: Duration,
) -> Result<Arc<dyn ServerCertVerifier>, Error> {
    Ok(match trust {
        // What of the machine's certificates cannot be read is as if it were not there.
        Trust::System => Arc::new(Servers::new(rustls_native_certs::load_native_certs().certs)?),
        Trust::Authorities(pem) => Arc::new(Servers::new(certificates(pem, "certificate-authority-data")?)?),
        Trust::File(path) => {
            let last = RwLock::new((load(path)?, Instant::now()));
            Arc::new(Rereading { path: path.clone(), algorithms, read_again, last })
        }
        Trust::Anyone => Arc::new(Anyone(algorithms)),
    })
}

fn load(path: &Path) -> Result<Arc<Servers>, Error> {
    let pem = fs::read(path).map_err(|error| Error::File { path: path.to_owned(), error })?;
    Ok(Arc::new(Servers::new(certificates(&pem, &path.display().to_string())?)?))
}

/// Believes the authorities in a file that Kubernetes may replace.
#[derive(Debug)]
struct Rereading {
    path: PathBuf,
    algorithms: WebPkiSupportedAlgorithms,
    read_again: Duration,
    last: RwLock<(Arc<Servers>, Instant)>,
}

impl Rereading {
    /// A file that cannot be read leaves the authorities that were read last.
    fn now(&self) -> Arc<Servers> {
        let fresh = |last: &(_, Instant)| last.1.elapsed() < self.read_again;
        {
            let last = self.last.read().unwrap_or_else(PoisonError::into_inner);
            if fresh(&last) {
                return last.0.clone();
            }
        }
        let mut last = self.last.write().unwrap_or_else(PoisonError::into_inner);
        match load(&self.path) {
            Ok(verifier) => last.0 = verifier,
            Err(error) => tracing::warn!(%error, "the last authorities are believed further"),
        }
        last.1 = Instant::now();
        last.0.clone()
    }
}

impl ServerCertVerifier for Rereading {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.now().verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        check_signature_12(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        check_signature_13(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Believes any server, as a kubeconfig with `insecure-skip-tls-verify` wants it.
#[derive(Debug)]
struct Anyone(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        check_signature_12(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        check_signature_13(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
