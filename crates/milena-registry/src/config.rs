//! Config and mode of a subject or a context.

use milena_schemas::Level;
use serde_json::{Map, Value};

use crate::{
    contract::{check_rules, read_metadata, read_rules},
    error::{Error, Result},
    request::{boolean, field, text},
};

/// Field name of the compatibility level in `_schemas` and in GET responses. PUT uses [`LEVEL_IN_UPDATES`].
pub(crate) const LEVEL: &str = "compatibilityLevel";
/// Field name of the compatibility level in a PUT request and its response.
pub(crate) const LEVEL_IN_UPDATES: &str = "compatibility";

#[derive(Clone, Copy)]
enum Kind {
    Level,
    Policy,
    Text,
    Flag,
    Metadata,
    Rules,
}

/// Fields that a PUT request may set.
const FIELDS: [(&str, Kind); 13] = [
    (LEVEL_IN_UPDATES, Kind::Level),
    ("compatibilityPolicy", Kind::Policy),
    ("compatibilityGroup", Kind::Text),
    ("alias", Kind::Text),
    ("aliasForDeks", Kind::Text),
    ("normalize", Kind::Flag),
    ("validateFields", Kind::Flag),
    ("validateNewSchemas", Kind::Flag),
    ("validateRules", Kind::Flag),
    ("defaultMetadata", Kind::Metadata),
    ("overrideMetadata", Kind::Metadata),
    ("defaultRuleSet", Kind::Rules),
    ("overrideRuleSet", Kind::Rules),
];

/// The fields of a CONFIG record in `_schemas`, including fields that only a newer registry supports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Config(pub Map<String, Value>);

impl Config {
    /// Reads the config from a record's value.
    pub(crate) fn read(value: &Value) -> Config {
        let mut fields = value.as_object().cloned().unwrap_or_default();
        fields
            .retain(|name, value| !value.is_null() && !matches!(name.as_str(), "subject" | "offset" | "ts"));
        Config(fields)
    }

    /// Applies a PUT body. An absent field is kept, and a null field is removed.
    pub(crate) fn updated(mut self, body: &Value) -> Result<Config> {
        // Also accept the field `compatibilityLevel`. GET responses use that name, and clients may send such
        // a response back in a PUT.
        if let Some(given) = field(body, LEVEL).filter(|_| body.get(LEVEL_IN_UPDATES).is_none()) {
            self.0.insert(LEVEL.to_owned(), read_field(body, LEVEL, given, Kind::Level)?);
        }
        for (name, kind) in FIELDS.into_iter().filter(|(name, _)| body.get(name).is_some()) {
            let stored = if name == LEVEL_IN_UPDATES { LEVEL } else { name };
            match field(body, name) {
                Some(given) => self.0.insert(stored.to_owned(), read_field(body, name, given, kind)?),
                None => self.0.remove(stored),
            };
        }
        Ok(self)
    }

    /// Returns the compatibility level, or BACKWARD if it is not set.
    pub(crate) fn level(&self) -> Level {
        self.text(LEVEL).and_then(Level::from_name).unwrap_or_default()
    }

    /// Returns whether the config adds metadata or rules to new versions.
    pub(crate) fn has_defaults_or_overrides(&self) -> bool {
        FIELDS
            .iter()
            .any(|(name, kind)| matches!(kind, Kind::Metadata | Kind::Rules) && self.0.contains_key(*name))
    }

    /// Returns a string field, unless it is empty.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    /// Returns a boolean field.
    pub(crate) fn flag(&self, name: &str) -> Option<bool> {
        self.0.get(name)?.as_bool()
    }
}

fn read_field(body: &Value, name: &str, given: &Value, kind: Kind) -> Result<Value> {
    Ok(match kind {
        Kind::Level => given.as_str().and_then(Level::from_name).ok_or_else(invalid_level)?.name().into(),
        Kind::Policy => match given.as_str().map(str::to_ascii_uppercase) {
            Some(policy) if policy == "STRICT" || policy == "LENIENT" => policy.into(),
            _ => {
                return Err(Error::new(
                    Error::INVALID_LEVEL,
                    "compatibilityPolicy must be STRICT or LENIENT",
                ));
            }
        },
        Kind::Text => text(body, name)?.into(),
        Kind::Flag => boolean(body, name)?.into(),
        Kind::Metadata => read_metadata(given)?,
        Kind::Rules => {
            let rules = read_rules(given)?;
            check_rules(&rules)?;
            rules
        }
    })
}

fn invalid_level() -> Error {
    let message = "Invalid compatibility level. Valid values are none, backward, forward, full, \
                   backward_transitive, forward_transitive, and full_transitive";
    Error::new(Error::INVALID_LEVEL, message)
}

/// The mode of a subject or context, which decides what changes it accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Accepts all changes.
    #[default]
    ReadWrite,
    /// Rejects all changes.
    ReadOnly,
    /// Rejects all changes in a context, regardless of the modes of its subjects.
    ReadOnlyOverride,
    /// Accepts schemas with IDs that the client chooses.
    Import,
}

impl Mode {
    /// Returns the mode's name in `_schemas` and in the REST API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Mode::ReadWrite => "READWRITE",
            Mode::ReadOnly => "READONLY",
            Mode::ReadOnlyOverride => "READONLY_OVERRIDE",
            Mode::Import => "IMPORT",
        }
    }

    /// Parses a mode name, ignoring case.
    pub(crate) fn from_name(name: &str) -> Option<Mode> {
        let all = [Mode::ReadWrite, Mode::ReadOnly, Mode::ReadOnlyOverride, Mode::Import];
        all.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name))
    }
}
