//! Names with `*`, as shells have them.

pub use milena_archive::catalog::matches;

/// The names that patterns mean. One without `*` is taken as it is, whether it exists or not.
pub fn select(patterns: &[String], names: &[String]) -> Vec<String> {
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
    fn a_star_stands_for_anything() {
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
