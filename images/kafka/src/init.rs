//! The duties of PID 1. A container's first process inherits every orphan, such as the watchdog that
//! `timeout` leaves behind in each health check, and an orphan stays a zombie until its parent reaps it.
//!
//! The command runs as a child, because reaping in the same process would take the exit statuses of the
//! command's own children.

use std::process::{Command, ExitCode};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    CliResult,
    server::{StopSignals, launch::program},
};

/// Runs a script as a child, forwards stop signals and reaps all children until the script exits. Returns
/// the script's exit code.
pub(crate) async fn supervise(script: &str, words: &[String]) -> CliResult<ExitCode> {
    let mut stops = StopSignals::install()?;
    let mut exits =
        signal(SignalKind::child()).map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let child = Command::new(program("milena-kafka")).arg(script).args(words).spawn();
    let child = Pid::from_child(&child.map_err(|error| format!("{script} cannot be started: {error}"))?);
    loop {
        // One SIGCHLD can stand for several exits.
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == child {
                // Shells report death by a signal as 128 plus its number.
                let code = status.exit_status().or(status.terminating_signal().map(|number| 128 + number));
                return Ok(code
                    .and_then(|code| u8::try_from(code).ok())
                    .map_or(ExitCode::FAILURE, Into::into));
            }
        }
        tokio::select! {
            _ = exits.recv() => {}
            // If the child has just exited, the next iteration reaps it.
            () = stops.wait() => { let _ = kill_process(child, Signal::TERM); }
        }
    }
}
