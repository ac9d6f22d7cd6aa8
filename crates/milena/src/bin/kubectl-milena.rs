//! The command line as a kubectl plugin, which kubectl runs for `kubectl milena`.

fn main() -> std::process::ExitCode {
    milena_system::abort_on_panic();
    milena_cli::run()
}
