//! Name patterns that select what a mirror covers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Name patterns. `*` is a wildcard, and a leading `!` excludes names that other patterns match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Patterns(pub Vec<String>);

impl Patterns {
    /// Returns patterns that match every name.
    #[must_use]
    pub fn all() -> Self {
        Self(vec!["*".to_owned()])
    }

    /// Returns whether `name` matches. A list with only exclusions matches all other names.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let mut left_out = self.0.iter().filter_map(|pattern| pattern.strip_prefix('!'));
        let mut taken = self.0.iter().filter(|pattern| !pattern.starts_with('!')).peekable();
        let is_taken = match taken.peek() {
            Some(_) => taken.any(|pattern| matches_pattern(pattern, name)),
            None => !self.0.is_empty(),
        };
        is_taken && !left_out.any(|pattern| matches_pattern(pattern, name))
    }

    /// Returns whether there are no patterns, in which case no name matches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the names that are listed in full and not excluded.
    pub fn literals(&self) -> impl Iterator<Item = &str> {
        let is_literal = |pattern: &&str| !pattern.starts_with('!') && !pattern.contains('*');
        let is_excluded = |name: &str| {
            self.0
                .iter()
                .filter_map(|pattern| pattern.strip_prefix('!'))
                .any(|pattern| matches_pattern(pattern, name))
        };
        self.0.iter().map(String::as_str).filter(is_literal).filter(move |name| !is_excluded(name))
    }

    /// Returns whether names other than the [`Self::literals`] can match.
    #[must_use]
    pub fn has_wildcard(&self) -> bool {
        !self.is_empty() && self.inclusions().iter().any(|pattern| pattern.contains('*'))
    }

    /// Returns an example of a name that both pattern lists match, or `None` if it finds none. In the
    /// example, `~` stands for any text that a wildcard matches.
    #[must_use]
    pub fn common_name(&self, other: &Self) -> Option<String> {
        let (ours, theirs) = (self.inclusions(), other.inclusions());
        let pairs = ours.iter().flat_map(|one| theirs.iter().map(move |other| (*one, *other)));
        pairs
            .map(|(one, other)| example_matching_both(one, other))
            .find(|name| self.matches(name) && other.matches(name))
    }

    /// Returns the patterns that are not exclusions.
    fn inclusions(&self) -> Vec<&str> {
        let inclusions = self.0.iter().map(String::as_str).filter(|pattern| !pattern.starts_with('!'));
        let inclusions: Vec<&str> =
            inclusions.map(|pattern| if pattern == ".*" { "*" } else { pattern }).collect();
        if inclusions.is_empty() { vec!["*"] } else { inclusions }
    }
}

/// Builds an example of a name that matches both patterns, with `~` for the wildcards. It returns a name even
/// if the patterns have none in common, so the caller must check that the result matches both.
fn example_matching_both(one: &str, other: &str) -> String {
    fn parts(pattern: &str) -> Option<(&str, &str, &str)> {
        let (start, rest) = pattern.split_once('*')?;
        let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
        Some((start, middle, end))
    }
    match (parts(one), parts(other)) {
        (None, _) => one.to_owned(),
        (_, None) => other.to_owned(),
        (Some(one), Some(other)) => {
            let start = if one.0.len() > other.0.len() { one.0 } else { other.0 };
            let end = if one.2.len() > other.2.len() { one.2 } else { other.2 };
            let middle = [one.1, other.1].into_iter().filter(|middle| !middle.is_empty());
            let middle: String = middle.map(|middle| format!("{}~", middle.replace('*', "~"))).collect();
            format!("{start}~{middle}{end}")
        }
    }
}

fn matches_pattern(pattern: &str, name: &str) -> bool {
    // MirrorMaker users write `.*` to match all names.
    if pattern == ".*" {
        return true;
    }
    let Some((front, last)) = pattern.rsplit_once('*') else { return pattern == name };
    let mut pieces = front.split('*');
    let between =
        name.strip_prefix(pieces.next().unwrap_or_default()).and_then(|rest| rest.strip_suffix(last));
    between.is_some_and(|text| pieces.try_fold(text, |rest, piece| Some(rest.split_once(piece)?.1)).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_name_matched_by_two_mirrors() {
        let patterns = |text: &str| Patterns(text.split_whitespace().map(str::to_owned).collect());
        for (one, other, common) in [
            ("*", ".*", Some("~")),
            ("*", "", None),
            ("orders", "* !orders", None),
            ("orders shop", "!orders", Some("shop")),
            ("a-*", "b-*", None),
            ("a-*", "*-v1", Some("a-~-v1")),
            ("a-*", "* !a-*", None),
            ("a-* !a-1", "*x*", Some("a-~x~")),
        ] {
            assert_eq!(patterns(one).common_name(&patterns(other)).as_deref(), common, "{one} | {other}");
        }
    }

    #[test]
    fn literals_are_separated_from_wildcards() {
        for (text, literals, has_wildcard) in [
            ("a b !b", "a", false),
            ("a b-* !c", "a", true),
            ("!a", "", true),
            (".*", "", true),
            ("", "", false),
        ] {
            let patterns = Patterns(text.split_whitespace().map(str::to_owned).collect());
            let found = patterns.literals().collect::<Vec<_>>().join(" ");
            assert_eq!((found.as_str(), patterns.has_wildcard()), (literals, has_wildcard), "{text}");
        }
    }

    #[test]
    fn matches_inclusions_and_exclusions() {
        let cases: [(&[&str], &str, bool); 12] = [
            (&["*"], "", true),
            (&[".*"], "orders", true),
            (&[], "orders", false),
            (&["orders"], "orders.v1", false),
            (&["orders.*"], "orders.v1", true),
            (&["orders.*"], "orders-v1", false),
            (&["a*a"], "a", false),
            (&["a*b*c"], "a-c-b-c", true),
            (&["a*b*c"], "a-c", false),
            (&["!tmp-*", "*"], "tmp-1", false),
            (&["!tmp-*"], "orders", true),
            (&["*ö"], "größö", true),
        ];
        for (patterns, name, taken) in cases {
            let patterns = Patterns(patterns.iter().map(|pattern| (*pattern).to_owned()).collect());
            assert_eq!(patterns.matches(name), taken, "{patterns:?} {name}");
        }
    }
}
