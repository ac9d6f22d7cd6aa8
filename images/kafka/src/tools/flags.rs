//! Parses options like Kafka's tools: one or two dashes, `=` or a space before the value, and unambiguous
//! abbreviations.

use std::{collections::BTreeMap, str::FromStr};

/// Parsed command-line arguments.
pub(crate) struct Flags {
    /// Full option names and their values, in order. An option without a value has an empty string.
    given: Vec<(String, String)>,
    /// The positional arguments.
    pub others: Vec<String>,
}

/// Splits an option list into names and markers: `=` for a required value, `?` for an optional value.
fn options(list: &str) -> impl Iterator<Item = (&str, &str)> {
    list.split_whitespace().map(|option| option.split_at(option.trim_end_matches(['=', '?']).len()))
}

/// Returns the `--help` text.
pub(crate) fn usage(list: &str) -> String {
    let line =
        |(name, takes): (&str, &str)| format!("\n  --{name}{}", if takes.is_empty() { "" } else { " VALUE" });
    format!(
        "Milena's replacement for the Kafka script of the same name. Supported options:{}",
        options(list).map(line).collect::<String>()
    )
}

impl Flags {
    /// Parses arguments against an option list.
    pub(crate) fn parse(words: &[String], list: &str) -> Result<Flags, String> {
        let mut flags = Flags { given: Vec::new(), others: Vec::new() };
        let mut words = words.iter().peekable();
        while let Some(word) = words.next() {
            let Some(option) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                flags.others.push(word.clone());
                continue;
            };
            let (said, value) =
                option.split_once('=').map_or((option, None), |(said, value)| (said, Some(value)));
            let mut begun = options(list).filter(|(name, _)| !said.is_empty() && name.starts_with(said));
            let only = begun.next().filter(|_| begun.next().is_none());
            let (name, takes) = options(list).find(|(name, _)| *name == said).or(only).ok_or_else(|| {
                format!(
                    "{said} is not a recognized option of this image's script; see --help for the supported options"
                )
            })?;
            let value = match (value, takes) {
                (Some(value), _) => value,
                (None, "=") => words.next().ok_or_else(|| format!("Option {name} requires an argument"))?,
                (None, "?") => words.next_if(|next| !next.starts_with('-')).map_or("", String::as_str),
                (None, _) => "",
            };
            flags.given.push((name.to_owned(), value.to_owned()));
        }
        Ok(flags)
    }

    /// Returns all options and their values, in order.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.given.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the values of a repeatable option.
    pub(crate) fn values(&self, name: &str) -> Vec<&str> {
        self.all().filter(|(given, _)| *given == name).map(|(_, value)| value).collect()
    }

    /// Returns the last value of an option.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).pop()
    }

    /// Returns whether an option is present.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// Returns the value of a required option.
    pub(crate) fn required(&self, name: &str) -> Result<&str, String> {
        self.value(name).ok_or_else(|| format!("Missing required argument \"[{name}]\""))
    }

    /// Parses an option's value as a number.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let read = |text: &str| {
            text.trim().parse().map_err(|_| format!("Cannot parse argument '{text}' of option {name}"))
        };
        self.value(name).map(read).transpose()
    }

    /// Returns the `NAME=VALUE` pairs of a repeatable option.
    pub(crate) fn pairs(&self, name: &str) -> Result<BTreeMap<String, String>, String> {
        let pair =
            |text: &str| text.split_once('=').map(|(name, value)| (name.trim().to_owned(), value.to_owned()));
        self.values(name)
            .into_iter()
            .map(|text| pair(text).ok_or_else(|| format!("--{name} takes NAME=VALUE")))
            .collect()
    }

    /// Returns which of these options is present. Fails unless there is exactly one.
    pub(crate) fn action<'a>(&self, actions: &[&'a str]) -> Result<&'a str, String> {
        let mut given = actions.iter().copied().filter(|action| self.has(action));
        let only = given.next().filter(|_| given.next().is_none());
        only.ok_or_else(|| format!("Command must include exactly one action: --{}", actions.join(", --")))
    }
}

/// Parses `a=1,b=[x,y]`. Commas inside brackets are part of the value.
pub(crate) fn bracketed_pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut depth = 0usize;
    let parts = text.split(|letter| {
        match letter {
            '[' => depth += 1,
            ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        letter == ',' && depth == 0
    });
    let pair = |part: &str| {
        let (name, value) = part
            .split_once('=')
            .ok_or("all configs must be in the format \"key=val\" or \"key=[val1,val2]\"")?;
        let value = value.trim();
        let inner = value.strip_prefix('[').and_then(|value| value.strip_suffix(']'));
        Ok((name.trim().to_owned(), inner.unwrap_or(value).to_owned()))
    };
    parts.filter(|part| !part.trim().is_empty()).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIST: &str = "topic= topics-with-overrides partitions= time= members? list";

    fn parse(line: &str) -> Result<Flags, String> {
        Flags::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), LIST)
    }

    #[test]
    fn options_are_read_as_by_kafkas_tools() {
        let flags = parse("-list --topic=a=b --partition 3 --members --time -2 describe").unwrap();
        let read = [("list", ""), ("topic", "a=b"), ("partitions", "3"), ("members", ""), ("time", "-2")];
        assert_eq!(
            (flags.all().collect::<Vec<_>>(), &flags.others),
            (read.to_vec(), &vec!["describe".to_owned()])
        );
        assert!(parse("--top x").is_err() && parse("--topic").is_err() && parse("--lust").is_err());
    }

    #[test]
    fn commas_in_brackets_belong_to_the_value() {
        let pairs = bracketed_pairs("cleanup.policy=[compact,delete], SCRAM-SHA-256=[password=a=b]").unwrap();
        assert_eq!(
            pairs,
            [
                ("cleanup.policy".into(), "compact,delete".into()),
                ("SCRAM-SHA-256".into(), "password=a=b".into())
            ]
        );
    }

    proptest! {
        #[test]
        fn arbitrary_arguments_do_not_panic(line in "(-|--|=|topic|members|é|\\[|\\]|,| ){0,20}") {
            let _ = parse(&line);
            let _ = bracketed_pairs(&line);
        }
    }
}
