//! `milena`: a command line for Kafka clusters.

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
    /// It failed; with what helps, if something does.
    Failed {
        /// What happened.
        error: String,
        /// What to do.
        advice: Option<String>,
    },
    /// Nobody reads any more what it says (`milena … | head`), or the user said no.
    Quietly,
    /// What was looked at is not well, which has been said.
    Unwell,
}

/// What a command comes to.
pub(crate) type Done = Result<(), Stop>;

impl Stop {
    /// A failure that says it all.
    pub fn because(error: impl fmt::Display) -> Stop {
        Stop::Failed { error: error.to_string(), advice: None }
    }

    /// The same, with the line of the input at which it happened.
    pub fn at_line(self, number: u64) -> Stop {
        self.about(format_args!("line {number}"))
    }

    /// The same, with what it is about.
    pub fn about(self, what: impl fmt::Display) -> Stop {
        match self {
            Stop::Failed { error, advice } => Stop::Failed { error: format!("{what}: {error}"), advice },
            other => other,
        }
    }

    /// The same, and what one may want to know then.
    pub fn with_advice(self, advice: &str) -> Stop {
        match self {
            Stop::Failed { error, .. } => Stop::advise(error, advice),
            other => other,
        }
    }

    /// A failure, and what helps.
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

/// Does what the arguments of this process say.
pub fn run() -> ExitCode {
    let args: Args = parse_arguments(args::in_order(env::args_os().collect()));
    let mut out = Out::new(args.output, args.color, args.sort.clone());
    // One thread is enough: what takes time is the cluster.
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
