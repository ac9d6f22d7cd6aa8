//! `milena profiles`

use std::path::absolute;

use milena_admin::Config;
use serde::Serialize;

use crate::{
    CommandError, CommandResult,
    args::Connect,
    connect::read_properties,
    output::{Cell, Out, Table},
    profiles::{Profile, Profiles, unknown_profile},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  milena profiles set prod --context prod --cluster demo -n shop
  milena profiles set old -b kafka:9093 --command-config client.properties
  milena --profile old topics
  milena profiles use prod";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Save the cluster options of this command as a profile, replacing any profile of that name
    #[command(alias = "create")]
    Set {
        /// Name of the profile
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Use a profile for commands that select no cluster
    Use {
        /// Name of the profile
        name: String,
    },
    /// Stop using the current profile
    Unset,
    /// Delete a profile
    Delete {
        /// Name of the profile
        name: String,
    },
}

/// A profile without its properties, which can contain passwords.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ProfileRow {
    name: String,
    current: bool,
    bootstrap_server: Option<String>,
    context: Option<String>,
    namespace: Option<String>,
    cluster: Option<String>,
}

pub(crate) fn run(args: Args, flags: Connect, out: &mut Out) -> CommandResult {
    let mut file = Profiles::load()?;
    let message = match args.action {
        None => return list(file, out),
        Some(Action::Set { name }) => {
            file.profiles.insert(
                name.clone(),
                to_profile(Connect { profile: Some(name.clone()), is_kubectl_plugin: false, ..flags })?,
            );
            format!("profile/{name} saved")
        }
        Some(Action::Use { name } | Action::Delete { name }) if !file.profiles.contains_key(&name) => {
            return Err(unknown_profile(&name));
        }
        Some(Action::Use { name }) => format!("using profile/{}", file.current.insert(name)),
        Some(Action::Unset) => {
            file.current = None;
            "using no profile".to_owned()
        }
        Some(Action::Delete { name }) => {
            file.profiles.remove(&name);
            file.current.take_if(|current| *current == name);
            format!("profile/{name} deleted")
        }
    };
    file.save()?;
    Ok(out.message(&message)?)
}

fn to_profile(flags: Connect) -> Result<Profile, CommandError> {
    let properties = read_properties(&flags)?;
    if !flags.selects_kafka_cluster() && Config::from_properties(&properties)?.bootstrap.is_empty() {
        return Err(CommandError::new_with_advice(
            "a profile needs a cluster",
            "Add --bootstrap-server, --context or --cluster.",
        ));
    }
    let Connect {
        bootstrap_server,
        cluster,
        namespace,
        context,
        kubeconfig,
        command_config,
        mut properties,
        ..
    } = flags;
    // The profile must work in any directory.
    for (_, path) in
        properties.iter_mut().filter(|(name, path)| name.ends_with(".location") && path != "probe")
    {
        *path = absolute(&*path)?.display().to_string();
    }
    let (kubeconfig, command_config) =
        (kubeconfig.map(absolute).transpose()?, command_config.map(absolute).transpose()?);
    Ok(Profile {
        bootstrap_server,
        cluster,
        namespace,
        context,
        kubeconfig,
        command_config,
        properties: properties.into_iter().collect(),
    })
}

fn list(file: Profiles, out: &mut Out) -> CommandResult {
    let row = |(name, Profile { bootstrap_server, context, namespace, cluster, .. }): (String, Profile)| {
        ProfileRow {
            current: file.current.as_ref() == Some(&name),
            name,
            bootstrap_server,
            context,
            namespace,
            cluster,
        }
    };
    let rows: Vec<_> = file.profiles.into_iter().map(row).collect();
    let table = |rows: &[ProfileRow], _| {
        let mut table =
            Table::new(&["NAME", "CURRENT", "BOOTSTRAP SERVER", "CONTEXT", "NAMESPACE", "CLUSTER"]);
        for row in rows {
            let target = [&row.bootstrap_server, &row.context, &row.namespace, &row.cluster]
                .map(|text| Cell::maybe(text.clone()));
            table.row(
                [row.name.as_str().into(), if row.current { "*" } else { "" }.into()]
                    .into_iter()
                    .chain(target),
            );
        }
        table
    };
    Ok(out.show(&rows, |row| row.name.clone(), table)?)
}
