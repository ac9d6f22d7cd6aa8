//! `milena`, a command-line client for Apache Kafka and Milena clusters.
//!
//! [`run`] parses the arguments (`args`), connects (`connect`, `kubernetes`), and calls a module in
//! `commands`. The Kafka operations are in `milena-admin`. Commands print through `output::Out`, and end
//! early by returning a `Stop`.
//!
//! Invariants:
//!
//! - Results go to standard output. Errors, warnings and progress go to standard error.
//! - Scripts depend on the fields of `-o json` and `-o yaml`, and on released command and flag names. A
//!   renamed command or flag keeps its old name as a hidden alias.
//! - Text from the cluster is escaped before it reaches a terminal.

mod advice;
mod args;
mod commands;
mod completions;
mod connect;
mod input;
#[cfg_attr(not(feature = "kubernetes"), path = "no_kubernetes.rs")]
mod kubernetes;
mod output;
#[cfg(test)]
mod reference;

use std::{env, fmt, io, process::ExitCode};

use milena_admin::typed::parse_arguments;

use args::Args;
use output::{Out, escape};

/// Why a command ends early.
pub(crate) enum Stop {
    /// The command failed.
    Failed {
        /// The error message.
        error: String,
        /// A hint about what to do next.
        advice: Option<String>,
    },
    /// Standard output was closed (`milena … | head`), or the user declined a prompt. The exit code is 0.
    Quietly,
    /// A check failed, and its findings are already printed. The exit code is 1.
    Unwell,
}

/// The result of a command.
pub(crate) type Done = Result<(), Stop>;

impl Stop {
    /// Creates a failure without a hint.
    pub fn because(error: impl fmt::Display) -> Stop {
        Stop::Failed { error: error.to_string(), advice: None }
    }

    /// Prefixes the error with an input line number.
    pub fn at_line(self, number: u64) -> Stop {
        self.about(format_args!("line {number}"))
    }

    /// Prefixes the error with the object that it concerns.
    pub fn about(self, what: impl fmt::Display) -> Stop {
        match self {
            Stop::Failed { error, advice } => Stop::Failed { error: format!("{what}: {error}"), advice },
            other => other,
        }
    }

    /// Replaces the hint.
    pub fn with_advice(self, advice: &str) -> Stop {
        match self {
            Stop::Failed { error, .. } => Stop::advise(error, advice),
            other => other,
        }
    }

    /// Creates a failure with a hint.
    pub fn advise(error: impl fmt::Display, advice: impl fmt::Display) -> Stop {
        Stop::Failed { error: error.to_string(), advice: Some(advice.to_string()) }
    }
}

impl From<milena_admin::Error> for Stop {
    fn from(error: milena_admin::Error) -> Stop {
        Stop::Failed { advice: advice::on(&error), error: error.to_string() }
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Stop::Quietly,
            _ => Stop::because(error),
        }
    }
}

/// Runs the command in the process's arguments, and returns the exit code.
pub fn run() -> ExitCode {
    let args: Args = parse_arguments(args::in_order(env::args_os().collect()));
    let mut out = Out::new(args.output, args.color, args.sort.clone());
    // One thread is enough, because commands mostly wait for the cluster.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = match runtime {
        Ok(runtime) => runtime.block_on(commands::run(args, &mut out)),
        Err(error) => Err(error.into()),
    };
    match done.and_then(|()| Ok(out.flush()?)) {
        Ok(()) | Err(Stop::Quietly) => ExitCode::SUCCESS,
        Err(Stop::Unwell) => {
            let _ = out.flush();
            ExitCode::FAILURE
        }
        Err(Stop::Failed { error, advice }) => {
            let _ = out.flush();
            eprintln!("error: {}", escape::lines(&error));
            if let Some(advice) = advice {
                eprintln!("{}", escape::lines(&advice));
            }
            ExitCode::FAILURE
        }
    }
}
