//! `milena log-levels`

use std::collections::BTreeMap;

use milena_admin::{Cluster, ConfigResource};
use serde::Serialize;

use crate::{
    CommandResult,
    args::{Connect, pair},
    kubernetes::{api_server, operator},
    output::{Cell, Out, Table},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  milena log-levels                                  list the levels on every broker
  milena log-levels --broker 1 milena_broker.api=debug
  milena log-levels root=warn                        set the default for all modules
  milena log-levels --unset milena_broker.api
  milena log-levels --operator milena_operator.cluster=debug

A broker keeps a level until it restarts. The operator keeps a level until you unset it.";

/// The log levels, as Kafka names them.
const LOG_LEVELS: [&str; 7] = ["OFF", "FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// New level for a module: error, warn, info, debug or trace
    #[arg(value_name = "MODULE=LEVEL", value_parser = module_level)]
    levels: Vec<(String, String)>,
    /// Brokers to show or change [default: all running brokers]
    #[arg(long, value_name = "N", value_delimiter = ',')]
    broker: Vec<i32>,
    /// Remove the level that was set for this module, so that the module inherits its level again
    #[arg(long, value_name = "MODULE")]
    unset: Vec<String>,
    /// Show or change the operator's levels instead of the brokers'
    #[arg(long, conflicts_with = "broker")]
    pub operator: bool,
}

impl Args {
    /// Returns the new level of each module, or `None` for a module to unset.
    fn changes(&self) -> BTreeMap<String, Option<String>> {
        let set = self.levels.iter().cloned().map(|(module, level)| (module, Some(level)));
        set.chain(self.unset.iter().map(|module| (module.clone(), None))).collect()
    }
}

#[derive(Serialize)]
struct ModuleLevel {
    broker: i32,
    module: String,
    level: Option<String>,
}

fn module_level(text: &str) -> Result<(String, String), String> {
    let (module, level) = pair(text).map_err(|_| "expected MODULE=LEVEL, such as root=debug")?;
    let level = LOG_LEVELS.iter().find(|known| known.eq_ignore_ascii_case(level.trim()));
    Ok((module, (*level.ok_or("the level must be error, warn, info, debug or trace")?).to_owned()))
}

pub(crate) async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let changes = args.changes();
    let brokers = match args.broker.is_empty() {
        true => cluster.brokers().await?.iter().map(|broker| broker.id).collect(),
        false => args.broker,
    };
    if changes.is_empty() {
        return list(brokers, cluster, out).await;
    }
    for levels in brokers.into_iter().map(ConfigResource::LogLevels) {
        cluster.change_settings(&levels, &changes).await?;
        out.message(&format!("{levels} changed"))?;
    }
    Ok(())
}

/// Changes the operator's log levels, and prints those that override its startup levels.
pub(crate) async fn run_for_operator(args: &Args, connect: &Connect, out: &mut Out) -> CommandResult {
    let levels =
        operator::change_levels(&api_server(connect)?, connect.namespace.as_deref(), args.changes()).await?;
    let levels: Vec<(String, String)> = levels.into_iter().collect();
    let table = |levels: &[(String, String)], _| {
        let mut table = Table::new(&["MODULE", "LEVEL"]);
        for (module, level) in levels {
            table.row([module.into(), level.into()]);
        }
        table
    };
    Ok(out.show(&levels, |(module, _)| module.clone(), table)?)
}

async fn list(brokers: Vec<i32>, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let mut levels = Vec::new();
    for broker in brokers {
        let settings =
            cluster.settings(&[ConfigResource::LogLevels(broker)], None).await?.into_values().flatten();
        levels.extend(settings.map(|setting| ModuleLevel {
            broker,
            module: setting.name,
            level: setting.value,
        }));
    }
    let table = |levels: &[ModuleLevel], _| {
        let mut table = Table::new(&[">BROKER", "MODULE", "LEVEL"]);
        for ModuleLevel { broker, module, level } in levels {
            table.row([broker.into(), module.into(), Cell::maybe(level.as_ref())]);
        }
        table
    };
    Ok(out.show(&levels, |level| level.module.clone(), table)?)
}
