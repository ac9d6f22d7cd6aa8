//! `milena`, a command-line client for Apache Kafka and Milena clusters.

use std::process::ExitCode;

fn main() -> ExitCode {
    milena_system::abort_on_panic();
    milena_cli::run()
}
