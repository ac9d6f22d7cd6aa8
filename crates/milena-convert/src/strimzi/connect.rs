//! Strimzi's KafkaConnect and KafkaConnector. Groups, topics and the names of connectors stay, and with them all offsets.

mod kafka;

use serde_json::{Map, Value, json};

use super::Object;
use crate::{
    Conversion,
    objects::{SUFFIX, Target, compact, label, object_name, set},
    tree::Field,
};

/// Longest name of a KafkaConnect.
const MAX_NAME: usize = 44;
const MAX_VOLUME_NAME: usize = 63;
/// The image where Strimzi's operator has chosen one, and the version where it has chosen that, too.
const IMAGE: &str = "apache/kafka";
const VERSION: &str = "4.3.1";
/// The oldest Kafka Connect that the operator runs.
const OLDEST: (u32, u32) = (3, 9);
const LEVELS: [&str; 7] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL", "OFF"];
/// Strimzi's provider of Secrets, and the name under which workers have it without being told.
const SECRETS_CLASS: &str = "io.strimzi.kafka.KubernetesSecretConfigProvider";
const BUILT_IN_SECRETS: &str = "strimzisecrets";
/// The fields that name group and topics, each with the setting that did before `v1`, and Strimzi's default of then.
const STORAGE: [(&str, &str, &str); 4] = [
    ("groupId", "group.id", "connect-cluster"),
    ("configStorageTopic", "config.storage.topic", "connect-cluster-configs"),
    ("offsetStorageTopic", "offset.storage.topic", "connect-cluster-offsets"),
    ("statusStorageTopic", "status.storage.topic", "connect-cluster-status"),
];
/// Kafka's defaults, where the operator has others that would need rights or change what connectors see.
const AS_BEFORE: [(&str, &str); 2] =
    [("exactly.once.source.support", "disabled"), ("consumer.isolation.level", "read_uncommitted")];
/// How settings begin that Strimzi passes over: the operator would refuse them, or put them before the login that it sets up.
const OPERATORS_OWN: [&str; 7] =
    ["bootstrap.servers", "listeners", "rest.", "admin.listeners", "security.", "sasl.", "ssl."];
/// Those of them that Strimzi takes.
const OF_TLS: [&str; 4] =
    ["ssl.cipher.suites", "ssl.protocol", "ssl.enabled.protocols", "ssl.endpoint.identification.algorithm"];
const LEFT_OUT: [(&str, &str); 3] = [
    (
        "metrics metricsConfig jmxOptions",
        "spec.jvmOptions takes an agent that the image has, or JMX's options",
    ),
    ("tracing", "spec.jvmOptions takes an agent that the image has"),
    ("rack clientRackInitImage", "workers are not told their zone"),
];
const POD_FIELDS: [&str; 7] = [
    "affinity",
    "tolerations",
    "topologySpreadConstraints",
    "priorityClassName",
    "imagePullSecrets",
    "securityContext",
    "volumes",
];

/// Converts all of both kinds.
pub fn convert<'a>(conversion: &mut Conversion<'a>, connects: &[&Object<'a>], connectors: &[&Object<'a>]) {
    for connect in connects {
        let converted = convert_connect(conversion, connect);
        conversion.objects.extend(converted);
    }
    for connector in connectors {
        let connect = connector.kafka(connects).and_then(|place| connects.get(place)).copied();
        let converted = convert_connector(conversion, connector, connect);
        conversion.objects.extend(converted);
    }
}

/// Strimzi's pods and Services would have the names of ours.
fn connect_name(of_strimzi: &str) -> String {
    label(of_strimzi, MAX_NAME - SUFFIX.len()) + SUFFIX
}

