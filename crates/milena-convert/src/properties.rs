//! Converts properties files of Kafka brokers and of MirrorMaker 2.

mod listeners;
mod mirror_maker;
mod server;

use milena_crds::settings::broker_setting;

use crate::{Conversion, tree::Field};

pub const NO_CONNECT: &str =
    "not needed: a mirror runs inside the brokers and syncs topics, configs, ACLs and offsets";
pub const SAME_NAMES: &str =
    "topics keep their names and offsets; names are not prefixed with the cluster alias";
/// Config keys that identify a broker's file although they are not Milena configs.
const BROKER_ONLY_KEYS: &[&str] =
    &["broker.id", "node.id", "process.roles", "log.dirs", "log.dir", "zookeeper.connect", "listeners"];

/// Converts all properties files. All broker files are assumed to belong to one cluster.
pub fn convert<'a>(conversion: &mut Conversion<'a>, files: &[Field<'a>]) {
    let mut brokers = Vec::new();
    for file in files.iter().copied() {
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
            brokers.push(file);
        } else {
            file.leave_out(
                "this file contains neither Kubernetes resources nor a broker or MirrorMaker 2 config",
            );
        }
    }
    server::convert(conversion, &brokers);
}

/// Splits a comma-separated value.
fn list(field: Field<'_>) -> Vec<&str> {
    field.text().unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}
