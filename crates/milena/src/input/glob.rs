//! Name patterns with the `*` wildcard.

pub(crate) use milena_archive::catalog::matches;

/// Returns the names that match `patterns`. A pattern without `*` is returned even if it is not in `names`.
pub(crate) fn select(patterns: &[String], names: &[String]) -> Vec<String> {
    let mut selected: Vec<String> = Vec::new();
    for pattern in patterns {
        match pattern.contains('*') {
            true => selected.extend(names.iter().filter(|name| matches(pattern, name)).cloned()),
            false => selected.push(pattern.clone()),
        }
    }
    selected.sort_unstable();
    selected.dedup();
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_any_text() {
        for (pattern, name, expected) in [
            ("orders", "orders", true),
            ("orders", "orders-1", false),
            ("orders*", "orders", true),
            ("*-1", "orders-1", true),
            ("o*s*1", "orders-1", true),
            ("*a*", "b", false),
            ("ab*ba", "aba", false),
            ("*", "", true),
            ("", "a", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }
}
