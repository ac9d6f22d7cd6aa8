//! The API server's address, and the credentials for it.

use std::{
    env, fmt,
    path::{Path, PathBuf},
    time::Duration,
};

use hyper::Uri;
use kube::config::{AuthInfo, Config, ExecConfig, InClusterError};
use serde::Deserialize;

use crate::{Error, kubeconfig};

/// The environment variable with the host of a pod's own API server.
pub(crate) const SERVICE_HOST: &str = "KUBERNETES_SERVICE_HOST";
const SERVICE_PORT: &str = "KUBERNETES_SERVICE_PORT";
/// Default time limit for connecting.
const CONNECT: Duration = Duration::from_secs(30);

/// How the API server is reached.
#[derive(Clone)]
pub struct Access {
    /// The server's URL. Its path, if any, is a prefix for all requests.
    pub server: Uri,
    /// The name to verify in the server's certificate, if it differs from the URL's host.
    pub server_name: Option<String>,
    /// The trusted CAs.
    pub trust: Trust,
    /// The URL of an HTTP, HTTPS or SOCKS5 proxy, which may contain a password.
    pub proxy: Option<Secret>,
    /// Credentials and impersonation, from the kubeconfig's user or the pod's service account.
    pub user: Box<AuthInfo>,
    /// A bearer token that replaces the credentials in `user`.
    pub token: Token,
    /// A client certificate.
    pub identity: Option<Identity>,
    /// A credential plugin that replaces all other credentials.
    pub plugin: Option<Box<Plugin>>,
    /// The namespace of this process, or of the kubeconfig's context.
    pub namespace: String,
    /// Time limit for connecting, including the TLS handshake.
    pub connect: Duration,
    /// Time limit for receiving the response headers, or `None` for no limit. It applies to watches too,
    /// because the API server sends their headers right away.
    pub answer: Option<Duration>,
    /// Read timeout during a response or a watch. `None` means no limit.
    pub silence: Option<Duration>,
}

/// The CAs that are trusted to sign the API server's certificate.
#[derive(Clone, Debug)]
pub enum Trust {
    /// The system's trust store.
    System,
    /// These CA certificates, in PEM.
    Authorities(Vec<u8>),
    /// The CA certificates in this PEM file, which is reloaded because Kubernetes may rotate it.
    File(PathBuf),
    /// Any certificate. For tests.
    Anyone,
}

/// A bearer token.
#[derive(Clone, Debug)]
pub enum Token {
    /// No token.
    None,
    /// A static token.
    Fixed(Secret),
    /// The token in this file, which is reloaded before it expires.
    File(PathBuf),
}

/// A certificate and its key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate and its intermediates, in PEM.
    pub certificates: Vec<u8>,
    /// The key, as PEM.
    pub key: Secret,
}

/// A credential plugin: the `exec` section of a kubeconfig's user.
#[derive(Clone, Default, Deserialize)]
#[serde(transparent)]
pub struct Plugin(pub(crate) ExecConfig);

/// Omits arguments and environment variables, which may be secrets.
impl fmt::Debug for Plugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.command.fmt(f)
    }
}

/// Omits the credentials, because kube's `AuthInfo` would show a plugin's environment.
impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("server", &self.server)
            .field("namespace", &self.namespace)
            .finish_non_exhaustive()
    }
}

/// A string that is redacted in `Debug` output.
#[derive(Clone)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl Access {
    /// Returns the default configuration for an API server at this URL.
    pub fn to(server: Uri) -> Access {
        Access {
            server,
            server_name: None,
            trust: Trust::System,
            proxy: None,
            user: Box::default(),
            token: Token::None,
            identity: None,
            plugin: None,
            namespace: "default".to_owned(),
            connect: CONNECT,
            answer: None,
            silence: None,
        }
    }

    /// Finds the configuration as kubectl and pods do: from `KUBECONFIG`, else `~/.kube/config`, else the
    /// pod's service account.
    ///
    /// # Errors
    /// There is no configuration, or it is invalid.
    pub fn find() -> Result<Access, Error> {
        Access::select(None, None)
    }

    /// Works like [`Access::find`], with kubectl's `--kubeconfig` and `--context`.
    ///
    /// Unlike `Config::infer`, this never falls back to the pod's cluster when a kubeconfig is broken, because the caller would
    /// then change the wrong cluster.
    ///
    /// # Errors
    /// There is no configuration, or it is invalid or lacks the context.
    pub fn select(kubeconfig: Option<&Path>, context: Option<&str>) -> Result<Access, Error> {
        let files = kubeconfig.map_or_else(kubeconfig::default_files, |file| vec![file.to_owned()]);
        if !files.is_empty() || context.is_some() {
            return kubeconfig::read(&files, context);
        }
        let config = Config::incluster().map_err(|error| match error {
            InClusterError::ReadEnvironmentVariable(_) => Error::Unknown,
            error => Error::Config(format!("the pod's service account: {error}")),
        })?;
        Ok(Access {
            trust: config.root_cert_file.map_or(Trust::System, Trust::File),
            user: Box::new(config.auth_info),
            namespace: config.default_namespace.trim().to_owned(),
            ..Access::to(config.cluster_url)
        })
    }

    /// Returns true if this process runs in a pod and the server is that pod's own API server. Only then do
    /// the cluster's Service names resolve to the right pods.
    pub fn is_own_cluster(&self) -> bool {
        let (Ok(own_host), Ok(own_port)) = (env::var(SERVICE_HOST), env::var(SERVICE_PORT)) else {
            return false;
        };
        let host = self.server.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_own_address =
            host == own_host && own_port.parse() == Ok(self.server.port_u16().unwrap_or(443));
        let is_own_service = matches!(
            host,
            "kubernetes.default" | "kubernetes.default.svc" | "kubernetes.default.svc.cluster.local"
        );
        // With a proxy, the server never counts as this pod's own API server, because the same address can
        // lead to another Kubernetes cluster.
        self.proxy.is_none() && (is_own_address || is_own_service)
    }
}
