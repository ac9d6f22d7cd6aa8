//! `milena`: a command line for Kafka clusters.

use std::process::ExitCode;

fn main() -> ExitCode {
    milena_cli::run()
}
