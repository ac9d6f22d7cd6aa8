//! Derives the number of brokers and their configuration from the command line and the KafkaCluster.

use std::sync::Arc;

use milena_config::Values;
use milena_crds::configs::{Config, check_broker_config};
use milena_standalone::Standalone;
use tracing::warn;

use super::{
    data_dirs::ClusterData,
    identity::NewIds,
    previous_start::{PreviousStart, config_to_remember},
};
use crate::cli::Cli;

/// Validates the broker configs of `--config`.
pub(crate) fn from_command_line(cli: &Cli) -> Result<Config, String> {
    let given: Config =
        cli.config.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
    check_broker_config(&given).map_err(|error| format!("--config: {error}"))?;
    Ok(given)
}

/// The brokers of this start.
pub(crate) struct BrokerPlan {
    pub ids: Vec<i32>,
    /// The configuration that the brokers share.
    values: Values,
    to_remember: Config,
}

impl BrokerPlan {
    /// Stores the plan, and returns the brokers' configuration. Call this once all ports are bound, so that
    /// the flags of a failed start do not become the next start's defaults.
    pub(crate) fn commit(self, standalone: &Standalone) -> Result<Arc<Values>, String> {
        // A broker with a full disk must still start.
        if let Err(error) = standalone.remember_config(&self.to_remember) {
            warn!(%error, "cannot store the startup config; pass the same --config flags at the next start");
        }
        let brokers = i32::try_from(self.ids.len()).unwrap_or(i32::MAX);
        standalone.set_brokers(brokers, self.values.all().clone()).map_err(|error| error.to_string())?;
        Ok(Arc::new(self.values))
    }
}

/// Decides which brokers run, and with which configuration.
pub(crate) fn configure_brokers(
    cli: &mut Cli,
    data: &ClusterData,
    new_ids: &NewIds,
    given: &Config,
) -> Result<BrokerPlan, String> {
    let standalone = &data.standalone;
    let previous = PreviousStart::read(cli, data);
    let brokers = number_of_brokers(cli, standalone, new_ids.named_brokers(), &previous)?;
    let ids = new_ids.of_brokers(&previous.ids, brokers)?;
    previous.check_brokers(&ids)?;
    standalone.set_broker_ids(&ids);
    if cli.racks.is_empty() {
        cli.racks = previous.racks(&ids);
    }
    check_racks(cli, brokers)?;
    // The bucket is never implied, because the directory lacks its endpoint and may be a copy.
    if cli.archive.object_storage.is_none() && data.main_path.join("object-storage").exists() {
        warn!(
            "the data directory has used a bucket; without --object-storage, backups stop and tiered records are unavailable"
        );
    }
    // Ignore `spec.objectStorage`. The manifest may have been written for a cluster in Kubernetes, and a
    // standalone broker must not write to that cluster's bucket.
    if standalone.cluster().spec.object_storage.is_some() && cli.archive.object_storage.is_none() {
        warn!(
            "spec.objectStorage, restoreFrom and copyOf are ignored in standalone mode; use --object-storage instead"
        );
    }
    if let (None, Some(requested)) = (cli.zookeeper_listen, &standalone.cluster().spec.zookeeper) {
        cli.zookeeper_listen = Some((cli.listen.ip(), requested.port).into());
    }
    if cli.zookeeper_listen.is_some() && standalone.cluster().spec.authorization.is_some() {
        return Err("--zookeeper-listen (or spec.zookeeper) cannot be combined with spec.authorization of the KafkaCluster: \
                    ZooKeeper clients do not authenticate"
            .to_owned());
    }
    let given = previous.with_retention(given, &standalone.cluster().spec.config);
    let values = settings(cli, standalone, &Values::lenient(&given).0)?;
    Ok(BrokerPlan { to_remember: config_to_remember(&given, &ids, &cli.racks), ids, values })
}

/// Returns the number of brokers to run. `--brokers` takes precedence, then the KafkaCluster's
/// `spec.brokers`, then `named`, which is the number of IDs listed in `--config node.id`, then the previous start.
fn number_of_brokers(
    cli: &Cli,
    standalone: &Standalone,
    named: Option<i32>,
    previous: &PreviousStart,
) -> Result<i32, String> {
    let wanted = standalone.cluster().spec.brokers;
    match cli.brokers.map(i32::from) {
        Some(given) if standalone.is_applied() && given != wanted => Err(format!(
            "--brokers {given} contradicts spec.brokers {wanted} of KafkaCluster '{}'; leave one of them out",
            standalone.cluster().metadata.name.unwrap_or_default()
        )),
        Some(given) => Ok(given),
        None if standalone.is_applied() => Ok(wanted.max(1)),
        None => Ok(named.unwrap_or_else(|| previous.brokers(wanted))),
    }
}

fn check_racks(cli: &Cli, brokers: i32) -> Result<(), String> {
    match cli.racks.len() {
        0 | 1 => Ok(()),
        racks if i32::try_from(racks) == Ok(brokers) => Ok(()),
        racks => Err(format!(
            "--config broker.rack={} names {racks} racks, and there are {brokers} broker(s); give either one \
             rack for all brokers or one rack per broker",
            cli.racks.join(",")
        )),
    }
}

/// Config defaults for standalone mode. A new consumer group rebalances at once instead of waiting for more
/// members.
const STANDALONE_DEFAULTS: [(&str, &str); 1] = [("group.initial.rebalance.delay.ms", "0")];

/// Returns the KafkaCluster's configuration, overridden by the command line.
fn settings(cli: &Cli, standalone: &Standalone, given: &Values) -> Result<Values, String> {
    let mut defaults: Config =
        STANDALONE_DEFAULTS.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
    // Allow changes through the web console by default only if it listens on a loopback address, so that
    // other machines cannot reach it.
    if cli.http_listen.is_none_or(|address| address.ip().is_loopback()) {
        defaults.insert("milena.page.changes".to_owned(), "true".into());
    }
    let defaults = Values::new(defaults).map_err(|error| error.to_string())?;
    let cluster =
        Values::new(standalone.cluster().spec.config).map_err(|error| format!("KafkaCluster: {error}"))?;
    Ok(defaults.with(&cluster).with(given))
}