fn convert_connect<'a>(conversion: &Conversion<'a>, connect: &Object<'a>) -> Option<Value> {
    let spec = connect.field.get("spec");
    let Some(address) = spec.get("bootstrapServers").text_up_to(4096) else {
        return connect.field.refuse("it has no spec.bootstrapServers");
    };
    let place = conversion.target(String::new(), connect.namespace);
    let mut config = worker_config(spec.get("config"), &secret_providers(Some(connect)), connect, &place);
    let name = connect_name(connect.name);
    let mut ours = kafka::convert(conversion, connect, address, &mut config);
    for (field, setting, usual) in STORAGE {
        let before = config.remove(setting).filter(|name| name.as_str().is_some_and(|name| !name.is_empty()));
        let given = spec.get(field).text_up_to(240).map(Value::from).or(before);
        set(Some(&mut ours), field, given.unwrap_or_else(|| usual.into()));
    }
    for (setting, value) in AS_BEFORE {
        config.entry(setting).or_insert_with(|| value.into());
    }
    let resources = spec.get("resources");
    let resources = json!({ "requests": resources.get("requests").text_map(), "limits": resources.get("limits").text_map() });
    for (field, value) in [
        ("image", image(connect).into()),
        ("replicas", spec.get("replicas").number(0..=1000).unwrap_or(3).into()),
        ("config", config.into()),
        ("plugins", plugins(spec.get("plugins")).into()),
        ("jvmOptions", jvm_options(spec.get("jvmOptions")).into()),
        ("loggers", loggers(spec.get("logging")).into()),
        ("resources", compact(resources)),
        ("pod", pod(spec, &name)),
    ] {
        set(Some(&mut ours), field, value);
    }
    for (names, why) in LEFT_OUT {
        names.split(' ').for_each(|name| spec.get(name).leave(why));
    }
    connect.field.remark(
        "group and topics stay, so that connectors go on where they were: stop Strimzi's workers before you apply it, and \
         where a mirror brings these topics, make its cut first",
    );
    Some(connect.with_metadata(place.object("KafkaConnect", &name, ours)))
}

fn image(connect: &Object<'_>) -> String {
    let spec = connect.field.get("spec");
    let (build, version) = (spec.get("build"), spec.get("version").text_up_to(64));
    let built = build.at("output.image").text_up_to(1024);
    build.leave("the operator builds no images: spec.image is the one that Strimzi has built; build the next one yourself");
    let named = built.or(spec.get("image").text_up_to(1024));
    if version.is_some_and(is_too_old) {
        let what = if named.is_some() { "put a newer image into spec.image" } else { "they get a newer one" };
        spec.get("version").remark(format!("workers need Kafka {}.{} or newer: {what}", OLDEST.0, OLDEST.1));
    }
    named.map(str::to_owned).unwrap_or_else(|| {
        let image = format!("{IMAGE}:{}", version.filter(|version| !is_too_old(version)).unwrap_or(VERSION));
        connect.field.remark(format!("it names no image: workers run {image}"));
        image
    })
}

fn is_too_old(version: &str) -> bool {
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_some_and(|version| version < OLDEST)
}

/// The names under which settings ask for keys of Secrets.
fn secret_providers<'a>(connect: Option<&Object<'a>>) -> Vec<&'a str> {
    let settings = connect.map(|connect| connect.field.at("spec.config").entries()).unwrap_or_default();
    let named = settings.into_iter().filter(|(_, class)| class.peek() == Some(SECRETS_CLASS));
    let named = named.filter_map(|(name, _)| name.strip_prefix("config.providers.")?.strip_suffix(".class"));
    named.chain([BUILT_IN_SECRETS]).collect()
}

