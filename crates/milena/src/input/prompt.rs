//! Confirmation prompts for destructive commands.

use std::io::{self, BufRead as _, IsTerminal as _};

use crate::{CommandError, CommandResult, output::escape};

/// Asks the user to confirm an irreversible action, unless `--yes` was given.
pub fn confirm(yes: bool, question: &str) -> CommandResult {
    if yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err(CommandError::new_with_advice(
            question,
            "Standard input is not a terminal. Pass --yes to confirm.",
        ));
    }
    eprint!("{} [y/N] ", escape::lines(question));
    let mut response = String::new();
    io::stdin().lock().read_line(&mut response)?;
    if ["y", "yes"].contains(&response.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    eprintln!("Nothing was changed.");
    Err(CommandError::QuietExit)
}

/// Prints the warnings, even with `--yes`, and asks for confirmation if there are any. A script is only
/// warned, because released scripts change configs without `--yes`.
pub fn confirm_lower_durability(yes: bool, warnings: &[String]) -> CommandResult {
    print_warnings(warnings);
    confirm(yes || warnings.is_empty() || !io::stdin().is_terminal(), "This lowers durability. Continue?")
}

/// Prints warnings to standard error.
pub fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("warning: {}", escape::line(warning));
    }
}
