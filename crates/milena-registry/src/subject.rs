//! Names of subjects. `:.team:orders-value` is `orders-value` in the context `.team`; a name without such a prefix is
//! in the default context. A name that is a prefix alone stands for its context, so the empty name is the default one.

use crate::error::{Error, Result};

/// The context of names without a prefix.
pub const DEFAULT_CONTEXT: &str = ".";
/// The name under which config and mode of all contexts are kept.
pub const ALL_CONTEXTS: &str = ":.__GLOBAL:";
/// The prefix that matches every context in a search.
pub const ANY_CONTEXT: &str = ":*:";

/// The context, and the name within it.
pub fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

/// The context of a subject.
pub fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// The full name of a subject in that context.
pub fn join(context: &str, name: &str) -> String {
    if context == DEFAULT_CONTEXT { name.to_owned() } else { format!(":{context}:{name}") }
}

/// The full name of a subject as it is meant within `context`: its own prefix goes first.
pub fn qualify(context: &str, subject: &str) -> String {
    let (own, name) = split(subject);
    join(if subject.starts_with(":.") { own } else { context }, name)
}

/// Whether the name stands for a whole context.
pub fn is_context(subject: &str) -> bool {
    split(subject).1.is_empty()
}

/// Whether `scope`, which is a subject or a context, covers that subject.
pub fn covers(scope: &str, subject: &str) -> bool {
    scope == subject
        || scope == ALL_CONTEXTS
        || (is_context(scope) && context_of(scope) == context_of(subject))
}

/// The topic whose rights count for a subject: its name without the context, and without `-key` or `-value`.
pub fn topic_of(subject: &str) -> &str {
    let name = split(subject).1;
    name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).unwrap_or(name)
}

/// Refuses a name that the original keeps for itself.
pub fn check_name(subject: &str) -> Result<()> {
    let is_reserved = matches!(split(subject).1, "__GLOBAL" | "__EMPTY") || subject.starts_with(ANY_CONTEXT);
    if is_reserved || subject.chars().any(char::is_control) { Err(invalid(subject)) } else { Ok(()) }
}

/// The refusal of a name.
pub fn invalid(subject: &str) -> Error {
    Error::new(Error::INVALID_SUBJECT, format!("The specified subject '{subject}' is not a valid subject."))
}
