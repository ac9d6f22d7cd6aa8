//! Collects `-X` options from before and after each subcommand.

use std::{ffi::OsString, iter};

use clap::{Arg, Command, CommandFactory as _};

use super::Args;

const ID: &str = "properties";

/// Returns every client property in `words`, in order.
///
/// For a global option, clap keeps only the values of the innermost subcommand that has any. This function
/// therefore gives each subcommand its own option.
pub(crate) fn collect_properties(words: &[OsString]) -> Result<Vec<(String, String)>, clap::Error> {
    let mut option = Arg::new(ID);
    let command = Args::command().mut_arg(ID, |global| {
        option = global.global(false);
        option.clone()
    });
    let matches = add_to_subcommands(command, &option).try_get_matches_from(words)?;
    let levels = iter::successors(Some(&matches), |level| Some(level.subcommand()?.1));
    Ok(levels.filter_map(|level| level.get_many::<(String, String)>(ID)).flatten().cloned().collect())
}

fn add_to_subcommands(command: Command, option: &Arg) -> Command {
    command.mut_subcommands(|subcommand| add_to_subcommands(subcommand.arg(option), option))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_of_all_levels_are_kept_in_order() {
        let line = "milena -X a=1 topics --property=b=2 describe -Xa=3 -- -Xc=4";
        let found = collect_properties(&line.split(' ').map(Into::into).collect::<Vec<_>>()).unwrap();
        let found: Vec<_> = found.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(found, ["a=1", "b=2", "a=3"]);
    }
}
