//! Implements `ssl.principal.mapping.rules` (KIP-371). A rule is `RULE:pattern/replacement/[LU]` or
//! `DEFAULT`, and the first matching rule maps a certificate subject to a user name. Rules are split and
//! applied as in Kafka, using Java's regex semantics where they differ from Rust's.

use std::sync::LazyLock;

use fancy_regex::{Captures, Regex};
use thiserror::Error;

/// Kafka's regex for one rule. The last alternative captures invalid input.
const RULE: &str = r"(DEFAULT)|RULE:((\\.|[^\\/])*)/((\\.|[^\\/])*)/([LU]?).*?|(.*?)";

/// The regex that splits `ssl.principal.mapping.rules` into rules, and the regex that parses one rule.
static PARSERS: LazyLock<Option<(Regex, Regex)>> = LazyLock::new(|| {
    let splitter = Regex::new(&format!(r"\s*({RULE})\s*(,\s*|$)")).ok()?;
    Some((splitter, Regex::new(&format!("^(?:{RULE})")).ok()?))
});

/// An error in a mapping rule.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum InvalidRule {
    /// The rule is neither `DEFAULT` nor `RULE:pattern/replacement/`.
    #[error(
        "invalid rule {0:?}: expected DEFAULT or RULE:pattern/replacement/, optionally followed by L or U"
    )]
    Form(String),
    /// The pattern is not a valid regular expression.
    #[error("invalid pattern {0:?}: {1}")]
    Pattern(String, String),
    /// The replacement ends with a backslash or has a `$` that does not refer to a group.
    #[error("invalid replacement {0:?}: write \\$ for a dollar sign and \\\\ for a backslash")]
    Replacement(String),
}

/// Rules that map a certificate subject to a user name.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// Uses the subject unchanged.
    Default,
    Replace(Box<Replace>),
}

#[derive(Clone, Debug)]
struct Replace {
    /// `pattern`, anchored to match the whole subject.
    whole: Regex,
    pattern: Regex,
    replacement: Vec<Piece>,
    case: Case,
}

#[derive(Clone, Copy, Debug)]
enum Case {
    AsItIs,
    Lower,
    Upper,
}

#[derive(Clone, Debug)]
enum Piece {
    Text(String),
    Group(usize),
    Named(String),
}

impl Default for MappingRules {
    /// Returns rules that use the subject unchanged.
    fn default() -> MappingRules {
        MappingRules(vec![Rule::Default])
    }
}

impl MappingRules {
    /// Parses a comma-separated list of rules.
    ///
    /// # Errors
    /// Returns the first invalid rule.
    pub fn parse(rules: &str) -> Result<MappingRules, InvalidRule> {
        let Some((splitter, parser)) = &*PARSERS else { return Ok(MappingRules::default()) };
        let mut read = Vec::new();
        for found in matches(splitter, rules.trim()) {
            let rule = text(&found, 1);
            let parts = parser.captures(rule).ok().flatten();
            let parts = parts.filter(|parts| text(parts, 0).len() == rule.len());
            let parts = parts.ok_or_else(|| InvalidRule::Form(rule.to_owned()))?;
            if parts.get(1).is_some() {
                read.push(Rule::Default);
            } else if parts.get(2).is_some() {
                let case = match text(&parts, 6) {
                    "L" => Case::Lower,
                    "U" => Case::Upper,
                    _ => Case::AsItIs,
                };
                read.push(Rule::replace(text(&parts, 2), text(&parts, 4), case)?);
            }
        }
        Ok(MappingRules(read))
    }

    /// Returns the user name for a certificate subject, or `None` if no rule matches.
    #[must_use]
    pub fn user(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| rule.apply(subject))
    }
}

impl Rule {
    fn replace(pattern: &str, replacement: &str, case: Case) -> Result<Rule, InvalidRule> {
        let pattern = with_ascii_classes(pattern);
        let compile = |text: &str| {
            Regex::new(text).map_err(|error| InvalidRule::Pattern(pattern.clone(), error.to_string()))
        };
        let (whole, pattern) = (compile(&format!(r"\A(?:{pattern})\z"))?, compile(&pattern)?);
        let replacement = pieces(replacement, pattern.captures_len().saturating_sub(1))
            .ok_or_else(|| InvalidRule::Replacement(replacement.to_owned()))?;
        Ok(Rule::Replace(Box::new(Replace { whole, pattern, replacement, case })))
    }

