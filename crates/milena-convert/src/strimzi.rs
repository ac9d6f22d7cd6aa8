//! Converts Strimzi resources of all API versions.

mod brokers;
mod connect;
mod exposure;
mod groups_claim;
mod kafka;
mod listeners;
mod mirror_maker;
mod routes;
mod topic;
mod user;

use std::collections::HashSet;

use serde_json::{Map, Value};

use crate::{
    Conversion, Unreadable,
    objects::{Target, cluster_name, set},
    tree::Field,
};

pub(crate) use brokers::GUESSED_SIZE;

const KINDS: &[&str] = &[
    "Kafka",
    "KafkaNodePool",
    "KafkaTopic",
    "KafkaUser",
    "KafkaMirrorMaker2",
    "KafkaConnect",
    "KafkaConnector",
];
/// Other Strimzi kinds, and the reason they are dropped.
const OTHER_KINDS: &[(&str, &str)] = &[
    (
        "KafkaConnectS2I KafkaBridge",
        "this resource runs a Kafka client, which needs no conversion: keep it and point it at the Milena \
         brokers",
    ),
    ("KafkaRebalance", "the Milena operator has built-in load balancing: see spec.balance"),
    (
        "KafkaMirrorMaker",
        "MirrorMaker 1 is not supported: use --bootstrap-server to create a KafkaMirror for its source",
    ),
];
/// Metadata fields that the API server and controllers set.
const SERVER_SET_METADATA: &[&str] = &[
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "managedFields",
    "selfLink",
    "finalizers",
    "ownerReferences",
    "generateName",
];
/// Prefixes of the labels and annotations by which deployment tools track a resource. If they were copied,
/// the tools would treat the new resource as their own.
const TRACKING_PREFIXES: &[&str] = &[
    "kubectl.kubernetes.io/",
    "meta.helm.sh/",
    "helm.sh/chart",
    "argocd.argoproj.io/tracking-id",
    "argocd.argoproj.io/instance",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/instance",
    "kustomize.toolkit.fluxcd.io/name",
    "helm.toolkit.fluxcd.io/name",
    "strimzi.io/cluster",
    "strimzi.io/kraft",
    "strimzi.io/node-pools",
    "strimzi.io/use-connector-resources",
];

/// A Strimzi resource.
pub(crate) struct Object<'a> {
    field: Field<'a>,
    kind: &'a str,
    name: &'a str,
    namespace: Option<&'a str>,
}

impl<'a> Object<'a> {
    /// Returns the labels or annotations that belong to neither Strimzi nor a deployment tool.
    fn own_metadata(&self, part: &str) -> Vec<(&'a str, Field<'a>)> {
        let mut all = self.field.get("metadata").get(part).entries();
        all.retain(|(name, field)| {
            if TRACKING_PREFIXES.iter().any(|begin| name.starts_with(begin)) {
                field.take();
            } else if name.starts_with("strimzi.io/") {
                field.leave_out("specific to the Strimzi operator");
            }
            !field.is_taken() && !field.is_left_out()
        });
        all
    }

    /// Copies this resource's labels and annotations to a Milena resource.
    fn with_metadata(&self, mut ours: Value) -> Value {
        for part in ["labels", "annotations"] {
            let texts = self
                .own_metadata(part)
                .into_iter()
                .filter_map(|(name, field)| Some((name.to_owned(), field.text()?.into())));
            set(ours.get_mut("metadata"), part, texts.collect::<Map<_, _>>().into());
        }
        ours
    }

    fn leave_out_metadata(&self, why: &str) {
        let all = ["labels", "annotations"].into_iter().flat_map(|part| self.own_metadata(part));
        all.for_each(|(_, field)| field.leave_out(why));
    }

    /// Returns the value of the `strimzi.io/cluster` label.
    fn cluster(&self) -> Option<&'a str> {
        self.field.at("metadata.labels").get("strimzi.io/cluster").text()
    }

    /// Returns the index in `kafkas` of the Strimzi Kafka that this resource belongs to. A Kafka in the same
    /// namespace is preferred, but one in another namespace also matches, because Strimzi's operators can
    /// watch other namespaces.
    fn kafka(&self, kafkas: &[&Object<'_>]) -> Option<usize> {
        let Some(name) = self.cluster() else { return (kafkas.len() == 1).then_some(0) };
        let named = || kafkas.iter().enumerate().filter(|(_, kafka)| kafka.name == name);
        named()
            .find(|(_, kafka)| kafka.namespace == self.namespace)
            .or_else(|| named().next())
            .map(|(place, _)| place)
    }
}

