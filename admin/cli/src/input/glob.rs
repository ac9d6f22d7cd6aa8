//! Names with `*`, as shells have them.

/// Whether a name is meant by a pattern, in which `*` stands for anything.
pub fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = name.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let mut parts: Vec<&str> = parts.collect();
    let Some(last) = parts.pop() else { return rest.is_empty() };
    let mut rest = rest;
    for part in parts {
        match rest.split_once(part) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    rest.ends_with(last)
}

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
