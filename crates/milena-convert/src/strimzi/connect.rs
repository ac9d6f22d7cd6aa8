//! Converts Strimzi's KafkaConnect and KafkaConnector. Group IDs, storage topics and connector names are
//! preserved, so all offsets stay valid.

mod kafka;

use serde_json::{Map, Value, json};

use super::Object;
use crate::{
    Conversion,
    objects::{SUFFIX, Target, compact, label, object_name, set},
    tree::Field,
};

/// Maximum length of a KafkaConnect name.
const MAX_NAME: usize = 44;
const MAX_VOLUME_NAME: usize = 63;
/// The image and version to use if the input relies on Strimzi's defaults.
const IMAGE: &str = "apache/kafka";
const VERSION: &str = "4.3.1";
/// The oldest Kafka Connect version that the operator supports.
const MIN_CONNECT_VERSION: (u32, u32) = (3, 9);
const LEVELS: [&str; 7] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL", "OFF"];
/// Strimzi's config provider for Secrets, and the name under which Strimzi registers it by default.
const SECRETS_CLASS: &str = "io.strimzi.kafka.KubernetesSecretConfigProvider";
const BUILT_IN_SECRETS: &str = "strimzisecrets";
/// The spec fields for the Connect group ID and storage topics. Each entry also has the worker config key
/// that held the value before Strimzi's `v1` API, and that key's default.
const STORAGE: [(&str, &str, &str); 4] = [
    ("groupId", "group.id", "connect-cluster"),
    ("configStorageTopic", "config.storage.topic", "connect-cluster-configs"),
    ("offsetStorageTopic", "offset.storage.topic", "connect-cluster-offsets"),
    ("statusStorageTopic", "status.storage.topic", "connect-cluster-status"),
];
/// Worker configs that the conversion explicitly sets to Kafka's defaults. The Milena operator has other
/// defaults for them, which would require more ACLs or change which records the connectors read.
const KAFKA_DEFAULTS: [(&str, &str); 2] =
    [("exactly.once.source.support", "disabled"), ("consumer.isolation.level", "read_uncommitted")];
/// Prefixes of the Connect worker config keys that the conversion drops. Strimzi ignores these keys, but the
/// Milena operator would reject them, or they would override the authentication that it sets up.
const RESERVED_PREFIXES: [&str; 7] =
    ["bootstrap.servers", "listeners", "rest.", "admin.listeners", "security.", "sasl.", "ssl."];
/// Exceptions to `RESERVED_PREFIXES` that Strimzi honors.
const ALLOWED_TLS_KEYS: [&str; 4] =
    ["ssl.cipher.suites", "ssl.protocol", "ssl.enabled.protocols", "ssl.endpoint.identification.algorithm"];
