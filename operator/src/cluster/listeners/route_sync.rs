//! Applies and prunes a cluster's routes. They are polled instead of watched, because their APIs are optional,
//! and a cluster without routes should cause no requests.

use std::collections::{BTreeMap, BTreeSet};

use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, Patch, PatchParams},
    core::{ApiResource, DynamicObject, GroupVersionKind},
};
use milena_crds::{
    listeners::{ListenerType, RouteStatus},
    names,
};

use super::{
    addresses::{ExternalAddresses, PartialAddress},
    routes::{Route, routes_of},
};
use crate::{
    api::{MANAGER, with_timeout},
    cluster::{Observed, build, diff, validate::ResolvedCluster},
    context::Context,
    error::Error,
};

/// The Kubernetes API behind a listener type.
struct RouteKind {
    listener: ListenerType,
    group: &'static str,
    /// API versions in order of preference. The fields that we use are the same in all of them.
    versions: &'static [&'static str],
    name: &'static str,
}

const KINDS: [RouteKind; 2] = [
    RouteKind {
        listener: ListenerType::TlsRoute,
        group: "gateway.networking.k8s.io",
        versions: &["v1", "v1alpha3", "v1alpha2"],
        name: "TLSRoute",
    },
    RouteKind {
        listener: ListenerType::Route,
        group: "route.openshift.io",
        versions: &["v1"],
        name: "Route",
    },
];

/// Reconciles the routes of one cluster.
#[derive(Default)]
pub struct RouteSync {
    /// The kinds of which routes may exist, even if the spec no longer asks for them.
    kinds_in_use: BTreeSet<&'static str>,
}

impl RouteSync {
    /// Returns the addresses and routes by listener name. Failures are reported in the routes' status, so that an
    /// unavailable route API does not block the rest of the reconcile.
    pub async fn run(
        &mut self,
        context: &Context,
        observed: &Observed,
        cluster: &ResolvedCluster,
    ) -> BTreeMap<String, ExternalAddresses> {
        let listeners = observed.cluster.status.iter().flat_map(|status| &status.listeners);
        let reported: Vec<&RouteStatus> = listeners.flat_map(|listener| &listener.routes).collect();
        let mut addresses = BTreeMap::<String, ExternalAddresses>::new();
        for kind in &KINDS {
            let listeners =
                cluster.spec.listeners.iter().flatten().filter(|listener| listener.kind == kind.listener);
            let routes: Vec<_> =
                listeners.flat_map(|listener| routes_of(listener, &cluster.pools.pods)).collect();
            if !routes.is_empty() || reported.iter().any(|route| route.kind == kind.name) {
                self.kinds_in_use.insert(kind.name);
            } else if !self.kinds_in_use.contains(kind.name) {
                continue;
            }
            let applied = kind.apply(context, observed, cluster, &routes).await;
            if routes.is_empty() && matches!(applied, Ok(_) | Err(Error::NotFound)) {
                self.kinds_in_use.remove(kind.name);
            }
            for route in routes {
                let name = route.name(&cluster.name);
                let live = match &applied {
                    Ok(objects) => objects
                        .get(&name)
                        .ok_or_else(|| "it exists and does not belong to this KafkaCluster".to_owned()),
                    Err(Error::NotFound) => {
                        Err(format!("this kind is not installed; it needs the API {}", kind.group))
                    }
                    Err(error) => Err(error.to_string()),
                };
                let generated = match &live {
                    Ok(live) => {
                        live.data.pointer("/spec/host").and_then(|host| host.as_str()).map(str::to_owned)
                    }
                    Err(_) => {
                        reported.iter().find(|route| route.name == name).and_then(|route| route.host.clone())
                    }
                };
                let host = route.host.clone().or(generated);
                let message = live.and_then(|live| route.check_accepted(live)).err();
                let listener = addresses.entry(route.listener.name.clone()).or_default();
                let address = PartialAddress { host: host.clone(), port: Some(route.port()) };
                match route.broker {
                    Some(id) => _ = listener.brokers.insert(id, address),
                    None => listener.bootstrap.push(address),
                }
                listener.routes.push(RouteStatus {
                    kind: kind.name.to_owned(),
                    name,
                    host,
                    accepted: message.is_none(),
                    message,
                });
            }
        }
        addresses
    }
}

impl RouteKind {
    /// Applies `routes`, deletes the cluster's other routes of this kind, and returns the objects by name. Skips a
    /// route whose name is taken by someone else's object.
    async fn apply(
        &self,
        context: &Context,
        observed: &Observed,
        cluster: &ResolvedCluster,
        routes: &[Route<'_>],
    ) -> Result<BTreeMap<String, DynamicObject>, Error> {
        let (resource, mut existing) = self.list(context, cluster).await?;
        let api =
            Api::<DynamicObject>::namespaced_with(context.client.clone(), &cluster.namespace, &resource);
        let service = observed.owned.get(&("services".to_owned(), names::bootstrap_service(&cluster.name)));
        // The Service's second owner is the backup Secret, which keeps objects alive if Milena's CRDs are deleted.
        let backup = service
            .into_iter()
            .flat_map(|service| service.owner_references())
            .find(|owner| owner.kind == "Secret");
        let mut applied = BTreeMap::new();
        for route in routes {
            let mut desired = route.build(cluster, &resource);
            desired.owner_references_mut().extend(backup.cloned());
            let (name, hash) = (desired.name_any(), diff::hash(&desired));
            let object = match existing.remove(&name) {
                Some(live) if diff::decide(&desired, hash, Some(&live), None).is_none() => live,
                None if with_timeout(api.get_opt(&name)).await?.is_some() => continue,
                _ => {
                    context.may_write()?;
                    desired.annotations_mut().insert(names::APPLIED.to_owned(), diff::format_hash(hash));
                    with_timeout(api.patch(
                        &name,
                        &PatchParams::apply(MANAGER).force(),
                        &Patch::Apply(&desired),
                    ))
                    .await?
                }
            };
            applied.insert(name, object);
        }
        for name in existing.keys() {
            context.may_write()?;
            with_timeout(api.delete(name, &DeleteParams::default())).await?;
        }
        Ok(applied)
    }

    /// Lists the routes that the operator created for the cluster, in the first API version that is served.
    async fn list(
        &self,
        context: &Context,
        cluster: &ResolvedCluster,
    ) -> Result<(ApiResource, BTreeMap<String, DynamicObject>), Error> {
        for version in self.versions {
            let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(self.group, version, self.name));
            let api =
                Api::<DynamicObject>::namespaced_with(context.client.clone(), &cluster.namespace, &resource);
            let routes = match with_timeout(api.list(&build::list_params(&cluster.name))).await {
                Err(Error::NotFound) => continue,
                // An unknown API group or version gets a plain-text 404, which kube does not classify.
                Err(Error::Api(kube::Error::Api(status))) if status.code == 404 => continue,
                routes => routes?,
            };
            // `oc expose` copies a Service's labels to the user's own route, so labels alone do not identify ours.
            let own = routes.into_iter().filter(|route| route.annotations().contains_key(names::APPLIED));
            return Ok((resource, own.map(|route| (route.name_any(), route)).collect()));
        }
        Err(Error::NotFound)
    }
}