fn worker_config(
    given: Field<'_>,
    providers: &[&str],
    connect: &Object<'_>,
    place: &Target<'_>,
) -> Map<String, Value> {
    for (name, field) in given.entries() {
        if OPERATORS_OWN.iter().any(|begin| name.starts_with(begin)) && !OF_TLS.contains(&name) {
            field.leave("the operator sets this itself");
        } else if name.starts_with("config.providers.")
            && field.peek().is_some_and(|class| class != SECRETS_CLASS && class.starts_with("io.strimzi."))
        {
            field.remark(
                "only Strimzi's images have this class, and the workers' ServiceAccount needs its rights",
            );
        }
    }
    let mut config = settings(given, providers, connect, place);
    // The operator hands Secrets to workers.
    for provider in providers {
        config.retain(|name, _| !name.starts_with(&format!("config.providers.{provider}.")));
    }
    if let Some(Value::String(listed)) = config.remove("config.providers") {
        let others: Vec<&str> =
            listed.split(',').map(str::trim).filter(|one| !providers.contains(one)).collect();
        config.extend((!others.is_empty()).then(|| ("config.providers".to_owned(), others.join(",").into())));
    }
    config
}

/// Settings as texts, with references to Secrets in our form.
fn settings(
    given: Field<'_>,
    providers: &[&str],
    object: &Object<'_>,
    place: &Target<'_>,
) -> Map<String, Value> {
    let one = |(name, field): (&str, Field<'_>)| {
        let mut text = field.setting()?;
        for provider in providers {
            text = text.replace(&format!("${{{provider}:"), "${secrets:");
        }
        if let Some(namespace) = object.namespace.or(place.namespace) {
            text = text.replace(&format!("${{secrets:{namespace}/"), "${secrets:");
        }
        if text.contains("${strimzi") {
            field.remark(
                "workers lack Strimzi's own providers: name Kafka's in config.providers of the KafkaConnect",
            );
        }
        Some((name.to_owned(), Value::from(text)))
    };
    given.entries().into_iter().filter_map(one).collect()
}

fn plugins(given: Field<'_>) -> Vec<Value> {
    let artifact = |field: Field<'_>| {
        let Some(reference) =
            field.get("type").one_of(&["image"]).and(field.get("reference").text_up_to(1024))
        else {
            return field.refuse("an artifact of type image with a reference is expected here");
        };
        let policy = field.get("pullPolicy").one_of(&["Always", "IfNotPresent", "Never"]);
        Some(compact(json!({ "type": "image", "reference": reference, "pullPolicy": policy })))
    };
    let plugin = |field: Field<'_>| {
        let artifacts: Vec<Value> = field.get("artifacts").items().into_iter().filter_map(artifact).collect();
        match field.get("name").text_up_to(63).filter(|_| !artifacts.is_empty()) {
            Some(name) => Some(json!({ "name": name, "artifacts": artifacts })),
            None => field.refuse("a name and artifacts are expected here"),
        }
    };
    given.items().into_iter().filter_map(plugin).collect()
}

fn jvm_options(given: Field<'_>) -> Vec<String> {
    let sizes =
        ["-Xms", "-Xmx"].into_iter().filter_map(|name| Some(format!("{name}{}", given.get(name).text()?)));
    let flags = given.get("-XX").entries().into_iter().filter_map(|(name, field)| {
        Some(match field.setting()?.as_str() {
            "true" => format!("-XX:+{name}"),
            "false" => format!("-XX:-{name}"),
            value => format!("-XX:{name}={value}"),
        })
    });
    let properties = given.get("javaSystemProperties").items().into_iter();
    let properties = properties
        .filter_map(|one| Some(format!("-D{}={}", one.get("name").text()?, one.get("value").setting()?)));
    let logs_garbage = given.get("gcLoggingEnabled").flag().unwrap_or(false);
    sizes.chain(flags).chain(properties).chain(logs_garbage.then(|| "-Xlog:gc".to_owned())).collect()
}

