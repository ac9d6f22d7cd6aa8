//! Files of properties: those of Kafka's brokers, and those of MirrorMaker 2.

mod listeners;
mod mirror_maker;
mod server;

use milena_crds::settings::broker_setting;

use crate::{Conversion, tree::Field};

pub const NO_CONNECT: &str =
    "a mirror runs in the brokers, and keeps topics, settings, rights and offsets in step itself";
pub const SAME_NAMES: &str = "topics keep their names and offsets, and no alias is put before a name";
/// Settings that only a broker's file has, and that are none of Milena's.
const OF_BROKERS: &[&str] =
    &["broker.id", "node.id", "process.roles", "log.dirs", "log.dir", "zookeeper.connect", "listeners"];

/// Converts all files. Those of brokers are those of one cluster.
pub fn convert<'a>(conversion: &mut Conversion<'a>, files: &[Field<'a>]) {
    let mut brokers = Vec::new();
    for file in files.iter().copied() {
        let has = |name: &str| file.get(name).is_given();
        let is_controller = file.get("process.roles").peek().is_some_and(|roles| !roles.contains("broker"));
        if has("clusters") {
            mirror_maker::convert(conversion, file);
        } else if has("bootstrap.servers") || has("metadata.broker.list") {
            file.leave("these are a client's settings: with --command-config the mirror logs in by them");
        } else if is_controller {
            file.leave("these are a controller's settings, and Milena needs no controllers");
        } else if file
            .entries()
            .iter()
            .any(|(name, _)| OF_BROKERS.contains(name) || broker_setting(name).is_some())
        {
            brokers.push(file);
        } else {
            file.leave(
                "this file has neither objects of Kubernetes, nor settings of a broker or of MirrorMaker 2",
            );
        }
    }
    server::convert(conversion, &brokers);
}

/// The items of a setting with commas between them.
fn list(field: Field<'_>) -> Vec<&str> {
    field.text().unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}
