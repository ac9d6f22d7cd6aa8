use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use ::regex::{Regex, RegexBuilder};

use super::requests::Refusal;
use crate::groups::Error;

/// A validated regular expression for topic names. The empty string means that the member does not subscribe
/// by regular expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRegex(String);

/// An authorization filter for a member that may not see every topic.
pub trait Viewer: Debug + Send + Sync {
    /// Removes the topics that the member may not see. This can be slow.
    fn keep_visible(&self, topics: &mut BTreeSet<String>);
}

/// A regular expression to resolve, with the authorization filter. `None` allows all topics.
pub(super) type RegexQuery = (Arc<str>, Option<Arc<dyn Viewer>>);

/// Maximum size of a compiled expression, in bytes.
const MAX_SIZE: usize = 1024 * 1024;

impl TopicRegex {
    /// Validates a client's regular expression.
    ///
    /// # Errors
    /// The expression is invalid.
    pub fn new(text: &str) -> Result<Self, Refusal> {
        if !text.is_empty() {
            compile(text).map_err(|message| Refusal::new(Error::InvalidRegularExpression, message))?;
        }
        Ok(Self(text.to_owned()))
    }

    /// Returns the expression, or `None` if it is empty.
    pub(super) fn into_text(self) -> Option<String> {
        Some(self.0).filter(|text| !text.is_empty())
    }
}

/// Returns a predicate that tests whether a whole name matches `text`.
///
/// # Errors
/// Returns the reason if the expression is invalid.
pub fn name_filter(text: &str) -> Result<impl Fn(&str) -> bool + use<>, String> {
    let regex = compile(text)?;
    Ok(move |name: &str| regex.is_match(name))
}

/// Compiles an expression that matches whole names in linear time.
pub(super) fn compile(text: &str) -> Result<Regex, String> {
    let pattern = from_re2(text);
    let explain = |error: ::regex::Error| {
        let error = error.to_string();
        let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("{text} is not a valid regular expression: {reason}")
    };
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(MAX_SIZE).build().map_err(explain);
    // The enclosing group would make a pattern such as `a)|(b` valid.
    build(&pattern)?;
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Translates the syntax of RE2/J, which Kafka uses. It has literal text between `\Q` and `\E`, its classes such
/// as `\w` match only ASCII, and a hyphen after such a class starts no range.
fn from_re2(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        plain.push_str(before);
        if let Some(quoted) = after.strip_prefix('Q') {
            let (quoted, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            plain.push_str(&::regex::escape(quoted));
            rest = after;
        } else {
            let mut characters = after.chars();
            let escaped = characters.next();
            rest = characters.as_str();
            match escaped {
                Some('w') => plain.push_str("[[:word:]]"),
                Some('W') => plain.push_str("[[:^word:]]"),
                Some('d') => plain.push_str("[[:digit:]]"),
                Some('D') => plain.push_str("[[:^digit:]]"),
                Some('s') => plain.push_str("[[:space:]]"),
                Some('S') => plain.push_str("[[:^space:]]"),
                _ => plain.extend(['\\'].into_iter().chain(escaped)),
            }
        }
    }
    plain.push_str(rest);
    plain
}

#[cfg(test)]
mod tests {
    use super::{TopicRegex, compile};

    #[test]
    fn whole_names_match() {
        for (regex, name, matches) in [
            ("t.*", "t1", true),
            ("t.*", "at", false),
            ("a|ab", "ab", true),
            ("^orders-(eu|us)$", "orders-us", true),
            ("orders", "orders-us", false),
            (r"\Qa.b\E.", "a.bc", true),
            (r"\Qa.b\E.", "axbc", false),
            (r"a\\Qb", r"a\Qb", true),
            ("(?i)ORDERS", "orders", true),
            (r"[\w-.]+", "a-b.c", true),
            (r"\w{1,249}-\d", "orders-1", true),
            (r"[^\d]\W\S", "a.b", true),
            (r"[[:alpha:]]+\d{2}", "abc12", true),
        ] {
            assert_eq!(compile(regex).unwrap().is_match(name), matches, "{regex} on {name}");
        }
    }

    #[test]
    fn invalid_regex_is_rejected_with_reason() {
        assert!(TopicRegex::new("").is_ok());
        assert!(TopicRegex::new("a)|(b").is_err());
        let refusal = TopicRegex::new("orders-(").unwrap_err();
        assert_eq!(refusal.message, "orders-( is not a valid regular expression: unclosed group");
        assert!(TopicRegex::new(r"(a)\1").is_err(), "no back references");
        assert!(TopicRegex::new("(((a{100}){100}){100}){100}").is_err(), "too large");
    }
}
