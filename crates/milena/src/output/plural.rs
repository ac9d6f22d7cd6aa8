//! Pluralizes counts.

use std::fmt::Display;

/// Formats a count with its noun: `3 topics`, `1 topic`.
pub(crate) fn count(number: impl TryInto<i64> + Display + Copy, what: &str) -> String {
    if number.try_into().is_ok_and(|number| number == 1) {
        format!("1 {what}")
    } else {
        format!("{number} {what}s")
    }
}
