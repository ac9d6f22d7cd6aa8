//! Converts properties files of Kafka brokers and of MirrorMaker 2.

mod listeners;
mod mirror_maker;
mod server;

use std::path::Path;

use milena_crds::configs::broker_setting;

use crate::{Conversion, read::Document, tree::Field};

pub(crate) const CONNECT_NOT_NEEDED: &str =
    "not needed: a mirror runs inside the brokers and syncs topics, configs, ACLs and offsets";
pub(crate) const TOPIC_NAMES_KEPT: &str =
    "topics keep their names and offsets; names are not prefixed with the cluster alias";
/// Config keys that Milena does not support, but that identify a properties file as a broker's.
const BROKER_ONLY_KEYS: &[&str] =
    &["broker.id", "node.id", "process.roles", "log.dirs", "log.dir", "zookeeper.connect", "listeners"];
/// The `log.dirs` values of the sample files that Kafka ships.
const SAMPLE_LOG_DIRS: &[&str] = &["/tmp/kafka-logs", "/tmp/kraft-broker-logs", "/tmp/kraft-combined-logs"];

/// Converts all properties files. All broker files are assumed to belong to one cluster.
pub(crate) fn convert<'a>(conversion: &mut Conversion<'a>, documents: &[&'a Document<'_>]) {
    let mut brokers = Vec::new();
    for document in documents {
        let file = document.field();
        let has = |name: &str| file.get(name).is_given();
        let is_controller = file.get("process.roles").peek().is_some_and(|roles| !roles.contains("broker"));
        if has("clusters") {
            mirror_maker::convert(conversion, file);
        } else if has("bootstrap.servers") || has("metadata.broker.list") {
            file.leave_out("this is a client config: pass it with --command-config to use it for the mirror");
        } else if is_controller {
            file.leave_out("this is a controller config, and Milena has no controller nodes");
        } else if file
            .entries()
            .iter()
            .any(|(name, _)| BROKER_ONLY_KEYS.contains(name) || broker_setting(name).is_some())
        {
            brokers.push((Path::new(document.file), file));
        } else {
            file.leave_out(
                "this file contains neither Kubernetes resources nor a broker or MirrorMaker 2 config",
            );
        }
    }
    server::convert(conversion, &without_samples(brokers));
}

/// Drops the broker config files that look like the unedited samples in Kafka's `config` folder. The file
/// that most likely describes the cluster is always kept, and is returned first.
fn without_samples<'a>(mut files: Vec<(&Path, Field<'a>)>) -> Vec<Field<'a>> {
    files.sort_by_key(|(path, file)| {
        (is_sample(*file), !path.ends_with("server.properties"), path.components().count())
    });
    let Some(((path, first), others)) = files.split_first() else { return Vec::new() };
    let mut kept = vec![*first];
    for (_, file) in others {
        // Kafka's quickstart runs one broker from the unedited sample file, and the others from copies with a
        // suffix on `log.dirs`. So a file that looks like a sample describes a real broker if its `log.dirs`
        // is a prefix of the first file's. Keep it in that case.
        if is_sample(*file) && !log_dirs(*first).starts_with(log_dirs(*file)) {
            file.leave_out(format!("this looks like one of Kafka's sample files; using {}", path.display()));
        } else {
            kept.push(*file);
        }
    }
    kept
}

fn is_sample(file: Field<'_>) -> bool {
    SAMPLE_LOG_DIRS.contains(&log_dirs(file))
        && file.get("log.retention.hours").peek().is_none_or(|hours| hours == "168")
        && ["ms", "minutes", "bytes"]
            .iter()
            .all(|unit| !file.get(&format!("log.retention.{unit}")).is_given())
}

fn log_dirs(file: Field<'_>) -> &str {
    file.get("log.dirs").peek().unwrap_or_default()
}

/// Splits a comma-separated value.
fn list(field: Field<'_>) -> Vec<&str> {
    field.text().unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}
