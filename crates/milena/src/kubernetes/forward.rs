//! Opens a port-forward through the API server for each connection to a broker.

use std::io;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use milena_admin::{ConnectionFailure, Dial, Endpoint, Stream};

use super::pods::Pods;
use crate::output::escape;

/// Dials broker pods through port-forwards.
pub(crate) struct Forward {
    api: Api<Pod>,
    pods: Pods,
    port: u16,
}

impl Forward {
    /// Creates a dialer for `port` on the pods of a KafkaCluster.
    pub(crate) fn new(client: Client, namespace: &str, pods: Pods, port: u16) -> Forward {
        Forward { api: Api::namespaced(client, namespace), pods, port }
    }

    async fn open(&self, endpoint: &Endpoint, port: u16) -> io::Result<Box<dyn Stream>> {
        let unknown = || io::Error::other("cannot choose a pod for an address without a broker id");
        let pod = self.pods.name_of(endpoint.broker.ok_or_else(unknown)?);
        let mut forwarder = self.api.portforward(&pod, &[port]).await.map_err(|error| {
            io::Error::other(match &error {
                kube::Error::Api(status) if status.code == 404 => ConnectionFailure::NoPod(pod.clone()),
                kube::Error::Api(status) if status.code == 403 => ConnectionFailure::Other(
                    "port-forwarding is forbidden: it requires the RBAC permission to create pods/portforward"
                        .to_owned(),
                ),
                error => ConnectionFailure::Other(super::cause(error)),
            })
        })?;
        let (Some(stream), Some(error)) = (forwarder.take_stream(port), forwarder.take_error(port)) else {
            return Err(io::Error::other(format!("port {port} of pod {pod} was not forwarded")));
        };
        tokio::spawn(async move {
            if let Some(error) = error.await {
                eprintln!("warning: the port-forward to {pod} failed: {}", escape::line(&error));
                // Abort the port-forward, because the `kube` crate leaves the stream open after an error.
                forwarder.abort();
            }
        });
        Ok(Box::new(stream))
    }
}

impl Dial for Forward {
    fn dial<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(self.open(endpoint, self.port))
    }

    fn dial_registry<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(self.open(endpoint, endpoint.port))
    }
}
