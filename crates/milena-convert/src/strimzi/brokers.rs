//! Derives the broker count, storage and pod settings from KafkaNodePools, or from a Kafka that predates node
//! pools.

use milena_crds::{
    cluster::{MAX_BROKERS, MAX_VOLUMES},
    names,
};
use serde_json::{Value, json};

use super::Object;
use crate::{
    objects::{compact, label, set},
    tree::Field,
};

/// Volume size to use if the input has none.
pub(crate) const GUESSED_SIZE: &str = "10Gi";
const GUESSED_BROKERS: i64 = 3;
const MAX_POOLS: usize = 16;
/// Maximum length of a StatefulSet name, which consists of the cluster name and the pool name.
const MAX_STATEFUL_SET_NAME: usize = 52;
/// Standard Kubernetes fields in Strimzi's pod template, which have the same names in Milena.
const POD_FIELDS: &[&str] = &[
    "affinity",
    "tolerations",
    "topologySpreadConstraints",
    "priorityClassName",
    "imagePullSecrets",
    "securityContext",
    "volumes",
];
const SIZE_UNITS: &[(&str, f64)] = &[
    ("Ki", 1024.0),
    ("Mi", 1_048_576.0),
    ("Gi", 1_073_741_824.0),
    ("Ti", 1_099_511_627_776.0),
    ("Pi", 1_125_899_906_842_624.0),
    ("k", 1e3),
    ("M", 1e6),
    ("G", 1e9),
    ("T", 1e12),
    ("P", 1e15),
    ("", 1.0),
];

/// A group of identically configured brokers.
struct Group<'a> {
    name: &'a str,
    brokers: i64,
    /// The `storage`, `resources` and `pod` fields of the KafkaCluster spec for these brokers.
    broker_template: Value,
}

/// Builds the broker-related part of the KafkaCluster spec.
pub(crate) fn convert(kafka: &Object<'_>, pools: &[&Object<'_>], cluster: &str) -> Value {
    let mut groups = groups(kafka, pools, cluster);
    if groups.is_empty() {
        let own = kafka.field.at("spec.kafka");
        let brokers = own.get("replicas").number(1..=MAX_BROKERS.into()).unwrap_or_else(|| {
            kafka.field.remark(format!(
                "assuming {GUESSED_BROKERS} brokers: add the cluster's KafkaNodePools to the input"
            ));
            GUESSED_BROKERS
        });
        groups.push(Group { name: "", brokers, broker_template: broker_template(own, own, cluster) });
    } else {
        for name in ["spec.kafka.replicas", "spec.kafka.storage"] {
            kafka.field.at(name).leave_out("overridden by the KafkaNodePools");
        }
    }
    if let [only] = groups.as_mut_slice() {
        set(Some(&mut only.broker_template), "brokers", only.brokers.into());
        return only.broker_template.take();
    }
    // Convert each group of brokers to an entry of `spec.pools`. Do not use the top level of the spec for one
    // of them, because pools inherit unset fields from there and would pick up that group's settings.
    let storage = groups.first().and_then(|first| first.broker_template.get("storage")).cloned();
    let has_room = groups.len() <= 10 && groups.iter().all(|group| group.brokers <= 100);
    let (mut pools, mut names, mut first_id) = (Vec::new(), Vec::new(), 0);
    for (index, Group { name, brokers, mut broker_template }) in groups.into_iter().enumerate() {
        let longest = MAX_STATEFUL_SET_NAME.saturating_sub(cluster.len() + 1).clamp(3, 32);
        // Do not name a pool `broker`, because its pods would have the same names as the per-broker Services.
        // That name and duplicate names are replaced with `p0`, `p1` and so on.
        let name = Some(label(name, longest)).filter(|name| !names.contains(name) && name != "broker");
        let name = name.unwrap_or_else(|| format!("p{index}"));
        for (field, value) in
            [("name", json!(name)), ("firstId", json!(first_id)), ("brokers", json!(brokers))]
        {
            set(Some(&mut broker_template), field, value);
        }
        first_id += if has_room { 100 } else { brokers };
        names.push(name);
        pools.push(broker_template);
    }
    json!({ "brokers": 0, "storage": storage, "pools": pools })
}

