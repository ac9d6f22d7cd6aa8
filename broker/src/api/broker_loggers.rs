//! Dynamic log levels (KIP-412), which last until the process exits. A logger's name is a module path with
//! dots, because `kafka-configs.sh` does not accept colons.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError, messages::describe_configs_response::DescribeConfigsResourceResult, protocol::StrBytes,
};
use milena_control::{ConfigChanges, Refusal};
use milena_telemetry::levels::{self, LevelFilter};

const ROOT_LOGGER: &str = "root";
/// Kafka's DYNAMIC_BROKER_LOGGER_CONFIG.
const LOGGER_SOURCE: i8 = 6;

/// The loggers that DescribeConfigs lists. `kafka-configs.sh` accepts only these; other clients can also name
/// their submodules.
const LOGGERS: &[&str] = &[
    "kube_client",
    "kube_runtime",
    "milena_archive",
    "milena_archive_io",
    "milena_broker",
    "milena_broker::api",
    "milena_broker::connections",
    "milena_broker::disks",
    "milena_broker::fetch",
    "milena_broker::authentication",
    "milena_broker::run",
    "milena_broker::zookeeper",
    "milena_control",
    "milena_coordinators_io",
    "milena_mirror_io",
    "milena_net",
    "milena_node",
    "milena_peers",
    "milena_replicas",
    "milena_standalone",
    "milena_storage",
    "rustls",
];

/// Kafka's names for log levels.
const LEVEL_NAMES: [(&str, LevelFilter); 7] = [
    ("TRACE", LevelFilter::TRACE),
    ("DEBUG", LevelFilter::DEBUG),
    ("INFO", LevelFilter::INFO),
    ("WARN", LevelFilter::WARN),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::OFF),
    ("OFF", LevelFilter::OFF),
];

/// Returns every logger with its level.
pub(crate) fn describe() -> Vec<DescribeConfigsResourceResult> {
    let in_force = levels::in_force();
    let named = in_force.keys().map(String::as_str).filter(|module| is_known(module));
    let modules: BTreeSet<&str> = named.chain(LOGGERS.iter().copied()).chain([""]).collect();
    let described = modules.into_iter().map(|module| {
        let name = if module.is_empty() { ROOT_LOGGER.to_owned() } else { module.replace("::", ".") };
        let level = levels::level_of(&in_force, module).to_string().to_uppercase();
        DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_string(name))
            .with_value(Some(StrBytes::from_string(level)))
            .with_config_source(LOGGER_SOURCE)
    });
    described.collect()
}

/// Sets all of the levels, or none if one is invalid. A logger without a value returns to its level from
/// `--log`.
///
/// # Errors
/// INVALID_CONFIG for an unknown logger or level.
pub(crate) fn alter(changes: &ConfigChanges, validate_only: bool) -> Result<(), Refusal> {
    let mut checked = Vec::new();
    for (logger, level) in changes {
        checked.push((module_of(logger)?, level.as_deref().map(level_named).transpose()?));
    }
    if !validate_only {
        levels::change(|levels| {
            for (module, level) in checked {
                match level {
                    Some(level) => levels.insert(module, level),
                    None => levels.remove(&module),
                };
            }
        });
    }
    Ok(())
}

/// Returns whether clients may set this module's log level. The audit log is deliberately excluded, so that
/// no client can turn it off.
fn is_known(module: &str) -> bool {
    module.split("::").next().is_some_and(|outermost| LOGGERS.contains(&outermost))
}

fn module_of(logger: &str) -> Result<String, Refusal> {
    match logger.replace('.', "::") {
        module if module == ROOT_LOGGER => Ok(String::new()),
        module if is_known(&module) => Ok(module),
        _ => {
            let known = LOGGERS.join(", ").replace("::", ".");
            let message = format!("Logger {logger} does not exist! Known loggers: {ROOT_LOGGER}, {known}.");
            Err(Refusal::new(ResponseError::InvalidConfig, message))
        }
    }
}

fn level_named(name: &str) -> Result<LevelFilter, Refusal> {
    let found = LEVEL_NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim()));
    found.map(|(_, level)| *level).ok_or_else(|| {
        let known = LEVEL_NAMES.map(|(name, _)| name).join(", ");
        Refusal::new(
            ResponseError::InvalidConfig,
            format!("'{name}' is not a log level. Use one of: {known}."),
        )
    })
}
