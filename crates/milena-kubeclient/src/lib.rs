//! The client of the Kubernetes API server, which the operator and the brokers share.
//!
//! [`Access`] says where the API server is and how a client proves itself: by a kubeconfig, or by what Kubernetes
//! mounts into a pod. [`builder`] makes kube's client of it. kube can do so itself, but then brings along what a pod
//! has no use for: auth-providers, JSONPath for what they answer, another reader of YAML.

mod access;
mod annotation;
mod backoff;
mod client;
mod guarded;
mod kubeconfig;
mod patience;
mod plugin;
mod pod;
mod tls;
mod token;

use std::{io, path::PathBuf};

pub use access::{Access, Identity, Secret, Token, Trust};
pub use annotation::Annotation;
pub use backoff::WatchBackoff;
pub use client::{builder, client, never_connected};
pub use guarded::Guarded;
pub use patience::{LONGEST_WRITE, Patience};
pub use plugin::Plugin;

/// Why there is no client of the API server.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Neither a kubeconfig nor a pod's environment.
    #[error(
        "no Kubernetes API server is known: set KUBECONFIG to a kubeconfig file, or run in a pod, where {} is set",
        pod::HOST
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
    /// TLS cannot be set up.
    #[error("TLS to the API server: {0}")]
    Tls(#[from] rustls::Error),
    /// Certificates of authorities that cannot check a server.
    #[error("TLS to the API server: {0}")]
    Verifier(#[from] rustls::client::VerifierBuilderError),
}
