//! Accepts kubectl's word order: `get topics`, `describe topic orders`, `delete topic/orders`.

use std::ffi::OsString;

use clap::CommandFactory as _;

use super::Args;

/// Verbs that kubectl puts before the resource type. `milena` puts them after it.
const KUBECTL_VERBS: &[&str] =
    &["get", "list", "ls", "describe", "create", "alter", "delete", "reset", "restore"];
/// Verbs that mean "list", which is the default action and has no subcommand.
const LISTING_VERBS: &[&str] = &["get", "list", "ls"];

/// Rewrites arguments from kubectl's `VERB RESOURCE` order to `RESOURCE VERB`.
pub(crate) fn normalize_order(mut words: Vec<OsString>) -> Vec<OsString> {
    let command = Args::command();
    // Only commands that name a resource type, such as `topics`, can be combined with a verb. For other
    // commands, such as `consume`, the next word is a topic or file name, even if it looks like a verb.
    let is_resource_type = |word: &str| {
        let found = command.find_subcommand(word);
        found.is_some_and(|found| found.has_subcommands() || found.get_positionals().next().is_none())
    };
    let Some(first) = next_word(&command, &words, 1) else { return words };
    let second = next_word(&command, &words, first + 1);
    let text = |place: usize| words.get(place).and_then(|word| word.to_str()).unwrap_or_default().to_owned();
    let (one, two) = (text(first), second.map(text).unwrap_or_default());
    if one == "version" {
        words.splice(first..=first, ["--version".into()]);
    }
    let Some(second) = second else { return words };
    if is_resource_type(&one) && LISTING_VERBS.contains(&two.as_str()) {
        words.remove(second);
        return words;
    }
    let (thing, name) = two.split_once('/').map_or((two.as_str(), None), |(thing, name)| (thing, Some(name)));
    if KUBECTL_VERBS.contains(&one.as_str()) && is_resource_type(thing) {
        let action = (!LISTING_VERBS.contains(&one.as_str())).then_some(one);
        words.splice(second..=second, action.into_iter().chain(name.map(ToOwned::to_owned)).map(Into::into));
        words.splice(first..=first, [thing.into()]);
    }
    words
}

/// Returns the index of the first word at or after `place` that is neither an option nor an option's value.
fn next_word(command: &clap::Command, words: &[OsString], mut place: usize) -> Option<usize> {
    let takes_value = |option: &str| {
        command.get_arguments().filter(|known| known.get_action().takes_values()).any(|known| {
            known.get_long().is_some_and(|long| option.strip_prefix("--") == Some(long))
                || known.get_short().is_some_and(|short| option == format!("-{short}"))
        })
    };
    loop {
        match words.get(place)?.to_str() {
            Some("--") => return None,
            Some(option) if option.starts_with('-') => place += if takes_value(option) { 2 } else { 1 },
            _ => return Some(place),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubectl_word_order_is_rewritten() {
        for (said, meant) in [
            ("get topics", "topics"),
            ("topics list", "topics"),
            ("group ls", "group"),
            ("-b a:1 get -o json topics --internal", "-b a:1 topics -o json --internal"),
            ("get topic orders", "topic orders"),
            ("describe topic orders", "topic describe orders"),
            ("delete topic/orders --yes", "topic delete orders --yes"),
            ("create -n shop topic orders -p 3", "topic -n shop create orders -p 3"),
            ("reset group billing --to end", "group reset billing --to end"),
            ("configs get topic/orders", "configs topic/orders"),
            ("get brokers", "brokers"),
            ("version", "--version"),
            // The following command lines must stay unchanged.
            ("topics describe list", "topics describe list"),
            ("consume get topics", "consume get topics"),
            ("produce list topics", "produce list topics"),
            ("topics -- list", "topics -- list"),
            ("get pods", "get pods"),
            ("help topics", "help topics"),
            ("get", "get"),
            ("", ""),
        ] {
            let words = |text: &str| -> Vec<OsString> {
                std::iter::once("milena").chain(text.split_whitespace()).map(Into::into).collect()
            };
            assert_eq!(normalize_order(words(said)), words(meant), "{said}");
        }
    }
}
