//! Which names a mirror takes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Names, in which `*` stands for any text. A leading `!` leaves out what the others take.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Patterns(pub Vec<String>);

impl Patterns {
    /// Takes every name.
    #[must_use]
    pub fn all() -> Self {
        Self(vec!["*".to_owned()])
    }

    /// Whether a name is taken. Patterns that only leave out take all other names.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let mut left_out = self.0.iter().filter_map(|pattern| pattern.strip_prefix('!'));
        let mut taken = self.0.iter().filter(|pattern| !pattern.starts_with('!')).peekable();
        let is_taken = match taken.peek() {
            Some(_) => taken.any(|pattern| fits(pattern, name)),
            None => !self.0.is_empty(),
        };
        is_taken && !left_out.any(|pattern| fits(pattern, name))
    }
}

fn fits(pattern: &str, name: &str) -> bool {
    // MirrorMaker's way to say "all".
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
    fn names_are_taken_and_left_out() {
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