/// From the settings of Log4j 1 and 2.
fn loggers(logging: Field<'_>) -> Map<String, Value> {
    if logging.get("type").text() != Some("inline") {
        return logging.refuse("spec.loggers takes levels by logger, and no file").unwrap_or_default();
    }
    let given = logging.get("loggers");
    let one = |(name, field): (&str, Field<'_>)| {
        let logger = match name {
            "rootLogger.level" | "connect.root.logger.level" | "log4j.rootLogger" => "root",
            _ => match name.strip_prefix("log4j.logger.") {
                Some(logger) => logger,
                None => given.get(&format!("{}.name", name.strip_suffix(".level")?)).text()?,
            },
        };
        let level = field.text()?.split(',').next()?.trim();
        // Log4j lets a level name another setting.
        let other = level.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        let level = other.and_then(|other| given.get(other).text()).unwrap_or(level);
        if !LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level)) {
            return field.refuse(format!("one of {} is expected here", LEVELS.join(", ")));
        }
        Some((logger.to_owned(), Value::from(level)))
    };
    given.entries().into_iter().filter_map(one).collect()
}

fn pod(spec: Field<'_>, name: &str) -> Value {
    let (template, container) = (spec.at("template.pod"), spec.at("template.connectContainer"));
    let mut pod = compact(json!({
        "labels": template.at("metadata.labels").text_map(),
        "annotations": template.at("metadata.annotations").text_map(),
        "containerSecurityContext": container.get("securityContext").json(),
    }));
    for field in POD_FIELDS {
        let mut value = template.get(field).json();
        if super::brokers::select_our_pods(&mut value, (milena_crds::connect::CONNECT, name)) {
            template
                .get(field)
                .remark("where it selects pods by Strimzi's labels, it selects these workers now");
        }
        set(Some(&mut pod), field, value);
    }
    let list = |field: Field<'_>| field.items().into_iter().map(Field::json).collect::<Vec<_>>();
    let external = spec.get("externalConfiguration");
    let mut volumes = pod.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();
    let mut mounts = list(container.get("volumeMounts"));
    for volume in external.get("volumes").items() {
        let Some(name) = volume.get("name").text() else { continue };
        // Strimzi takes names that a volume cannot have.
        let (own, mut volume) = (label(name, MAX_VOLUME_NAME), volume.json());
        mounts.push(json!({ "name": own, "mountPath": format!("/opt/kafka/external-configuration/{name}") }));
        set(Some(&mut volume), "name", own.into());
        volumes.push(volume);
    }
    let env = [list(container.get("env")), list(external.get("env"))].concat();
    for (field, value) in [("env", env), ("volumes", volumes), ("volumeMounts", mounts)] {
        set(Some(&mut pod), field, value.into());
    }
    pod
}

fn convert_connector<'a>(
    conversion: &Conversion<'a>,
    connector: &Object<'a>,
    connect: Option<&Object<'a>>,
) -> Option<Value> {
    let spec = connector.field.get("spec");
    let Some(workers) = connector.cluster().or(connect.map(|connect| connect.name)) else {
        return connector.field.refuse("it has no label strimzi.io/cluster, which names its KafkaConnect");
    };
    let Some(class) = spec.get("class").text_up_to(1024) else {
        return connector.field.refuse("it has no spec.class");
    };
    let place = conversion.target(String::new(), connector.namespace);
    let was_paused = spec.get("pause").flag().unwrap_or(false).then_some("paused");
    let restart = spec.get("autoRestart");
    let most = i64::from(i32::MAX);
    for name in ["listOffsets", "alterOffsets"] {
        spec.get(name)
            .leave("status.offsets shows offsets, and the annotation milena.dev/alter-offsets changes them");
    }
    let ours = json!({
        "connect": connect_name(workers),
        "class": class,
        "version": spec.get("version").text_up_to(253),
        "tasksMax": spec.get("tasksMax").number(1..=most),
        "state": spec.get("state").one_of(&["running", "paused", "stopped"]).or(was_paused),
        "autoRestart": compact(json!({
            "enabled": restart.get("enabled").flag(),
            "maxRestarts": restart.get("maxRestarts").number(0..=most),
        })),
        "config": settings(spec.get("config"), &secret_providers(connect), connector, &place),
    });
    Some(connector.with_metadata(place.object("KafkaConnector", &object_name(connector.name), ours)))
}
