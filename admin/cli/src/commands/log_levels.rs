//! `milena log-levels`

use std::collections::BTreeMap;

use milena_admin::{Cluster, Resource};
use serde::Serialize;

use crate::{
    Done,
    args::pair,
    output::{Cell, Out, Table},
};

pub const EXAMPLES: &str = "\
Examples:
  milena log-levels                                  the level of each module, on every broker
  milena log-levels --broker 1 milena_broker.api=debug
  milena log-levels root=warn                        all modules without a level of their own
  milena log-levels --unset milena_broker.api

A level holds until its broker starts again.";

/// The levels by Kafka's names.
const LOG_LEVELS: [&str; 7] = ["OFF", "FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Modules and their new levels: error, warn, info, debug or trace
    #[arg(value_name = "MODULE=LEVEL", value_parser = module_level)]
    levels: Vec<(String, String)>,
    /// Only these brokers; else all that run
    #[arg(long, value_name = "N", value_delimiter = ',')]
    broker: Vec<i32>,
    /// A module that is to lose its own level
    #[arg(long, value_name = "MODULE")]
    unset: Vec<String>,
}

#[derive(Serialize)]
struct ModuleLevel {
    broker: i32,
    module: String,
    level: Option<String>,
}

fn module_level(text: &str) -> Result<(String, String), String> {
    let (module, level) = pair(text).map_err(|_| "MODULE=LEVEL is expected, such as root=debug")?;
    let level = LOG_LEVELS.iter().find(|known| known.eq_ignore_ascii_case(level.trim()));
    Ok((module, (*level.ok_or("a level is error, warn, info, debug or trace")?).to_owned()))
}

pub async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> Done {
    let brokers = match args.broker.is_empty() {
        true => cluster.brokers().await?.iter().map(|broker| broker.id).collect(),
        false => args.broker,
    };
    let set = args.levels.into_iter().map(|(module, level)| (module, Some(level)));
    let changes: BTreeMap<_, _> = set.chain(args.unset.into_iter().map(|module| (module, None))).collect();
    if changes.is_empty() {
        return list(brokers, cluster, out).await;
    }
    for levels in brokers.into_iter().map(Resource::LogLevels) {
        cluster.change_settings(&levels, &changes).await?;
        out.say(&format!("{levels} changed"))?;
    }
    Ok(())
}

async fn list(brokers: Vec<i32>, cluster: &Cluster, out: &mut Out) -> Done {
    let mut levels = Vec::new();
    for broker in brokers {
        let settings = cluster.settings(&[Resource::LogLevels(broker)], None).await?.into_values().flatten();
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
