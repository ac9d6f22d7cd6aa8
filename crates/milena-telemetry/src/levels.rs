//! What this process logs, by module: the levels of its start, and on top of them those that were set since.

use std::collections::BTreeMap;

use parking_lot::Mutex;
pub use tracing::level_filters::LevelFilter;
use tracing_subscriber::{
    Registry,
    filter::{ParseError, Targets},
    reload,
};

/// Levels by path of a module, which hold for the modules in it, too. The empty path is the root.
pub type Levels = BTreeMap<String, LevelFilter>;

/// Pairs of a logger name that users may configure and the path of the module that it stands for.
pub type Aliases = &'static [(&'static str, &'static str)];

/// The client of the API server tells every failed attempt; its caller says what matters of it, once.
const QUIET_MODULES: [&str; 2] = ["kube_client", "kube_runtime"];

/// A process has one subscriber, and so one filter.
static FILTER: Mutex<Option<Filter>> = Mutex::new(None);

struct Filter {
    at_start: Levels,
    set_since: Levels,
    aliases: Aliases,
    handle: reload::Handle<Targets, Registry>,
}

impl Filter {
    fn in_force(&self) -> Levels {
        let [at_start, set_since] =
            [&self.at_start, &self.set_since].map(|levels| expand(levels, self.aliases));
        at_start.into_iter().chain(set_since).collect()
    }
}

/// Returns `given` plus the same levels for the modules that its entries name through an alias.
pub fn expand(given: &Levels, aliases: Aliases) -> Levels {
    let mut levels = Levels::new();
    for (module, level) in given.iter().filter(|(module, _)| !module.is_empty()) {
        for (alias, path) in aliases {
            let inner = module.strip_prefix(alias).or(alias.starts_with(module).then_some(""));
            levels.extend(inner.map(|inner| (format!("{path}{inner}"), *level)));
        }
    }
    levels.extend(given.clone());
    levels
}

/// Reads levels as in `info,milena_broker::api=debug`.
///
/// # Errors
/// A level is not known.
pub fn parse(text: &str) -> Result<Levels, ParseError> {
    let targets: Targets = text.replace(char::is_whitespace, "").parse()?;
    let root = targets.default_level().map(|level| (String::new(), level));
    Ok(root.into_iter().chain(targets).collect())
}

/// The filter for this process's subscriber. An event that is not wanted costs no more than with one that cannot change.
pub fn filter(levels: Levels) -> reload::Layer<Targets, Registry> {
    filter_with_aliases(levels, &[])
}

/// Like [`filter`], but a level that is set for an alias, now or later, also applies to the module behind it.
pub fn filter_with_aliases(levels: Levels, aliases: Aliases) -> reload::Layer<Targets, Registry> {
    let quiet = QUIET_MODULES.map(|module| (module.to_owned(), LevelFilter::OFF));
    let at_start: Levels = quiet.into_iter().chain(levels).collect();
    let (layer, handle) = reload::Layer::new(expand(&at_start, aliases).into_iter().collect());
    *FILTER.lock() = Some(Filter { at_start, set_since: Levels::new(), aliases, handle });
    layer
}

/// Changes the levels that were set since the start. A module that is taken out has the level of the start again.
pub fn change(edit: impl FnOnce(&mut Levels)) {
    if let Some(filter) = FILTER.lock().as_mut() {
        edit(&mut filter.set_since);
        // Fails only where the subscriber is gone.
        let _ = filter.handle.reload(filter.in_force().into_iter().collect::<Targets>());
    }
}

/// The levels that count now.
pub fn in_force() -> Levels {
    FILTER.lock().as_ref().map(Filter::in_force).unwrap_or_default()
}

/// The level of a module: its own, or that of the nearest one around it.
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
    fn one_module_changes_and_goes_back() {
        tracing_subscriber::registry()
            .with(filter_with_aliases(parse("info, a::quiet=off").unwrap(), &[("a::old", "new")]))
            .init();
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
        assert!(enabled!(target: "new::inner", Level::DEBUG));
        let shown = ["a::b", "a::quiet", "c"].map(|module| level_of(&in_force(), module));
        assert_eq!(shown, [LevelFilter::DEBUG, LevelFilter::OFF, LevelFilter::INFO]);
        change(Levels::clear);
        assert_eq!(debugged(), [false; 3]);
        assert!(enabled!(target: "c", Level::INFO) && parse("a=loud").is_err());
    }
}
