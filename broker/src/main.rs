//! The `milena-broker` binary.

use std::{env, path::Path, process::ExitCode};

use milena_broker::{cli::Cli, logging, run};
use milena_node::memory;

#[global_allocator]
static HEAP: milena_system::Heap = milena_system::Heap;

fn main() -> ExitCode {
    milena_system::abort_on_panic();
    // If this binary was invoked as `milena`, run the CLI. The container images ship one binary for both the
    // broker and the CLI, because the two share most of their code.
    let program = env::args_os().next().unwrap_or_default();
    if ["milena", "kubectl-milena"].iter().any(|name| Path::new(&program).ends_with(name)) {
        return milena_cli::run();
    }
    // `cargo run` builds only this binary, so the startup banner suggests this form.
    if env::args_os().nth(1).is_some_and(|word| word == "cli") {
        return milena_cli::run_with(["milena".into()].into_iter().chain(env::args_os().skip(2)).collect());
    }
    milena_system::limit_malloc_arenas();
    let cli = milena_admin::user_input::parse_arguments::<Cli>(env::args_os()).with_log_dirs();
    memory::respect_limit(cli.memory_limit, cli.expected_brokers());
    let done = logging::start(&cli).and_then(|_until_it_ends| run::run(cli));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("milena-broker: {message}");
            ExitCode::FAILURE
        }
    }
}