const LEFT_OUT: [(&str, &str); 3] = [
    (
        "metrics metricsConfig jmxOptions",
        "use spec.jvmOptions to enable JMX or an agent included in the image",
    ),
    ("tracing", "use spec.jvmOptions to enable an agent included in the image"),
    ("rack clientRackInitImage", "workers are not rack-aware"),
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

/// Converts all KafkaConnects and KafkaConnectors.
pub(crate) fn convert<'a>(
    conversion: &mut Conversion<'a>,
    connects: &[&Object<'a>],
    connectors: &[&Object<'a>],
) {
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

/// Returns the name for the Milena KafkaConnect: Strimzi's name with a suffix, so that pod and Service names
/// do not clash with Strimzi's.
fn connect_name(of_strimzi: &str) -> String {
    label(of_strimzi, MAX_NAME - SUFFIX.len()) + SUFFIX
}

fn convert_connect<'a>(conversion: &Conversion<'a>, connect: &Object<'a>) -> Option<Value> {
    let spec = connect.field.get("spec");
    let Some(address) = spec.get("bootstrapServers").text_up_to(4096) else {
        return connect.field.reject("spec.bootstrapServers is missing");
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
    for (setting, value) in KAFKA_DEFAULTS {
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
        names.split(' ').for_each(|name| spec.get(name).leave_out(why));
    }
    connect.field.remark(
        "the group ID and topics are preserved, so connectors resume at their offsets: stop Strimzi's workers before you \
         apply this, and if these topics are mirrored, complete the cutover first",
    );
    Some(connect.with_metadata(place.object("KafkaConnect", &name, ours)))
}

fn image(connect: &Object<'_>) -> String {
    let spec = connect.field.get("spec");
    let (build, version) = (spec.get("build"), spec.get("version").text_up_to(64));
    let built = build.at("output.image").text_up_to(1024);
    build.leave_out("the operator does not build images: spec.image is set to the image that Strimzi built; build future images yourself");
    let named = built.or(spec.get("image").text_up_to(1024));
    if version.is_some_and(is_too_old) {
        let what = if named.is_some() { "set spec.image to a newer image" } else { "using a newer version" };
        spec.get("version").remark(format!(
            "workers need Kafka {}.{} or newer: {what}",
            MIN_CONNECT_VERSION.0, MIN_CONNECT_VERSION.1
        ));
    }
    named.map(str::to_owned).unwrap_or_else(|| {
        let image = format!("{IMAGE}:{}", version.filter(|version| !is_too_old(version)).unwrap_or(VERSION));
        connect.field.remark(format!("no image is specified: using {image}"));
        image
    })
}

fn is_too_old(version: &str) -> bool {
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_some_and(|version| version < MIN_CONNECT_VERSION)
}

/// Returns the names of the config providers that read Secrets.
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
        if RESERVED_PREFIXES.iter().any(|begin| name.starts_with(begin)) && !ALLOWED_TLS_KEYS.contains(&name)
        {
            field.leave_out("managed by the operator");
        } else if name.starts_with("config.providers.")
            && field.peek().is_some_and(|class| class != SECRETS_CLASS && class.starts_with("io.strimzi."))
        {
            field.remark(
                "this config provider works only if the Connect workers run a Strimzi image and their \
                 ServiceAccount has the RBAC permissions that it needs",
            );
        }
    }
    let mut config = settings(given, providers, connect, place);
    // The Milena operator provides Secrets to the workers, so config providers that read Secrets are not
    // needed.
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

/// Converts config values to strings and rewrites Secret references to Milena's syntax.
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
                "Strimzi's config providers are not available: list Kafka's providers in the KafkaConnect's config.providers",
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
            return field.reject("expected an artifact of type image with a reference");
        };
        let policy = field.get("pullPolicy").one_of(&["Always", "IfNotPresent", "Never"]);
        Some(compact(json!({ "type": "image", "reference": reference, "pullPolicy": policy })))
    };
    let plugin = |field: Field<'_>| {
        let artifacts: Vec<Value> = field.get("artifacts").items().into_iter().filter_map(artifact).collect();
        match field.get("name").text_up_to(63).filter(|_| !artifacts.is_empty()) {
            Some(name) => Some(json!({ "name": name, "artifacts": artifacts })),
            None => field.reject("expected a name and artifacts"),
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

/// Extracts logger levels from inline Log4j 1 or Log4j 2 properties.
fn loggers(logging: Field<'_>) -> Map<String, Value> {
    if logging.get("type").text() != Some("inline") {
        return logging
            .reject("only inline logging is supported: set logger levels in spec.loggers")
            .unwrap_or_default();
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
        // In Log4j, a level can refer to another property.
        let other = level.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        let level = other.and_then(|other| given.get(other).text()).unwrap_or(level);
        if !LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level)) {
            return field.reject(format!("expected one of {}", LEVELS.join(", ")));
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
        if super::brokers::replace_strimzi_selectors(&mut value, (milena_crds::connect::CONNECT, name)) {
            template.get(field).remark("selectors that used Strimzi's labels now select these workers");
        }
        set(Some(&mut pod), field, value);
    }
    let list = |field: Field<'_>| field.items().into_iter().map(Field::json).collect::<Vec<_>>();
    let external = spec.get("externalConfiguration");
    let mut volumes = pod.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();
    let mut mounts = list(container.get("volumeMounts"));
    for volume in external.get("volumes").items() {
        let Some(name) = volume.get("name").text() else { continue };
        // Convert the name to a DNS label, because Strimzi accepts volume names here that Kubernetes would
        // reject. The mount path keeps the original name.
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
        return connector
            .field
            .reject("the strimzi.io/cluster label, which names the KafkaConnect, is missing");
    };
    let Some(class) = spec.get("class").text_up_to(1024) else {
        return connector.field.reject("spec.class is missing");
    };
    let place = conversion.target(String::new(), connector.namespace);
    let was_paused = spec.get("pause").flag().unwrap_or(false).then_some("paused");
    let restart = spec.get("autoRestart");
    let most = i64::from(i32::MAX);
    for name in ["listOffsets", "alterOffsets"] {
        spec.get(name).leave_out(
            "status.offsets shows offsets, and the annotation milena.dev/alter-offsets changes them",
        );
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