fn groups<'a>(kafka: &Object<'_>, pools: &[&Object<'a>], cluster: &str) -> Vec<Group<'a>> {
    let mut groups: Vec<Group<'a>> = Vec::new();
    for pool in pools {
        let spec = pool.field.get("spec");
        if !spec.get("roles").texts().contains(&"broker") {
            pool.field.leave_out("the pool has no broker role, and Milena has no controller nodes");
            continue;
        }
        let room = i64::from(MAX_BROKERS) - groups.iter().map(|group| group.brokers).sum::<i64>();
        let Some(brokers) = spec.get("replicas").number(1..=room) else {
            pool.field.leave_out(format!("spec.replicas must be a number from 1 to {room}"));
            continue;
        };
        pool.leave_out_metadata("pools are not separate resources in Milena");
        let broker_template = broker_template(spec, kafka.field.at("spec.kafka"), cluster);
        if let Some(alike) = groups.iter_mut().find(|group| group.broker_template == broker_template) {
            alike.brokers += brokers;
        } else if groups.len() < MAX_POOLS {
            groups.push(Group { name: pool.name, brokers, broker_template });
        } else {
            pool.field.leave_out(format!("a KafkaCluster supports at most {MAX_POOLS} pools"));
        }
    }
    groups
}

/// Builds `storage`, `resources` and `pod`. Fields that the KafkaNodePool does not set come from the Strimzi
/// Kafka.
fn broker_template(own: Field<'_>, kafka: Field<'_>, cluster: &str) -> Value {
    let either = |path: &str| own.at(path).or(kafka.at(path));
    let (template, container) = (either("template.pod"), either("template.kafkaContainer"));
    let mut pod = compact(json!({
        "labels": template.at("metadata.labels").text_map(),
        "annotations": template.at("metadata.annotations").text_map(),
        "containerSecurityContext": container.get("securityContext").json(),
        "volumeMounts": container.get("volumeMounts").json(),
    }));
    for name in POD_FIELDS {
        // The oldest Strimzi versions have some pod fields directly in `spec.kafka` instead of in the pod
        // template.
        let field = template.get(name).or(kafka.get(name));
        let mut value = field.json();
        if replace_strimzi_selectors(&mut value, (names::CLUSTER, cluster)) {
            field.remark("selectors that used Strimzi's labels now select the Milena brokers");
        }
        set(Some(&mut pod), name, value);
    }
    let resources = either("resources");
    let resources = json!({ "requests": resources.get("requests").text_map(), "limits": resources.get("limits").text_map() });
    let storage = storage(own.get("storage")).unwrap_or_else(|| {
        own.get("storage")
            .or(own)
            .remark(format!("each broker gets a persistent volume; the size {GUESSED_SIZE} is a guess"));
        json!({ "size": GUESSED_SIZE })
    });
    compact(json!({ "storage": storage, "resources": compact(resources), "pod": pod }))
}

/// Replaces the label selectors that mention Strimzi with a selector for `label`. Returns whether any
/// selector was replaced.
pub(crate) fn replace_strimzi_selectors(value: &mut Value, label: (&str, &str)) -> bool {
    let mut found = false;
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(|item| found |= replace_strimzi_selectors(item, label))
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                if name == "labelSelector" && field.to_string().contains("strimzi") {
                    *field = json!({ "matchLabels": { (label.0): label.1 } });
                    found = true;
                }
                found |= replace_strimzi_selectors(field, label);
            }
        }
        _ => {}
    }
    found
}

fn storage(field: Field<'_>) -> Option<Value> {
    let is_jbod = field.get("type").peek() == Some("jbod");
    let mut volumes = if is_jbod { field.get("volumes").items() } else { vec![field] };
    field.get("type").take();
    for beyond in volumes.split_off(volumes.len().min(usize::try_from(MAX_VOLUMES).ok()?)) {
        beyond.leave_out(format!("a broker supports at most {MAX_VOLUMES} volumes"));
    }
    let read = |volume: &Field<'_>| {
        volume.get("id").take();
        if volume.get("type").one_of(&["persistent-claim", "ephemeral"]) == Some("ephemeral") {
            volume.get("type").remark("Milena always uses persistent volumes");
        }
        let size = volume.get("size").or(volume.get("sizeLimit"));
        let bytes = size.text().map(|text| (text.to_owned(), bytes(text)));
        let size = bytes.and_then(|(text, bytes)| {
            bytes.or_else(|| size.reject("expected a size such as 100Gi")).zip(Some(text))
        });
        (
            size,
            volume.get("class").text_up_to(253).map(ToOwned::to_owned),
            volume.get("deleteClaim").flag().unwrap_or(false),
        )
    };
    let volumes: Vec<_> = volumes.iter().map(read).collect();
    let sized = volumes.iter().filter_map(|(size, class, _)| Some((size.as_ref()?, class)));
    let ((bytes, size), class) = sized.clone().max_by(|one, other| one.0.0.total_cmp(&other.0.0))?;
    if sized.into_iter().any(|((other, _), other_class)| other < bytes || other_class != class) {
        field.remark(
            "all volumes of a Milena broker have the same size and storage class: using those of the \
             largest volume",
        );
    }
    Some(compact(json!({
        "size": size,
        "volumes": Some(volumes.len()).filter(|count| *count > 1),
        "storageClassName": class,
        "deleteWithCluster": volumes.iter().all(|(.., goes)| *goes).then_some(true),
    })))
}

fn bytes(size: &str) -> Option<f64> {
    let (digits, unit) = SIZE_UNITS.iter().find_map(|(name, unit)| Some((size.strip_suffix(name)?, unit)))?;
    let is_plain =
        digits.len() <= 19 && digits.chars().all(|letter| letter.is_ascii_digit() || letter == '.');
    digits.parse::<f64>().ok().filter(|_| is_plain).map(|number| number * unit).filter(|bytes| *bytes >= 1.0)
}
