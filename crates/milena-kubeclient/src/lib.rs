//! The client of the Kubernetes API server, which the operator and the brokers share.
//!
//! kube parses kubeconfigs, runs credential plugins and reloads a pod's token and CA. [`Access`] holds the result together with
//! the caller's timeouts, and [`builder`] turns it into a [`kube::Client`].

mod access;
mod annotation;
mod backoff;
mod client;
mod guarded;
mod kubeconfig;
mod patience;
mod proxy;
mod session;

use std::{io, path::PathBuf};

pub use access::{Access, Identity, Plugin, Secret, Token, Trust};
pub use annotation::Annotation;
pub use backoff::WatchBackoff;
pub use client::{builder, client, never_connected};
pub use guarded::Guarded;
pub use patience::{LONGEST_WRITE, Patience};

/// Why there is no client of the API server.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Neither a kubeconfig nor a pod's environment.
    #[error(
        "no Kubernetes API server is known: set KUBECONFIG to a kubeconfig file, or run in a pod, where {} is set",
        access::SERVICE_HOST
    )]
    Unknown,
    /// A file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// A file is no kubeconfig.
    #[error("{} is no kubeconfig: {error}", path.display())]
    Syntax {
        /// Which.
        path: PathBuf,
        /// Where and why, without what stands there: it may be a secret.
        error: String,
    },
    /// A kubeconfig lacks something, or asks for what is not supported.
    #[error("kubeconfig: {0}")]
    Kubeconfig(String),
    /// A credential plugin gives no credentials.
    #[error("the kubeconfig's credential plugin {command} {problem}")]
    Plugin {
        /// The program.
        command: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The API server's address is none.
    #[error("'{0}' is no address of an API server")]
    Address(String),
    /// A token that HTTP cannot carry.
    #[error("the token for the API server has characters that no token has")]
    Token,
    /// Certificates or a key cannot be read.
    #[error("{of}: {error}")]
    Pem {
        /// Where they are from.
        of: String,
        /// Why.
        error: milena_certificates::NotPem,
    },
    /// kube rejected the configuration.
    #[error("cannot configure the Kubernetes client: {0}")]
    Config(String),
    /// TLS cannot be set up.
    #[error("TLS to the API server: {0}")]
    Tls(#[from] rustls::Error),
    /// Certificates of authorities that cannot check a server.
    #[error("TLS to the API server: {0}")]
    Verifier(#[from] rustls::client::VerifierBuilderError),
}
