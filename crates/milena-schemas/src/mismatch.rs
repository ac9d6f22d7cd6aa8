//! Errors for values that do not match their schema.

use crate::Error;
use crate::json::Json;
use crate::limits::shorten;

pub(crate) struct Mismatch {
    /// The location of the mismatch in the value, such as `.items[0].price`. Segments are prepended as the
    /// error propagates.
    path: String,
    problem: String,
}

impl Mismatch {
    pub(crate) fn new(problem: String) -> Self {
        Self { path: String::new(), problem }
    }

    pub(crate) fn expected(what: &str, found: &Json) -> Self {
        let found = match found {
            Json::Array(_) => "an array".to_owned(),
            Json::Object(_) => "an object".to_owned(),
            Json::String(text) => format!("{:?}", shorten(text, 60)),
            Json::Number(text) => shorten(text, 60),
            Json::Null | Json::Bool(_) => found.to_line(),
        };
        Self::new(format!("expected {what}, found {found}"))
    }

    pub(crate) fn unknown_field<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Self {
        Self::new(format!("the schema has no such field; it has {}", list(known))).in_field(name)
    }

    pub(crate) fn missing_field(name: &str) -> Self {
        Self::new("this field is required".to_owned()).in_field(name)
    }

    pub(crate) fn in_field(mut self, name: &str) -> Self {
        self.path = format!(".{}{}", shorten(name, 100), self.path);
        self
    }

    pub(crate) fn in_item(mut self, index: usize) -> Self {
        self.path = format!("[{index}]{}", self.path);
        self
    }

    /// Returns how deeply the mismatch is nested in the value. If no branch of a union matches, the branch
    /// with the deepest mismatch is probably the one that the user intended.
    pub(crate) fn depth(&self) -> usize {
        self.path.matches(['.', '[']).count()
    }
}

impl From<Error> for Mismatch {
    fn from(error: Error) -> Self {
        Self::new(error.0)
    }
}

impl From<Mismatch> for Error {
    fn from(Mismatch { path, problem }: Mismatch) -> Self {
        match path.strip_prefix('.').unwrap_or(&path) {
            "" => Self(problem),
            path => Self(format!("{}: {problem}", shorten(path, 300))),
        }
    }
}

/// Lists the first 20 names for an error message.
pub(crate) fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let first: Vec<_> = names.by_ref().take(20).map(|name| shorten(name, 100)).collect();
    match (first.join(", "), names.next()) {
        (text, Some(_)) => text + ", ...",
        (text, None) if text.is_empty() => "none".to_owned(),
        (text, None) => text,
    }
}
