//! TLS 1.3 between the processes of a cluster.
//!
//! Each peer presents a raw public key (RFC 7250) and proves that it has the private key. There are no
//! certificates, so nothing expires. This layer accepts any key; the caller must check whose key it is (see
//! [`crate::introduction`]).

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, ServerConfig,
    SignatureScheme,
    client::{
        AlwaysResolvesClientRawPublicKeys, Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime},
    server::{
        AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    version::TLS13,
};

use crate::{KeyPair, PublicKey};

/// A process's TLS configuration for internal connections.
#[derive(Clone, Debug)]
pub struct Tls {
    /// The configuration for outgoing connections.
    pub client: Arc<ClientConfig>,
    /// The configuration for incoming connections.
    pub server: Arc<ServerConfig>,
}

impl Tls {
    /// Builds both configurations from the process's own key pair.
    ///
    /// # Errors
    /// Does not fail with the built-in algorithms.
    pub fn new(key: &KeyPair) -> Result<Self, Error> {
        let provider = Arc::new(ring::default_provider());
        let any = Arc::new(AnyKey(Arc::clone(&provider)));
        let client =
            ClientConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&[&TLS13])?;
        let mut client =
            client.dangerous().with_custom_certificate_verifier(any.clone()).with_client_cert_resolver(
                Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&key.certified))),
            );
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
        let mut server = server
            .with_client_cert_verifier(any)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&key.certified))));
        server.session_storage = Arc::new(NoServerSessionStorage {});
        // Send no session tickets. The peers may switch to plaintext right after the handshake, so no TLS
        // record may follow it.
        server.send_tls13_tickets = 0;
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }

    /// Returns the placeholder server name that rustls requires. It is never verified.
    ///
    /// # Errors
    /// Does not fail in practice.
    pub fn server_name() -> Result<ServerName<'static>, Error> {
        ServerName::try_from("broker").map_err(|error| Error::General(error.to_string()))
    }
}

/// Returns the public key that the peer has proven to own, given the peer certificates from rustls.
#[must_use]
pub fn proven_key(certificates: &[CertificateDer<'_>]) -> Option<PublicKey> {
    certificates.first().and_then(|certificate| PublicKey::from_spki(certificate))
}

/// A verifier that accepts any public key whose private key the peer proves to have.
#[derive(Debug)]
struct AnyKey(Arc<CryptoProvider>);

/// Implements the methods that rustls's traits for servers and for clients have in common.
macro_rules! raw_key_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = SubjectPublicKeyInfoDer::from(certificate.as_ref());
            verify_tls13_signature_with_raw_key(
                message,
                &key,
                signed,
                &self.0.signature_verification_algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    raw_key_checks!();
}

impl ClientCertVerifier for AnyKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    raw_key_checks!();
}
