//! The command line as a kubectl plugin, which kubectl runs for `kubectl milena`.

fn main() -> std::process::ExitCode {
    milena_cli::run()
}
