//! Sets up logging: one line per event on stderr, with an optional separate audit log.

use std::{fs::OpenOptions, io, io::IsTerminal, path::Path};

use milena_node::audit::TARGET;
use milena_telemetry::levels;
use tracing::Subscriber;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::{
    Layer, filter::filter_fn, fmt, layer::SubscriberExt, registry::LookupSpan, util::SubscriberInitExt,
};

use crate::cli::{Cli, LogFormat};

/// Maximum number of buffered lines. Further lines are dropped if the reader is too slow.
const LINES: usize = 4096;

/// Starts logging, which lasts until the returned guards are dropped.
///
/// `--log` is a level, or levels by module as in `info,milena_broker::api=debug`. The audit log is on at
/// every level, unless `audit=off` is given. A dedicated thread writes the lines, so a busy disk or a full
/// pipe never blocks clients.
///
/// # Errors
/// The levels are invalid, or the audit log cannot be opened.
pub fn start(cli: &Cli) -> Result<Vec<WorkerGuard>, String> {
    let (levels, format) = (&cli.log, cli.log_format);
    let levels = levels::parse(&format!("{TARGET}=info,{levels}"))
        .map_err(|error| format!("--log {levels}: {error}; allowed: error, warn, info, debug, trace"))?;
    let (errors, until_dropped) = writer(io::stderr());
    let (audit_log, audit_guard) = match &cli.audit_log {
        None => (errors.clone(), None),
        Some(path) => {
            let (audit_log, until_dropped) = open(path)?;
            (audit_log, Some(until_dropped))
        }
    };
    let colours = io::stderr().is_terminal();
    let all = lines(errors, format, false, colours).with_filter(filter_fn(|event| event.target() != TARGET));
    let audit_log = lines(audit_log, format, true, colours && cli.audit_log.is_none())
        .with_filter(filter_fn(|event| event.target() == TARGET));
    tracing_subscriber::registry().with(levels::filter(levels)).with(all.and_then(audit_log)).init();
    Ok([until_dropped].into_iter().chain(audit_guard).collect())
}

fn writer(to: impl io::Write + Send + 'static) -> (NonBlocking, WorkerGuard) {
    NonBlockingBuilder::default().buffered_lines_limit(LINES).thread_name("milena-log").finish(to)
}

fn open(path: &Path) -> Result<(NonBlocking, WorkerGuard), String> {
    if path == Path::new("-") {
        return Ok(writer(io::stdout()));
    }
    let file = OpenOptions::new().append(true).create(true).open(path);
    file.map(writer).map_err(|error| format!("--audit-log {}: {error}", path.display()))
}

/// Builds a formatting layer. Audit lines include their target in text format too, because collectors filter
/// on it.
fn lines<S>(
    to: NonBlocking,
    format: LogFormat,
    has_target: bool,
    has_colours: bool,
) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let lines = fmt::layer().with_writer(to).with_ansi(has_colours);
    match format {
        LogFormat::Text => lines.with_target(has_target).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    }
}
