//! Where the API server is, and how a client proves itself to it.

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
pub const SERVICE_HOST: &str = "KUBERNETES_SERVICE_HOST";
const SERVICE_PORT: &str = "KUBERNETES_SERVICE_PORT";
/// How long a connection may take, unless it is said.
const CONNECT: Duration = Duration::from_secs(30);

/// How the API server is reached.
#[derive(Clone)]
pub struct Access {
    /// Its address; requests go below its path, where it has one.
    pub server: Uri,
    /// The name that its certificate has to bear, where it is not the address's.
    pub server_name: Option<String>,
    /// Whose certificates are believed.
    pub trust: Trust,
    /// The URL of an HTTP, HTTPS or SOCKS5 proxy, which may contain a password.
    pub proxy: Option<Secret>,
    /// Credentials and impersonation, from the kubeconfig's user or the pod's service account.
    pub user: Box<AuthInfo>,
    /// A token that replaces the credentials in `user`.
    pub token: Token,
    /// A certificate of the client.
    pub identity: Option<Identity>,
    /// A credential plugin that replaces all other credentials.
    pub plugin: Option<Box<Plugin>>,
    /// The namespace of this process, or of the kubeconfig's context.
    pub namespace: String,
    /// How long connecting may take, TLS included.
    pub connect: Duration,
    /// How long an answer may take to begin, which is soon for a watch, too; no limit if none.
    pub answer: Option<Duration>,
    /// How long nothing may come while an answer is awaited or a watch lasts; no limit if none.
    pub silence: Option<Duration>,
}

/// Whose certificates of the API server are believed.
#[derive(Clone, Debug)]
pub enum Trust {
    /// The authorities that this machine believes.
    System,
    /// These authorities, as PEM.
    Authorities(Vec<u8>),
    /// The authorities in this file, as PEM; it is read again when Kubernetes may have replaced it.
    File(PathBuf),
    /// Anyone's. For tests.
    Anyone,
}

/// How a client proves itself.
#[derive(Clone, Debug)]
pub enum Token {
    /// Not by a token.
    None,
    /// By this one.
    Fixed(Secret),
    /// By the one in this file, which is read again before Kubernetes lets it expire.
    File(PathBuf),
}

/// A certificate and its key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate and those between it and the authority's, as PEM.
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

/// A text that no log shows.
#[derive(Clone)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl Access {
    /// An API server at that address, that nothing else is known of.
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

    /// As kubectl and pods find it: the kubeconfig that KUBECONFIG names, else `~/.kube/config` where there is one,
    /// else the service account of the pod.
    ///
    /// # Errors
    /// When there is none of them, or what there is cannot be used.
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

    /// Returns true if this process runs in a pod and the server is that pod's own API server. Only then do the cluster's
    /// Service names lead to the right pods.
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
        // Behind a proxy, the same address can belong to another cluster.
        self.proxy.is_none() && (is_own_address || is_own_service)
    }
}
