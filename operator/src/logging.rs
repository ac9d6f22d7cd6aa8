//! Logs: one line an event, by `tracing`.

use std::io::IsTerminal as _;

use milena_crds::names;
use milena_telemetry::levels;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::args::LogFormat;

/// Most lines that wait for standard error to take them; a slower reader misses the others.
const LINES: usize = 4096;

/// Begins logging to standard error, at the levels that `directives` names, until the answer is dropped. A thread of its
/// own waits for its reader, and no election.
///
/// # Errors
/// When the directives do not parse.
pub fn start(directives: &str, format: LogFormat) -> Result<WorkerGuard, ParseError> {
    let filter = levels::filter(levels::parse(directives)?);
    let lines = NonBlockingBuilder::default().buffered_lines_limit(LINES).thread_name("milena-log");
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

/// Logs as the annotation of the operator's Lease says, on top of `--log`.
pub fn follow_annotation(text: Option<&str>) {
    match text.filter(|text| !text.trim().is_empty()).map(levels::parse).transpose() {
        Ok(wanted) => {
            levels::change(|levels| *levels = wanted.unwrap_or_default());
            tracing::info!(levels = text, "log levels have changed");
        }
        Err(error) => tracing::warn!(text, %error, "the annotation {} changes nothing", names::LOG_LEVELS),
    }
}
