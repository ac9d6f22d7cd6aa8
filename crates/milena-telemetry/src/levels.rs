//! Per-module log levels: the startup levels, and overrides that are set at run time.

use std::collections::BTreeMap;

use parking_lot::Mutex;
pub use tracing::level_filters::LevelFilter;
use tracing_subscriber::{
    Registry,
    filter::{ParseError, Targets},
    reload,
};

/// Log levels by module path. A level also applies to submodules, and the empty path is the root.
pub type Levels = BTreeMap<String, LevelFilter>;

/// Modules that are silenced by default. The Kubernetes client logs every failed attempt, whereas its callers
/// log the outcome once.
const QUIET_MODULES: [&str; 2] = ["kube_client", "kube_runtime"];

/// The global filter. A process has one subscriber and therefore one filter.
static FILTER: Mutex<Option<Filter>> = Mutex::new(None);

struct Filter {
    startup: Levels,
    overrides: Levels,
    handle: reload::Handle<Targets, Registry>,
}

impl Filter {
    fn in_force(&self) -> Levels {
        self.startup.clone().into_iter().chain(self.overrides.clone()).collect()
    }
}

/// Parses a list of levels such as `info,milena_broker::api=debug`.
///
/// # Errors
/// Fails if a level is unknown.
pub fn parse(text: &str) -> Result<Levels, ParseError> {
    let targets: Targets = text.replace(char::is_whitespace, "").parse()?;
    let root = targets.default_level().map(|level| (String::new(), level));
    Ok(root.into_iter().chain(targets).collect())
}

/// Creates the `tracing` layer that filters this process's log events by level. The levels can be changed at
/// run time, yet a disabled log statement is as cheap as with a fixed filter.
pub fn filter(levels: Levels) -> reload::Layer<Targets, Registry> {
    let quiet = QUIET_MODULES.map(|module| (module.to_owned(), LevelFilter::OFF));
    let startup: Levels = quiet.into_iter().chain(levels).collect();
    let (layer, handle) = reload::Layer::new(startup.clone().into_iter().collect());
    *FILTER.lock() = Some(Filter { startup, overrides: Levels::new(), handle });
    layer
}

/// Edits the runtime overrides. A module whose override is removed returns to its startup level.
pub fn change(edit: impl FnOnce(&mut Levels)) {
    if let Some(filter) = FILTER.lock().as_mut() {
        edit(&mut filter.overrides);
        // This fails only if the subscriber has been dropped.
        let _ = filter.handle.reload(filter.in_force().into_iter().collect::<Targets>());
    }
}

/// Returns the effective log levels: the startup levels with the runtime overrides applied.
pub fn in_force() -> Levels {
    FILTER.lock().as_ref().map(Filter::in_force).unwrap_or_default()
}

/// Returns the level of `module`, or else of its nearest ancestor that has one.
pub fn level_of(levels: &Levels, module: &str) -> LevelFilter {
    levels
        .iter()
        .rfind(|(around, _)| module.starts_with(*around))
        .map_or(LevelFilter::OFF, |(_, level)| *level)
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::prelude::*;

    use super::*;

    #[test]
    fn module_level_can_be_overridden_and_reset() {
        tracing_subscriber::registry().with(filter(parse("info, a::quiet=off").unwrap())).init();
        let debugged = || {
            [
                enabled!(target: "a::b", Level::DEBUG),
                enabled!(target: "a::quiet", Level::DEBUG),
                enabled!(target: "c", Level::DEBUG),
            ]
        };
        assert_eq!(debugged(), [false; 3]);
        change(|levels| *levels = parse("a=debug").unwrap());
        assert_eq!(debugged(), [true, false, false]);
        let effective = ["a::b", "a::quiet", "c"].map(|module| level_of(&in_force(), module));
        assert_eq!(effective, [LevelFilter::DEBUG, LevelFilter::OFF, LevelFilter::INFO]);
        change(Levels::clear);
        assert_eq!(debugged(), [false; 3]);
        assert!(enabled!(target: "c", Level::INFO) && parse("a=loud").is_err());
    }
}
