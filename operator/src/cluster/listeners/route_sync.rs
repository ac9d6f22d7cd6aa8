//! Applies and prunes a cluster's routes. They are polled instead of watched, because their APIs are optional,
//! and a cluster without routes should cause no requests.

use std::collections::{BTreeMap, BTreeSet};

use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, Patch, PatchParams, PostParams},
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
    cluster::{Observed, build, diff, is_paused, validate::ResolvedCluster},
    context::Context,
    error::Error,
    ownership::ForeignMetadata,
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
pub(crate) struct RouteSync {
    /// The kinds of which routes may exist, even if the spec no longer asks for them.
    kinds_in_use: BTreeSet<&'static str>,
}

impl RouteSync {
    /// Returns the addresses and routes by listener name. Failures are reported in the routes' status, so that an
    /// unavailable route API does not block the rest of the reconcile.
    pub(crate) async fn run(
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
                    Ok(objects) => match objects.get(&name) {
                        Some(result) => result.as_ref().map_err(ToString::to_string),
                        None => Err("it exists and does not belong to this KafkaCluster".to_owned()),
                    },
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
    /// Applies `routes`, deletes the cluster's other routes of this kind, and returns each result by name. Skips a
    /// route whose name is taken by someone else's object. While the cluster is paused, only reads the routes.
    async fn apply(
        &self,
        context: &Context,
        observed: &Observed,
        cluster: &ResolvedCluster,
        routes: &[Route<'_>],
    ) -> Result<BTreeMap<String, Result<DynamicObject, Error>>, Error> {
        let (resource, mut existing) = self.list(context, cluster).await?;
        if is_paused(&observed.cluster) {
            let missing = || Error::Refused("it does not exist, and the cluster is paused".to_owned());
            let names = routes.iter().map(|route| route.name(&cluster.name));
            return Ok(names
                .map(|name| (name.clone(), existing.remove(&name).ok_or_else(missing)))
                .collect());
        }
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
                Some(live) if diff::decide(&desired, hash, Some(&live), None).is_none() => Ok(live),
                None if with_timeout(api.get_opt(&name)).await?.is_some() => continue,
                live => {
                    context.may_write()?;
                    desired.annotations_mut().insert(names::APPLIED.to_owned(), diff::format_hash(hash));
                    match write_route(context, &api, &desired, live.as_ref()).await {
                        // Waiting for each of the other routes too would stall the reconcile.
                        Err(Error::Timeout) => return Err(Error::Timeout),
                        result => result,
                    }
                }
            };
            applied.insert(name, object);
        }
        // Clients may need the old routes until their replacements exist.
        let is_complete = applied.values().all(Result::is_ok);
        for name in existing.keys().filter(|_| is_complete) {
            context.may_write()?;
            match with_timeout(api.delete(name, &DeleteParams::default())).await {
                Ok(_) | Err(Error::NotFound) => {}
                // Without other routes, only an error makes the next reconcile try again.
                Err(error) if routes.is_empty() => return Err(error),
                Err(error) => tracing::warn!(route = name, %error, "failed to delete an unused route"),
            }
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

/// Applies a route. OpenShift lets only cluster administrators change a Route's host, so the Route is re-created
/// if such a change is refused.
async fn write_route(
    context: &Context,
    api: &Api<DynamicObject>,
    desired: &DynamicObject,
    live: Option<&DynamicObject>,
) -> Result<DynamicObject, Error> {
    let (name, params, patch) =
        (desired.name_any(), PatchParams::apply(MANAGER).force(), Patch::Apply(desired));
    let result = with_timeout(api.patch(&name, &params, &patch)).await;
    let host = desired.data.pointer("/spec/host");
    let changes_host = host.is_some() && live.is_some_and(|live| live.data.pointer("/spec/host") != host);
    if !changes_host || !matches!(result, Err(Error::Refused(_))) {
        return result;
    }
    // Keep the working Route if its replacement would be refused. The name conflict is detected after admission.
    let dry_run = PostParams { dry_run: true, ..PostParams::default() };
    match with_timeout(api.create(&dry_run, desired)).await {
        Ok(_) | Err(Error::Conflict) => context.may_write()?,
        Err(error) => return Err(error),
    }
    let foreign = ForeignMetadata::read(api, &name).await?;
    with_timeout(api.delete(&name, &DeleteParams::default())).await?;
    let created = with_timeout(api.patch(&name, &params, &patch)).await?;
    Ok(foreign.restore(api, created).await)
}
