//! Shell completion scripts, which also complete topic and group names from the cluster.

use std::{ffi::OsString, time::Duration};

use clap::{CommandFactory as _, FromArgMatches as _};
use clap_complete::{Shell, generate};
use tokio::time::timeout;

use crate::{
    CommandResult,
    args::{Args, Connect, normalize_order},
    connect::connect,
    output::{Out, escape},
};

/// Maximum time that an unresponsive cluster can block the shell.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(5);
/// Placeholder for the word at the cursor. It is valid for every argument that takes a name.
const CURSOR_WORD: &str = "topic/\u{1}";

/// Returns the completion script for `shell`.
pub(crate) fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    generate(shell, &mut Args::command(), "milena", &mut script);
    let script = String::from_utf8_lossy(&script);
    match shell {
        Shell::Bash => format!("{script}{}", include_str!("completions/names.bash")),
        Shell::Fish => format!("{script}{}", include_str!("completions/names.fish")),
        Shell::Zsh => format!("{}{}", include_str!("completions/names.zsh"), zsh_with_names(&script)),
        _ => script.into_owned(),
    }
}

/// Edits clap's zsh script so that it completes topic and group names before it runs its own completions.
fn zsh_with_names(script: &str) -> String {
    script.trim_start_matches("#compdef milena").replacen(
        "_milena() {\n",
        "_milena() {\n    _milena_names\n",
        1,
    )
}

/// Prints the topic or group names that can complete the command line `typed`. The names come from the
/// cluster that the flags in `typed` select.
pub(crate) async fn write_names(shell: Shell, typed: Vec<OsString>, out: &mut Out) -> CommandResult {
    let mut words = normalize_order(typed);
    words.push(CURSOR_WORD.into());
    let Ok(matches) = Args::command().ignore_errors(true).try_get_matches_from(words) else { return Ok(()) };
    let Ok(mut cluster) = Connect::from_arg_matches(&matches) else { return Ok(()) };
    crate::profiles::apply(&mut cluster)?;
    // For zsh, print the subcommands too. Clap's zsh script does not complete them at a position that also
    // accepts a topic or group name, such as after `milena topics`.
    if let (Shell::Zsh, Some((command, inner))) = (shell, matches.subcommand())
        && inner.subcommand().is_none()
    {
        let all = Args::command();
        for action in all.find_subcommand(command).into_iter().flat_map(clap::Command::get_subcommands) {
            out.message(action.get_name())?;
        }
    }
    let mut innermost = &matches;
    while let Some((_, inner)) = innermost.subcommand() {
        innermost = inner;
    }
    let is_at_cursor = |id: &&str| {
        innermost
            .try_get_raw(id)
            .ok()
            .flatten()
            .is_some_and(|mut words| words.any(|word| word == CURSOR_WORD))
    };
    let (before_topics, before_groups) =
        match ["topic", "topics", "group", "groups", "of"].into_iter().find(is_at_cursor) {
            Some("topic" | "topics") => (Some(""), None),
            Some("group" | "groups") => (None, Some("")),
            Some(_) if matches.subcommand_name() == Some("configs") => (Some("topic/"), Some("group/")),
            _ => return Ok(()),
        };
    let write = async {
        let (cluster, mut names) = (connect(&cluster).await?, Vec::new());
        if let Some(prefix) = before_topics {
            let topics = cluster.topics().await?.into_iter().filter(|topic| !topic.internal);
            names.extend(topics.map(|topic| format!("{prefix}{}", topic.name)));
        }
        if let Some(prefix) = before_groups {
            names.extend(cluster.groups().await?.into_iter().map(|group| format!("{prefix}{}", group.name)));
        }
        names.iter().try_for_each(|name| Ok(out.message(&escape::line(name))?))
    };
    timeout(COMPLETION_TIMEOUT, write).await.unwrap_or(Ok(()))
}
