//! Subject names. `:.team:orders-value` is `orders-value` in the context `.team`. A name without such a prefix is in
//! the default context. A prefix alone names its context, so the empty name means the default context.

use crate::error::{Error, Result};

/// The context of names without a prefix.
pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// The reserved subject name under which the registry-wide config and mode are stored.
pub(crate) const ALL_CONTEXTS: &str = ":.__GLOBAL:";
/// The prefix that matches every context in a search.
pub(crate) const ANY_CONTEXT: &str = ":*:";

/// Splits a subject into its context and its name within the context.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

/// Returns the context of a subject.
pub(crate) fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// Returns the qualified name of a subject in `context`.
pub(crate) fn join(context: &str, name: &str) -> String {
    if context == DEFAULT_CONTEXT { name.to_owned() } else { format!(":{context}:{name}") }
}

/// Returns the qualified name of a subject. `context` applies only if the subject has no context prefix.
pub(crate) fn qualify(context: &str, subject: &str) -> String {
    let (own, name) = split(subject);
    join(if subject.starts_with(":.") { own } else { context }, name)
}

/// Returns whether the name refers to a whole context.
pub(crate) fn is_context(subject: &str) -> bool {
    split(subject).1.is_empty()
}

/// Returns whether `scope`, which is a subject or a context, includes `subject`.
pub(crate) fn covers(scope: &str, subject: &str) -> bool {
    scope == subject
        || scope == ALL_CONTEXTS
        || (is_context(scope) && context_of(scope) == context_of(subject))
}

/// Returns the topic whose permissions apply to a subject: the name without its context and without `-key` or `-value`.
pub fn topic_of(subject: &str) -> &str {
    let name = split(subject).1;
    name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).unwrap_or(name)
}

/// Rejects names that Confluent's registry reserves, and names with control characters.
pub(crate) fn check_name(subject: &str) -> Result<()> {
    let is_reserved = matches!(split(subject).1, "__GLOBAL" | "__EMPTY") || subject.starts_with(ANY_CONTEXT);
    if is_reserved || subject.chars().any(char::is_control) { Err(invalid(subject)) } else { Ok(()) }
}

/// Returns the error for an invalid subject name.
pub(crate) fn invalid(subject: &str) -> Error {
    Error::new(Error::INVALID_SUBJECT, format!("The specified subject '{subject}' is not a valid subject."))
}
