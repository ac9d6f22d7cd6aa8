//! How many brokers there are and what they run on: from KafkaNodePools, or from a Kafka that is older than they.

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

/// Where the size of volumes is not known.
pub const GUESSED_SIZE: &str = "10Gi";
const GUESSED_BROKERS: i64 = 3;
const MAX_POOLS: usize = 16;
/// Longest name of a StatefulSet, which is that of the cluster and that of the pool.
const MAX_STATEFUL_SET_NAME: usize = 52;
/// Fields of Strimzi's template of a pod that are Kubernetes' own, and have the same names here.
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

/// Brokers that are alike.
struct Group<'a> {
    name: &'a str,
    brokers: i64,
    /// `storage`, `resources` and `pod`.
    machines: Value,
}

/// The part of the KafkaCluster's spec that is about brokers.
pub fn convert(kafka: &Object<'_>, pools: &[&Object<'_>], cluster: &str) -> Value {
    let mut groups = groups(kafka, pools, cluster);
    if groups.is_empty() {
        let own = kafka.field.at("spec.kafka");
        let brokers = own.get("replicas").number(1..=MAX_BROKERS.into()).unwrap_or_else(|| {
            kafka.field.remark(format!(
                "{GUESSED_BROKERS} brokers are a guess: convert its KafkaNodePools along with it"
            ));
            GUESSED_BROKERS
        });
        groups.push(Group { name: "", brokers, machines: machines(own, own, cluster) });
    } else {
        for name in ["spec.kafka.replicas", "spec.kafka.storage"] {
            kafka.field.at(name).leave("the KafkaNodePools say this");
        }
    }
    if let [only] = groups.as_mut_slice() {
        set(Some(&mut only.machines), "brokers", only.brokers.into());
        return only.machines.take();
    }
    // All are pools: a pool takes from the spec what it does not say itself.
    let storage = groups.first().and_then(|first| first.machines.get("storage")).cloned();
    let has_room = groups.len() <= 10 && groups.iter().all(|group| group.brokers <= 100);
    let (mut pools, mut names, mut first_id) = (Vec::new(), Vec::new(), 0);
    for (index, Group { name, brokers, mut machines }) in groups.into_iter().enumerate() {
        let longest = MAX_STATEFUL_SET_NAME.saturating_sub(cluster.len() + 1).clamp(3, 32);
        // Pods of a pool `broker` would be named as the brokers' Services are.
        let name = Some(label(name, longest)).filter(|name| !names.contains(name) && name != "broker");
        let name = name.unwrap_or_else(|| format!("p{index}"));
        for (field, value) in
            [("name", json!(name)), ("firstId", json!(first_id)), ("brokers", json!(brokers))]
        {
            set(Some(&mut machines), field, value);
        }
        first_id += if has_room { 100 } else { brokers };
        names.push(name);
        pools.push(machines);
    }
    json!({ "brokers": 0, "storage": storage, "pools": pools })
}

fn groups<'a>(kafka: &Object<'_>, pools: &[&Object<'a>], cluster: &str) -> Vec<Group<'a>> {
    let mut groups: Vec<Group<'a>> = Vec::new();
    for pool in pools {
        let spec = pool.field.get("spec");
        if !spec.get("roles").texts().contains(&"broker") {
            pool.field.leave("it has no brokers, and Milena needs no controllers");
            continue;
        }
        let room = i64::from(MAX_BROKERS) - groups.iter().map(|group| group.brokers).sum::<i64>();
        let Some(brokers) = spec.get("replicas").number(1..=room) else {
            pool.field.leave(format!("its replicas are no number from 1 to {room}"));
            continue;
        };
        pool.leave_metadata("a pool is no object of its own here");
        let machines = machines(spec, kafka.field.at("spec.kafka"), cluster);
        if let Some(alike) = groups.iter_mut().find(|group| group.machines == machines) {
            alike.brokers += brokers;
        } else if groups.len() < MAX_POOLS {
            groups.push(Group { name: pool.name, brokers, machines });
        } else {
            pool.field.leave(format!("a KafkaCluster has {MAX_POOLS} pools at most"));
        }
    }
    groups
}

/// What a pool does not say, the Kafka does.
fn machines(own: Field<'_>, kafka: Field<'_>, cluster: &str) -> Value {
    let either = |path: &str| own.at(path).or(kafka.at(path));
    let (template, container) = (either("template.pod"), either("template.kafkaContainer"));
    let mut pod = compact(json!({
        "labels": template.at("metadata.labels").text_map(),
        "annotations": template.at("metadata.annotations").text_map(),
        "containerSecurityContext": container.get("securityContext").json(),
        "volumeMounts": container.get("volumeMounts").json(),
    }));
    for name in POD_FIELDS {
        // The oldest versions have some of them beside the template.
        let field = template.get(name).or(kafka.get(name));
        let mut value = field.json();
        if select_our_pods(&mut value, (names::CLUSTER, cluster)) {
            field.remark("where it selects pods by Strimzi's labels, it selects Milena's brokers now");
        }
        set(Some(&mut pod), name, value);
    }
    let resources = either("resources");
    let resources = json!({ "requests": resources.get("requests").text_map(), "limits": resources.get("limits").text_map() });
    let storage = storage(own.get("storage")).unwrap_or_else(|| {
        own.get("storage")
            .or(own)
            .remark(format!("brokers get a persistent volume each, and {GUESSED_SIZE} is a guess"));
        json!({ "size": GUESSED_SIZE })
    });
    compact(json!({ "storage": storage, "resources": compact(resources), "pod": pod }))
}

/// Puts our label in the place of Strimzi's in selectors; whether there was one.
pub fn select_our_pods(value: &mut Value, label: (&str, &str)) -> bool {
    let mut found = false;
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| found |= select_our_pods(item, label)),
        Value::Object(fields) => {
            for (name, field) in fields {
                if name == "labelSelector" && field.to_string().contains("strimzi") {
                    *field = json!({ "matchLabels": { (label.0): label.1 } });
                    found = true;
                }
                found |= select_our_pods(field, label);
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
        beyond.leave(format!("a broker has {MAX_VOLUMES} volumes at most"));
    }
    let read = |volume: &Field<'_>| {
        volume.get("id").take();
        if volume.get("type").one_of(&["persistent-claim", "ephemeral"]) == Some("ephemeral") {
            volume.get("type").remark("volumes are persistent here");
        }
        let size = volume.get("size").or(volume.get("sizeLimit"));
        let bytes = size.text().map(|text| (text.to_owned(), bytes(text)));
        let size = bytes.and_then(|(text, bytes)| {
            bytes.or_else(|| size.refuse("a size such as 100Gi is expected here")).zip(Some(text))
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
        field.remark("the volumes of a broker are alike here: each is as the largest one");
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
