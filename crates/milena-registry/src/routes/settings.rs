//! Routes for config and mode. A `scope` is a subject or a context.

use serde_json::{Value, json};

use super::{Access, Handler, Outcome};
use crate::{
    config::{Config, LEVEL, LEVEL_IN_UPDATES, Mode},
    contract::without_empty,
    error::{Error, Result},
    record::Key,
    request::text,
    subject::{ALL_CONTEXTS, check_name, covers, is_context},
};

impl Handler<'_> {
    /// Returns the config that is set on the subject or context `scope` itself, with the effective
    /// compatibility level filled in. The registry as a whole always has a config.
    fn own_config(&self, scope: &str) -> Option<Config> {
        let own = self.registry.subject(scope).and_then(|subject| subject.config.clone());
        let mut config = own.or_else(|| is_top(scope).then(Config::default))?;
        config.0.insert(LEVEL.to_owned(), self.registry.config_for(scope).level().name().into());
        Some(config)
    }

    pub(super) fn config(&self, scope: &str) -> Result<Outcome> {
        self.require(Access::Read, scope)?;
        let config = match self.request.flag("defaultToGlobal") {
            true => self.registry.config_for(scope),
            false => {
                self.own_config(scope).ok_or_else(|| not_set(Error::NO_CONFIG, scope, "compatibility"))?
            }
        };
        Ok(Outcome::json(config.0))
    }

    pub(super) fn set_config(&self, scope: &str) -> Result<Outcome> {
        check_name(scope)?;
        self.require(Access::Configure, scope)?;
        let body = &self.request.body;
        let old = self.registry.subject(scope).and_then(|subject| subject.config.as_ref());
        let config = old.cloned().unwrap_or_default().updated(body)?;
        if body.is_null() {
            return Err(Error::new(
                Error::INVALID_LEVEL,
                r#"Specify the compatibility level, as in {"compatibility": "FULL"}"#,
            ));
        }
        self.require_writable(scope)?;
        let mut stored = config.0.clone();
        stored.insert("subject".to_owned(), scope.into());
        let record = (old != Some(&config)).then(|| Key::Config(scope).with(without_empty(stored.into())));
        let mut described = config.0;
        if let Some(level) = described.remove(LEVEL) {
            described.insert(LEVEL_IN_UPDATES.to_owned(), level);
        }
        Ok(Outcome::json(described).after(record.into_iter().collect()))
    }

    pub(super) fn delete_config(&self, scope: &str) -> Result<Outcome> {
        self.require(Access::Configure, scope)?;
        let config = self.own_config(scope).ok_or_else(|| Error::no_subject(scope))?;
        self.require_writable(scope)?;
        Ok(Outcome::json(config.0).after(self.registry.tombstones(Key::Config(scope))))
    }

    fn own_mode(&self, scope: &str) -> Option<Mode> {
        self.registry.subject(scope).and_then(|subject| subject.mode).or(is_top(scope).then(Mode::default))
    }

    pub(super) fn mode(&self, scope: &str) -> Result<Outcome> {
        self.require(Access::Read, scope)?;
        let mode = match self.request.flag("defaultToGlobal") {
            true => self.registry.mode_for(scope),
            false => self.own_mode(scope).ok_or_else(|| not_set(Error::NO_MODE, scope, "mode"))?,
        };
        Ok(Outcome::json(json!({"mode": mode.name()})))
    }

    pub(super) fn set_mode(&self, scope: &str) -> Result<Outcome> {
        check_name(scope)?;
        self.require(Access::Configure, scope)?;
        let invalid = || {
            Error::new(
                Error::INVALID_MODE,
                "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.",
            )
        };
        let body = &self.request.body;
        if body.get("mode").is_some_and(Value::is_null) {
            return Ok(Outcome::json(json!({})).after(self.registry.tombstones(Key::Mode(scope))));
        }
        let mode = text(body, "mode")?.and_then(Mode::from_name).ok_or_else(invalid)?;
        let mut records = Vec::new();
        if mode == Mode::Import {
            // Import mode requires permission on the whole registry, because an import chooses schema IDs,
            // which all subjects share.
            self.require(Access::Configure, "")?;
            if self.registry.mode_for(scope) != Mode::Import && !self.request.flag("force") {
                let versions: Vec<_> = self.registry.versions_in(scope).collect();
                if versions.iter().any(|version| !version.is_deleted) {
                    let message = "Cannot import since found existing subjects; use ?force=true to import alongside them";
                    return Err(Error::new(Error::NOT_PERMITTED, message));
                }
                for version in &versions {
                    self.require_unreferenced(version, &|other| !covers(scope, &other.subject))?;
                }
                records = self.registry.hard_delete(&versions);
            }
        }
        records.push(Key::Mode(scope).with(without_empty(json!({"subject": scope, "mode": mode.name()}))));
        Ok(Outcome::json(json!({"mode": mode.name()})).after(records))
    }

    pub(super) fn delete_mode(&self, scope: &str) -> Result<Outcome> {
        self.require(Access::Configure, scope)?;
        let (mode, is_recursive) =
            (self.own_mode(scope), self.request.flag("recursive") && is_context(scope));
        if mode.is_none() && !is_recursive {
            return Err(Error::no_subject(scope));
        }
        let is_meant = |name: &str| name == scope || (is_recursive && covers(scope, name));
        let set = self
            .registry
            .subjects_from("")
            .filter(|(name, subject)| subject.mode.is_some() && is_meant(name));
        let records = set.flat_map(|(name, _)| self.registry.tombstones(Key::Mode(name))).collect();
        Ok(Outcome::json(without_empty(json!({"mode": mode.map(Mode::name)}))).after(records))
    }
}

fn is_top(scope: &str) -> bool {
    scope.is_empty() || scope == ALL_CONTEXTS
}

fn not_set(code: u32, subject: &str, what: &str) -> Error {
    Error::new(code, format!("Subject '{subject}' does not have subject-level {what} configured"))
}