    fn apply(&self, subject: &str) -> Option<String> {
        let Rule::Replace(rule) = self else { return Some(subject.to_owned()) };
        let Replace { whole, pattern, replacement, case } = &**rule;
        // A pattern that exceeds the backtracking limit does not match.
        if !whole.is_match(subject).unwrap_or(false) {
            return None;
        }
        let (mut name, mut copied) = (String::new(), 0);
        for found in matches(pattern, subject) {
            let Some(place) = found.get(0) else { continue };
            name.push_str(subject.get(copied..place.start()).unwrap_or_default());
            for piece in replacement {
                name.push_str(match piece {
                    Piece::Text(text) => text,
                    Piece::Group(number) => text(&found, *number),
                    Piece::Named(group) => found.name(group).map_or("", |group| group.as_str()),
                });
            }
            copied = place.end();
        }
        name.push_str(subject.get(copied..).unwrap_or_default());
        Some(match case {
            Case::AsItIs => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        })
    }
}

/// Returns all matches like Java's `Matcher.find`, which includes an empty match directly after another
/// match.
fn matches<'a>(pattern: &'a Regex, text: &'a str) -> impl Iterator<Item = Captures<'a, str>> {
    let mut from = Some(0);
    std::iter::from_fn(move || {
        let found = pattern.captures_from_pos(text, from?).ok().flatten()?;
        let place = found.get(0)?;
        from = if place.start() == place.end() {
            text.get(place.end()..)?.chars().next().map(|next| place.end() + next.len_utf8())
        } else {
            Some(place.end())
        };
        Some(found)
    })
}

/// Returns the text that a group captured, or an empty string if it did not match.
fn text<'a>(found: &Captures<'a, str>, group: usize) -> &'a str {
    found.get(group).map_or("", |group| group.as_str())
}

/// Translates a Java pattern, in which `\w`, `\d` and `\s` match only ASCII and `\Q...\E` quotes literal
/// text.
fn with_ascii_classes(pattern: &str) -> String {
    let (mut ascii, mut characters) = (String::new(), pattern.chars());
    while let Some(character) = characters.next() {
        if character != '\\' {
            ascii.push(character);
            continue;
        }
        match characters.next() {
            Some('Q') => {
                let (quoted, rest) =
                    characters.as_str().split_once(r"\E").unwrap_or((characters.as_str(), ""));
                ascii.push_str(&fancy_regex::escape(quoted));
                characters = rest.chars();
            }
            Some('w') => ascii.push_str("[a-zA-Z0-9_]"),
            Some('W') => ascii.push_str("[^a-zA-Z0-9_]"),
            Some('d') => ascii.push_str("[0-9]"),
            Some('D') => ascii.push_str("[^0-9]"),
            Some('s') => ascii.push_str(r"[ \t\n\x0B\f\r]"),
            Some('S') => ascii.push_str(r"[^ \t\n\x0B\f\r]"),
            next => ascii.extend(['\\'].into_iter().chain(next)),
        }
    }
    ascii
}

