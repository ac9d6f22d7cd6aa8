//! Questions before data is deleted or moved.

use std::io::{self, BufRead as _, IsTerminal as _};

use crate::{Done, Stop, output::escape};

/// Asks whether to do what cannot be undone, unless that was answered on the command line.
pub fn confirm(yes: bool, question: &str) -> Done {
    if yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err(Stop::advise(question, "Nobody can be asked here: --yes does it."));
    }
    eprint!("{} [y/N] ", escape::lines(question));
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    eprintln!("Nothing was changed.");
    Err(Stop::Quietly)
}
