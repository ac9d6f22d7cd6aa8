//! Describes JSON errors without serde's message, which may quote a secret.

use serde_json::{Error, error::Category};

/// Returns the kind of error and its position.
pub(crate) fn describe(error: &Error) -> String {
    let problem = match error.classify() {
        Category::Io | Category::Syntax => "invalid JSON",
        Category::Eof => "truncated JSON",
        Category::Data => "missing or invalid field",
    };
    format!("{problem} at line {}, column {}", error.line(), error.column())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_omits_the_value() {
        let error = serde_json::from_str::<u32>(r#""secret""#).unwrap_err();
        assert_eq!(describe(&error), "missing or invalid field at line 1, column 8");
    }
}
