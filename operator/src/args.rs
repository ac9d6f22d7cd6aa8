//! Command-line options. The Helm chart sets them through their environment variables.

use std::net::{IpAddr, SocketAddr};

use clap::{Parser, ValueEnum};

use crate::api::Scope;

/// The Kubernetes operator for Milena: reconciles KafkaClusters, KafkaTopics and related resources.
#[derive(Clone, Debug, Parser)]
#[command(name = "milena-operator", version, about)]
pub(crate) struct Args {
    /// Default broker image, used if a KafkaCluster does not set spec.image.
    #[arg(long, env = "MILENA_BROKER_IMAGE", default_value = concat!("milena.dev/broker:", env!("CARGO_PKG_VERSION")))]
    pub broker_image: String,

    /// Pull policy of the broker image: Always, IfNotPresent or Never. Defaults to Never for images under
    /// milena.dev/, which are not published, and to IfNotPresent for all others.
    #[arg(long, env = "MILENA_BROKER_IMAGE_PULL_POLICY")]
    pub broker_image_pull_policy: Option<PullPolicy>,

    /// Comma-separated image pull Secrets for the broker image. They must exist in the namespace of each
    /// KafkaCluster.
    #[arg(long, env = "MILENA_BROKER_IMAGE_PULL_SECRETS", value_delimiter = ',')]
    pub broker_image_pull_secrets: Vec<String>,

    /// Log level of the brokers, in the same syntax as --log.
    #[arg(long, env = "MILENA_BROKER_LOG", default_value = "info")]
    pub broker_log: String,

    /// Log format of the brokers.
    #[arg(long, env = "MILENA_BROKER_LOG_FORMAT", default_value = "text")]
    pub broker_log_format: LogFormat,

    /// Comma-separated namespaces to watch. If empty, all namespaces are watched.
    #[arg(long, env = "MILENA_WATCH_NAMESPACES", value_delimiter = ',', default_value = "")]
    pub watch_namespaces: Vec<String>,

    /// Name of the Lease used for leader election among the operator's replicas.
    #[arg(long, env = "MILENA_LEASE_NAME", default_value = "milena")]
    pub lease_name: String,

    /// Namespace of the leader election Lease.
    #[arg(long, env = "MILENA_LEASE_NAMESPACE", default_value = "default")]
    pub lease_namespace: String,

    /// Holder identity of this replica in the leader election Lease, normally its pod name.
    #[arg(long, env = "MILENA_IDENTITY", default_value = "milena-operator")]
    pub identity: String,

    /// Log level: error, warn, info, debug or trace. Can be set per module, as in
    /// `info,milena_operator::cluster=debug`.
    #[arg(long, env = "MILENA_LOG", default_value = "info")]
    pub log: String,

    /// Log format of the operator.
    #[arg(long, env = "MILENA_LOG_FORMAT", default_value = "text")]
    pub log_format: LogFormat,

    /// Address to serve /livez, /readyz and /metrics on. `[::]:8080` listens on all IPv4 addresses and, if
    /// available, all IPv6 addresses.
    #[arg(long, env = "MILENA_HTTP_LISTEN", default_value = "127.0.0.1:8080")]
    pub http_listen: SocketAddr,

    /// Address to serve the Kubernetes external metrics API on, with TLS. If unset, the API is disabled.
    #[arg(long, env = "MILENA_EXTERNAL_METRICS_LISTEN")]
    pub external_metrics_listen: Option<SocketAddr>,

    /// IP address at which other replicas reach this replica's external metrics port.
    #[arg(long, env = "MILENA_POD_IP", default_value = "127.0.0.1")]
    pub pod_ip: IpAddr,

    /// Helm release that adopts the CRDs left behind by another release. It must be in the namespace of the
    /// Lease.
    #[arg(long, env = "MILENA_ADOPT_DEFINITIONS", value_name = "RELEASE")]
    pub adopt_definitions: Option<String>,

    /// Check that Milena's CRDs are installed and that an operator is renewing the Lease, then exit. Used by
    /// `helm test`.
    #[arg(long)]
    pub check: bool,
}

/// Image pull policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "PascalCase")]
pub(crate) enum PullPolicy {
    /// Pull the image on every container start.
    Always,
    /// Pull the image if the node does not have it.
    IfNotPresent,
    /// Never pull; the image must already be on the node.
    Never,
}

impl PullPolicy {
    /// Returns the value of `imagePullPolicy`.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line, for log collectors.
    Json,
}

impl LogFormat {
    /// Returns the value as it is written on the command line.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

impl Args {
    /// Returns the namespaces to watch.
    #[must_use]
    pub(crate) fn scope(&self) -> Scope {
        let named = non_empty_names(&self.watch_namespaces);
        if named.is_empty() { Scope::All } else { Scope::Only(named) }
    }

    /// Returns the image pull Secrets for the broker image.
    #[must_use]
    pub(crate) fn pull_secrets(&self) -> Vec<String> {
        non_empty_names(&self.broker_image_pull_secrets)
    }
}

/// Trims whitespace from each name and drops empty names.
fn non_empty_names(given: &[String]) -> Vec<String> {
    given.iter().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &[&str]) -> Result<Args, clap::Error> {
        Args::try_parse_from(std::iter::once(&"milena-operator").chain(line))
    }

    #[test]
    fn empty_namespace_list_watches_all() {
        assert_eq!(parse(&[]).unwrap().scope(), Scope::All);
        assert_eq!(parse(&["--watch-namespaces", ""]).unwrap().scope(), Scope::All);
        let two = parse(&["--watch-namespaces", "a, b"]).unwrap().scope();
        assert_eq!(two, Scope::Only(vec!["a".to_owned(), "b".to_owned()]));
    }

    #[test]
    fn empty_pull_secret_list_is_ignored() {
        let secrets = |list| parse(&["--broker-image-pull-secrets", list]).unwrap().pull_secrets();
        assert!(secrets("").is_empty());
        assert_eq!(secrets("a, b"), ["a", "b"]);
    }

    #[test]
    fn pull_policies_use_kubernetes_names() {
        for policy in PullPolicy::value_variants() {
            let line = ["--broker-image-pull-policy", policy.name()];
            assert_eq!(parse(&line).unwrap().broker_image_pull_policy, Some(*policy));
        }
        assert_eq!(parse(&[]).unwrap().broker_image_pull_policy, None);
        assert!(parse(&["--broker-image-pull-policy", "Sometimes"]).is_err());
    }
}
