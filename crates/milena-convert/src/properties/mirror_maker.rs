//! Converts an `mm2.properties` file to one KafkaMirror per enabled replication flow.

use super::{CONNECT_NOT_NEEDED, TOPIC_NAMES_KEPT, list};
use crate::{
    Conversion,
    mirror::{Source, is_client_setting},
    objects::cluster_name,
    patterns,
    tree::Field,
};

pub(crate) fn convert<'a>(conversion: &mut Conversion<'a>, file: Field<'a>) {
    let aliases = list(file.get("clusters"));
    let mut flows: Vec<(&str, &str)> = Vec::new();
    for (name, enabled) in file.entries() {
        let Some((from, to)) = name.strip_suffix(".enabled").and_then(|flow| flow.split_once("->")) else {
            continue;
        };
        if !aliases.contains(&from) || !aliases.contains(&to) || enabled.flag() != Some(true) {
            continue;
        }
        if flows.iter().any(|(source, target)| *source == to || *target == from) {
            enabled.leave_out(
                "two-way and chained flows are not supported, because only one cluster accepts writes to a \
                 mirrored topic: to allow failback, set keepSourceInStep in the KafkaMirror",
            );
        } else if conversion.options.cluster.is_some() && flows.iter().any(|(_, target)| *target != to) {
            enabled.leave_out(
                "--cluster names the target cluster of the first replication flow, and this flow has a \
                 different target",
            );
        } else if add_mirror(conversion, file, from, to) {
            enabled.remark(TOPIC_NAMES_KEPT);
            flows.push((from, to));
        } else {
            enabled.leave_out(format!("{from}.bootstrap.servers is missing"));
        }
    }
    if flows.is_empty() {
        return file
            .leave_out("no enabled flow (such as A->B.enabled = true) has a source with bootstrap.servers");
    }
    for (name, field) in file.entries().into_iter().filter(|(_, field)| !field.is_taken()) {
        let is_of_target =
            flows.iter().any(|(_, to)| name.strip_prefix(to).is_some_and(|rest| rest.starts_with('.')));
        field.leave_out(if is_of_target {
            "not needed: the target cluster is the KafkaCluster that the KafkaMirror names in spec.cluster"
        } else {
            CONNECT_NOT_NEEDED
        });
    }
}

/// Adds the KafkaMirror for the replication flow `from->to`. Returns `false` if the source cluster has no
/// address.
fn add_mirror<'a>(conversion: &mut Conversion<'a>, file: Field<'a>, from: &str, to: &str) -> bool {
    // The key prefixes, in increasing precedence: global keys, the source cluster's keys, and its consumer
    // keys.
    let prefixes = [String::new(), format!("{from}."), format!("{from}.consumer.")];
    let of_prefix = |prefix: &String| {
        let own = file
            .entries()
            .into_iter()
            .filter_map(|(name, field)| Some((name.strip_prefix(prefix.as_str())?, field)));
        own.filter(|(name, _)| is_client_setting(name)).collect::<Vec<_>>()
    };
    let mut source = Source::default();
    source.take_client_settings(
        &prefixes.iter().flat_map(of_prefix).collect::<Vec<_>>(),
        conversion.options.read_file,
    );
    let address = conversion.source_at(source.address.clone()).address;
    let source = conversion.source_from_options(address.clone()).unwrap_or(Source { address, ..source });
    if source.address.is_empty() {
        return false;
    }
    let setting = |name: &str| file.get(&format!("{from}->{to}.{name}")).or(file.get(name));
    let lists = ["topics", "groups"].into_iter().filter_map(|kind| {
        let left_out = setting(&format!("{kind}.exclude")).or(setting(&format!("{kind}.blacklist")));
        Some((kind, patterns::convert(setting(kind), left_out)?))
    });
    let cluster = conversion.target(cluster_name(to), None);
    conversion.add_mirror(&from.to_ascii_lowercase(), &cluster, source, lists.collect());
    true
}