/// Parses a Java replacement string: `$1`, `${name}` and backslash escapes. A reference to a nonexistent
/// group number is literal text, and `$12` means group 1 followed by `2` if there are fewer than 12 groups.
fn pieces(replacement: &str, groups: usize) -> Option<Vec<Piece>> {
    let (mut pieces, mut text) = (Vec::new(), String::new());
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        let group = match character {
            '\\' => {
                text.push(characters.next()?);
                continue;
            }
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|character| *character != '}').collect();
                Piece::Named(name)
            }
            '$' => {
                let digit =
                    |character: &char| character.to_digit(10).and_then(|digit| usize::try_from(digit).ok());
                let mut number = characters.peek().and_then(digit)?;
                if number > groups {
                    // Like Kafka, keep `$n` as literal text if the pattern has no group `n`, but reject the
                    // replacement if the pattern has no groups at all.
                    text.push(Some('$').filter(|_| groups > 0)?);
                    continue;
                }
                characters.next();
                while let Some(longer) = characters.peek().and_then(digit).map(|next| number * 10 + next)
                    && longer <= groups
                {
                    number = longer;
                    characters.next();
                }
                Piece::Group(number)
            }
            character => {
                text.push(character);
                continue;
            }
        };
        pieces.push(Piece::Text(std::mem::take(&mut text)));
        pieces.push(group);
    }
    pieces.push(Piece::Text(text));
    Some(pieces)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Cases from Kafka's `SslPrincipalMapperTest`, and more cases with the results of Kafka 4.3.
    #[test]
    fn user_names_match_kafka() {
        let usual = [
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L",
            "RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L",
            "RULE:^cn=(.*?),ou=(.*?),dc=(.*?),dc=(.*?)$/$1@$2/U",
            "RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U",
            "DEFAULT",
        ]
        .join(", ");
        let kafka = [
            (&*usual, "CN=Duke,OU=ServiceUsers,O=Org,C=US", Some("duke")),
            (&usual, "CN=Duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US", Some("duke@sme")),
            (&usual, "cn=duke,ou=sme,dc=mycp,dc=com", Some("DUKE@SME")),
            (&usual, "cN=duke,OU=JavaSoft,O=Sun Microsystems", Some("DUKE")),
            (&usual, "OU=JavaSoft,O=Sun Microsystems,C=US", Some("OU=JavaSoft,O=Sun Microsystems,C=US")),
            (
                r"RULE:^CN=((\\, *|\w)+)(,.*|$)/$1/,DEFAULT",
                r"CN=Tkac\, Adam,OU=ITZ,DC=geodis,DC=cz",
                Some(r"Tkac\, Adam"),
            ),
            ("", "CN=a", None),
            ("RULE:CN=(.*)/$1/", "CN=a,O=b", Some("a,O=b")),
            ("RULE:.*/x/", "CN=a", Some("xx")),
            ("RULE:^.*$/x/", "CN=a", Some("x")),
            (r"RULE:(\w+)=(.*)/$2$3$1/", "CN=a", Some("a$3CN")),
            ("RULE:(a|ab)(c|bcd)*/[$1]/", "abcd", Some("[a]")),
            ("RULE:a|ab/[x]/", "ab", Some("[x]b")),
            ("RULE:(C)(N)=(.)/$12-$30-$0/", "CN=a", Some("C2-a0-CN=a")),
            ("RULE:CN=(?<who>.*)/${who}!/U", "CN=a", Some("A!")),
            ("RULE:CN=(?!admin)(.*)/$1/", "CN=admin", None),
            ("RULE:CN=(?!admin)(.*)/$1/", "CN=alice", Some("alice")),
            (r"RULE:CN=(\w+)/$1/", "CN=Zoë", None),
            (r"RULE:CN=([\w.]+)/$1/", "CN=a.b", Some("a.b")),
            (r"RULE:CN=(.*)/\$1\\$1/", "CN=a", Some(r"$1\a")),
            (r"RULE:CN=(.)\1/$1/", "CN=aa", Some("a")),
            (r"RULE:CN=(.*)/a\/b$1/", "CN=a", Some("a/ba")),
            (",,DEFAULT,,", "CN=a", Some("CN=a")),
            ("RULE:CN=([a-z]++)/$1/", "CN=ab", Some("ab")),
            (r"RULE:\QCN=\E(.*)/$1/", "CN=ab", Some("ab")),
            ("RULE:(?i)cn=(.*)/$1/", "CN=ab", Some("ab")),
        ];
        for (rules, subject, name) in kafka {
            let made = MappingRules::parse(rules).unwrap().user(subject);
            assert_eq!(made.as_deref(), name, "{subject} by {rules}");
        }
    }

    #[test]
    fn rejects_the_same_input_as_kafka() {
        for rule in [
            "default",
            "DEFAUL",
            "DEFAULT/L",
            "DEFAULT/U",
            "RULE:CN=(.*?),OU=ServiceUsers.*/$1",
            "rule:^CN=(.*?),OU=ServiceUsers.*$/$1/",
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L/U",
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/L",
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/U",
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/LU",
            "DEFAULT, nonsense",
        ] {
            assert!(matches!(MappingRules::parse(rule), Err(InvalidRule::Form(_))), "{rule}");
        }
        assert!(matches!(MappingRules::parse("RULE:(/x/"), Err(InvalidRule::Pattern(..))));
        for rule in ["RULE:(.*)/$/", "RULE:(.*)/$x/", "RULE:.*/$1/"] {
            assert!(matches!(MappingRules::parse(rule), Err(InvalidRule::Replacement(_))), "{rule}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(rules: String, like in "(RULE:[a(.*)$?]{0,5}/[$1a]{0,4}/L?|DEFAULT)(,.{0,9})?", subject in "CN=.{0,9}") {
            for rules in [rules, like] {
                let _ = MappingRules::parse(&rules).map(|rules| rules.user(&subject));
            }
        }
    }
}
