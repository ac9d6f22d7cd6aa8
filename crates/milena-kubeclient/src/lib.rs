//! The client of the Kubernetes API server, which the operator and the brokers share.
//!
//! kube parses kubeconfigs, runs credential plugins and reloads a pod's token and CA. [`Access`] holds the result together with
//! the caller's timeouts, and [`builder`] turns it into a [`kube::Client`].
//!
//! # Invariants
//!
//! - Creating a client never runs a credential plugin, which may prompt the user. The first request runs it.
//! - The client may repeat a request after a 401, 429 or 503 response, and a read after a 504. It never repeats a write that
//!   timed out, because that write may have taken effect.
//! - In a list or watch of [`Guarded`] objects, an invalid spec or status does not hide the other objects.

mod access;
mod annotation;
mod backoff;
mod client;
mod explain;
mod guarded;
mod kubeconfig;
mod proxy;
mod retry;
mod session;
mod tcp;
mod write_timeout;

use std::{io, path::PathBuf, time::Duration};

pub use access::{Access, Identity, Plugin, Secret, Token, Trust};
pub use annotation::Annotation;
pub use backoff::WatchBackoff;
pub use client::{builder, client, never_connected, remote_client};
pub use explain::{explain_error, explain_unready_pod};
pub use guarded::Guarded;
pub use write_timeout::{LONGEST_WRITE, WriteTimeout};

/// Timeout for a request that must also succeed while the API server is overloaded. It need not be short, because the
/// client detects a dead server by itself.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Why a client cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no kubeconfig, and the process does not run in a pod.
    #[error(
        "no Kubernetes API server is configured: set KUBECONFIG to a kubeconfig file, or run in a pod, where {} is set",
        access::SERVICE_HOST
    )]
    Unknown,
    /// A file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    File {
        /// Path of the unreadable file.
        path: PathBuf,
        /// The I/O error.
        error: io::Error,
    },
    /// A file is not a valid kubeconfig.
    #[error("{} is not a valid kubeconfig: {error}", path.display())]
    Syntax {
        /// Path of the invalid kubeconfig.
        path: PathBuf,
        /// The position and cause, without the offending value, which may be a secret.
        error: String,
    },
    /// A kubeconfig is incomplete or uses an unsupported option.
    #[error("kubeconfig: {0}")]
    Kubeconfig(String),
    /// A credential plugin failed.
    #[error("the kubeconfig's credential plugin {command} {problem}")]
    Plugin {
        /// The credential plugin's command.
        command: String,
        /// The cause of the failure.
        problem: String,
    },
    /// The API server's address is invalid.
    #[error("'{0}' is not a valid API server address")]
    Address(String),
    /// The token is not a valid HTTP header value.
    #[error("the token for the API server contains invalid characters")]
    Token,
    /// Certificates or a key cannot be read.
    #[error("{of}: {error}")]
    Pem {
        /// Name of the certificate or key that cannot be parsed.
        of: String,
        /// The parse error.
        error: milena_certificates::NotPem,
    },
    /// kube rejected the configuration.
    #[error("cannot configure the Kubernetes client: {0}")]
    Config(String),
    /// TLS cannot be set up.
    #[error("cannot set up TLS to the API server: {0}")]
    Tls(#[from] rustls::Error),
    /// The CA certificates cannot be used to verify a server.
    #[error("cannot use the CA certificates for the API server: {0}")]
    Verifier(#[from] rustls::client::VerifierBuilderError),
}
