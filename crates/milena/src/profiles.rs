//! The file of named profiles, and how a profile combines with flags.

use std::{
    collections::BTreeMap,
    env, fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::{CommandError, CommandResult, args::Connect};

/// The content of `profiles.yaml`.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Profiles {
    pub current: Option<String>,
    pub profiles: BTreeMap<String, Profile>,
}

/// Saved values of the [`Connect`] flags.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Profile {
    pub bootstrap_server: Option<String>,
    pub cluster: Option<String>,
    pub namespace: Option<String>,
    pub context: Option<String>,
    pub kubeconfig: Option<PathBuf>,
    pub command_config: Option<PathBuf>,
    pub properties: BTreeMap<String, String>,
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

fn path() -> Option<PathBuf> {
    let config = variable("XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(Path::new(&variable("HOME")?).join(".config")));
    Some(config?.join("milena/profiles.yaml"))
}

impl Profiles {
    /// Reads the file, if there is one.
    pub(crate) fn load() -> Result<Profiles, CommandError> {
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Profiles::default()) };
        let bytes = fs::read(&path).map_err(|error| CommandError::new(error).context(path.display()))?;
        let text = milena_text::yaml::decode(&bytes)
            .map_err(|error| CommandError::new(error).context(path.display()))?;
        serde_yaml::from_str(&text).map_err(|error| {
            // The error's own text can quote a password.
            let line = error.location().map_or(1, |location| location.line());
            CommandError::new(format!("{}:{line}: invalid YAML, or an unknown field", path.display()))
        })
    }

    /// Replaces the file atomically. Only its owner can read it, because properties can contain passwords.
    pub(crate) fn save(&self) -> CommandResult {
        let path = path().ok_or_else(|| CommandError::new("neither HOME nor XDG_CONFIG_HOME is set"))?;
        let write = || {
            let directory = path.with_file_name("");
            fs::create_dir_all(&directory)?;
            let file = NamedTempFile::new_in(directory)?;
            serde_yaml::to_writer(&file, self).map_err(io::Error::other)?;
            file.as_file().sync_all()?;
            file.persist(&path).map(drop).map_err(io::Error::from)
        };
        write().map_err(|error| CommandError::new(error).context(path.display()))
    }
}

/// Returns the error for a profile that does not exist.
pub(crate) fn unknown_profile(name: &str) -> CommandError {
    CommandError::new_with_advice(
        format!("there is no profile {name}"),
        "List the profiles with `milena profiles`.",
    )
}

/// Fills in the options that are not given as flags from the selected profile.
///
/// If something else selects a cluster, only `--profile` applies. That cluster would otherwise receive the
/// credentials of another.
pub(crate) fn apply(flags: &mut Connect) -> CommandResult {
    let names_brokers =
        |(name, _): &(String, String)| matches!(name.as_str(), "bootstrap.servers" | "metadata.broker.list");
    let has_target = flags.selects_kafka_cluster()
        || flags.bootstrap_server.is_some()
        || flags.command_config.is_some()
        || flags.properties.iter().any(names_brokers);
    let name = flags.profile.clone().or_else(|| variable("MILENA_PROFILE").filter(|_| !has_target));
    if name.is_none()
        && (has_target
            || variable("MILENA_BOOTSTRAP_SERVER").or_else(|| variable("MILENA_COMMAND_CONFIG")).is_some())
    {
        return Ok(());
    }
    let mut file = Profiles::load()?;
    let Some(name) = name.or(file.current) else { return Ok(()) };
    let profile = file.profiles.remove(&name).ok_or_else(|| unknown_profile(&name))?;
    flags.is_kubectl_plugin = false;
    if flags.bootstrap_server.is_none() {
        flags.bootstrap_server = profile.bootstrap_server.filter(|_| !flags.selects_kafka_cluster());
        flags.cluster = flags.cluster.take().or(profile.cluster);
        flags.namespace = flags.namespace.take().or(profile.namespace);
        flags.context = flags.context.take().or(profile.context);
        flags.kubeconfig = flags.kubeconfig.take().or(profile.kubeconfig);
    }
    flags.command_config = flags.command_config.take().or(profile.command_config);
    flags.properties.splice(0..0, profile.properties);
    flags.profile = Some(name);
    Ok(())
}
