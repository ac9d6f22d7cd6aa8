use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use ::regex::{Regex, RegexBuilder};

use super::requests::Refusal;
use crate::groups::Error;

/// A regular expression for names of topics, or an empty text for none. It has been looked at, and is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRegex(String);

/// A member that may not see every topic.
pub trait Viewer: Debug + Send + Sync {
    /// Takes those out that it may not see. That may take long.
    fn keep_visible(&self, topics: &mut BTreeSet<String>);
}

/// A regular expression, and the member that looks for what it matches; none for one that may see every topic.
pub(super) type Wanted = (Arc<str>, Option<Arc<dyn Viewer>>);

/// What one compiled expression may take, in bytes.
const MAX_SIZE: usize = 1024 * 1024;

impl TopicRegex {
    /// Takes what a client subscribes to.
    ///
    /// # Errors
    /// It is no regular expression.
    pub fn new(text: &str) -> Result<Self, Refusal> {
        if !text.is_empty() {
            compile(text).map_err(|message| Refusal::new(Error::InvalidRegularExpression, message))?;
        }
        Ok(Self(text.to_owned()))
    }

    /// The text, unless it is empty.
    pub(super) fn into_text(self) -> Option<String> {
        Some(self.0).filter(|text| !text.is_empty())
    }
}

/// Tells the names that match as a whole.
///
/// # Errors
/// Why it is no regular expression.
pub fn name_filter(text: &str) -> Result<impl Fn(&str) -> bool + use<>, String> {
    let regex = compile(text)?;
    Ok(move |name: &str| regex.is_match(name))
}

/// Matches whole names, in time that grows with their length alone.
pub(super) fn compile(text: &str) -> Result<Regex, String> {
    let whole = format!(r"\A(?:{})\z", without_quotes(text));
    let explain = |error: ::regex::Error| {
        let error = error.to_string();
        let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("{text} is no regular expression: {reason}")
    };
    RegexBuilder::new(&whole).size_limit(MAX_SIZE).build().map_err(explain)
}

/// What stands between `\Q` and `\E` is meant as it is written. Java's clients quote names so.
fn without_quotes(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        plain.push_str(before);
        if let Some(quoted) = after.strip_prefix('Q') {
            let (quoted, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            plain.push_str(&::regex::escape(quoted));
            rest = after;
        } else {
            let mut escaped = after.chars();
            plain.push('\\');
            plain.extend(escaped.next());
            rest = escaped.as_str();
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
            (r"[[:alpha:]]+\d{2}", "abc12", true),
        ] {
            assert_eq!(compile(regex).unwrap().is_match(name), matches, "{regex} on {name}");
        }
    }

    #[test]
    fn what_is_none_is_refused_with_the_reason() {
        assert!(TopicRegex::new("").is_ok());
        let refusal = TopicRegex::new("orders-(").unwrap_err();
        assert_eq!(refusal.message, "orders-( is no regular expression: unclosed group");
        assert!(TopicRegex::new(r"(a)\1").is_err(), "no back references");
        assert!(TopicRegex::new("(((a{100}){100}){100}){100}").is_err(), "too large");
    }
}
