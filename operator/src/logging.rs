//! Sets up logging with `tracing`, one line per event.

use std::io::IsTerminal as _;

use milena_crds::names;
use milena_telemetry::levels;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::args::LogFormat;

/// Maximum number of buffered lines. If stderr is read too slowly, further lines are dropped.
const MAX_BUFFERED_LINES: usize = 4096;

/// Logs to stderr at the levels in `directives` until the returned guard is dropped. A separate thread does
/// the writing, so that a slow reader never blocks an election.
///
/// # Errors
/// Fails if the directives cannot be parsed.
pub(crate) fn start(directives: &str, format: LogFormat) -> Result<WorkerGuard, ParseError> {
    let filter = levels::filter(levels::parse(directives)?);
    let lines =
        NonBlockingBuilder::default().buffered_lines_limit(MAX_BUFFERED_LINES).thread_name("milena-log");
    let (writer, until_dropped) = lines.finish(std::io::stderr());
    let subscriber = tracing_subscriber::registry().with(filter);
    let lines =
        tracing_subscriber::fmt::layer().with_ansi(std::io::stderr().is_terminal()).with_writer(writer);
    match format {
        LogFormat::Text => subscriber.with(lines).init(),
        LogFormat::Json => subscriber.with(lines.json().flatten_event(true).with_span_list(false)).init(),
    }
    Ok(until_dropped)
}

/// Applies the log levels from the `milena.dev/log-levels` annotation of the operator's Lease, on top of
/// those from `--log`.
pub(crate) fn follow_annotation(text: Option<&str>) {
    match text.filter(|text| !text.trim().is_empty()).map(levels::parse).transpose() {
        Ok(wanted) => {
            levels::change(|levels| *levels = wanted.unwrap_or_default());
            tracing::info!(levels = text, "log levels changed");
        }
        Err(error) => tracing::warn!(text, %error, "ignoring the invalid annotation {}", names::LOG_LEVELS),
    }
}