/// Converts the resources of all files.
pub(crate) fn convert<'a>(
    conversion: &mut Conversion<'a>,
    documents: &[Field<'a>],
) -> Result<(), Unreadable> {
    let objects = collect_resources(conversion, documents);
    let of_kind = |kind: &str| objects.iter().filter(|object| object.kind == kind).collect::<Vec<_>>();
    let kafkas = of_kind("Kafka");
    if kafkas.len() > 1
        && (conversion.options.cluster.is_some()
            || conversion.options.source.is_some()
            || !conversion.client.is_empty())
    {
        let names: Vec<_> = kafkas.iter().map(|kafka| kafka.name).collect();
        return Err(Unreadable(format!(
            "--cluster, --bootstrap-server and --command-config apply to one Strimzi cluster, but the input \
             has several: {}",
            names.join(", ")
        )));
    }
    for pool in of_kind("KafkaNodePool").into_iter().filter(|pool| pool.kafka(&kafkas).is_none()) {
        pool.field.leave_out("the Strimzi Kafka that this node pool belongs to is not in the input");
    }
    conversion.source_clusters = kafkas.iter().map(|kafka| (kafka.name, kafka.namespace)).collect();
    let mut targets: Vec<Target<'a>> = Vec::new();
    for (place, kafka) in kafkas.iter().enumerate() {
        let members = |kind| {
            of_kind(kind).into_iter().filter(|one| one.kafka(&kafkas) == Some(place)).collect::<Vec<_>>()
        };
        let target = conversion.target(cluster_name(kafka.name), kafka.namespace);
        if targets.iter().any(|other| (&other.name, other.namespace) == (&target.name, target.namespace)) {
            return Err(Unreadable(format!(
                "two Kafka resources map to the KafkaCluster {}: convert them separately",
                target.name
            )));
        }
        kafka::convert(conversion, kafka, &members("KafkaNodePool"), &members("KafkaUser"), &target);
        targets.push(target);
    }
    let (mut topics, mut names) = (HashSet::new(), HashSet::new());
    for member in [of_kind("KafkaUser"), of_kind("KafkaTopic")].concat() {
        let known = member.kafka(&kafkas).and_then(|place| targets.get(place)).cloned();
        let Some(target) = known.or_else(|| target_without_kafka(conversion, member, kafkas.is_empty()))
        else {
            continue;
        };
        if member.namespace.zip(target.namespace).is_some_and(|(own, other)| own != other)
            && conversion.options.namespace.is_none()
        {
            member
                .field
                .at("metadata.namespace")
                .remark("the converted resource is placed in the namespace of its KafkaCluster");
        }
        let converted = match member.kind {
            "KafkaUser" => user::convert(member, &target, &mut conversion.secrets),
            _ if topics.insert((target.name.clone(), target.namespace, topic::topic_name(member))) => {
                topic::convert(member, &target)
            }
            _ => member.field.reject("an earlier KafkaTopic defines the same topic"),
        };
        let is_new = |ours: &Value| {
            names.insert((
                member.kind,
                target.namespace,
                ours.pointer("/metadata/name").map(Value::to_string),
            ))
        };
        conversion.objects.extend(converted.filter(is_new).or_else(|| {
            member.field.reject("an earlier resource in the input would have the same name after conversion")
        }));
    }
    connect::convert(conversion, &of_kind("KafkaConnect"), &of_kind("KafkaConnector"));
    for mirror_maker in of_kind("KafkaMirrorMaker2") {
        mirror_maker::convert(conversion, mirror_maker);
    }
    Ok(())
}

/// Returns the KafkaCluster for a topic or user whose Strimzi Kafka is not in the input. The name comes from
/// the resource's `strimzi.io/cluster` label. `--cluster` overrides it only if the input contains no Strimzi
/// Kafka at all.
fn target_without_kafka<'a>(
    conversion: &Conversion<'a>,
    member: &Object<'a>,
    is_alone: bool,
) -> Option<Target<'a>> {
    match (member.cluster().map(cluster_name), &conversion.options.cluster) {
        (Some(name), _) if !is_alone => {
            Some(Target { name, ..conversion.target(String::new(), member.namespace) })
        }
        (Some(name), _) => Some(conversion.target(name, member.namespace)),
        (None, Some(name)) => Some(conversion.target(name.clone(), member.namespace)),
        (None, None) => member.field.reject("the strimzi.io/cluster label is missing: pass --cluster"),
    }
}

/// Returns the convertible Strimzi resources. Secrets are stored in `conversion`, and everything else is
/// dropped.
fn collect_resources<'a>(conversion: &mut Conversion<'a>, documents: &[Field<'a>]) -> Vec<Object<'a>> {
    let (mut objects, mut seen) = (Vec::new(), HashSet::new());
    for field in documents.iter().copied() {
        let metadata = field.get("metadata");
        let (Some(version), Some(kind)) = (field.get("apiVersion").text(), field.get("kind").text()) else {
            field.leave_out("not a Kubernetes resource: apiVersion or kind is missing");
            continue;
        };
        let is_strimzis = version.starts_with("kafka.strimzi.io/");
        if !(is_strimzis && KINDS.contains(&kind) || (version, kind) == ("v1", "Secret")) {
            let other = OTHER_KINDS
                .iter()
                .find(|(kinds, _)| is_strimzis && kinds.split(' ').any(|known| known == kind));
            let usual = || {
                format!(
                    "unsupported kind; expected a Secret or one of these kafka.strimzi.io kinds: {}",
                    KINDS.join(", ")
                )
            };
            field.leave_out(other.map_or_else(usual, |(_, why)| (*why).to_owned()));
            continue;
        }
        let namespace = metadata.get("namespace").text_up_to(63);
        let Some(name) = metadata.get("name").text_up_to(253) else {
            field.leave_out("metadata.name is missing");
            continue;
        };
        if !seen.insert((kind, namespace, name)) {
            field.leave_out("an earlier resource has the same kind and name");
            continue;
        }
        field.get("status").take();
        SERVER_SET_METADATA.iter().for_each(|name| metadata.get(name).take());
        match is_strimzis {
            true => objects.push(Object { field, kind, name, namespace }),
            false => conversion.secrets.add(field, name, namespace),
        }
    }
    objects
}
