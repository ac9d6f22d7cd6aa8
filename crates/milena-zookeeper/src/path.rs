//! Validates and splits node paths.

use crate::error::Code;

/// Validates a path by ZooKeeper's rules.
///
/// # Errors
/// Returns `BadArguments` if the path is invalid.
pub(crate) fn check(path: &str) -> Result<(), Code> {
    if path == "/" {
        return Ok(());
    }
    let names = path.strip_prefix('/').ok_or(Code::BadArguments)?;
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.chars().any(is_forbidden);
    if names.split('/').all(is_name) { Ok(()) } else { Err(Code::BadArguments) }
}

fn is_forbidden(character: char) -> bool {
    matches!(character, '\0'..='\x1e' | '\x7f'..='\u{9e}' | '\u{e000}'..='\u{f8fe}' | '\u{fff0}'..='\u{fffe}')
}

/// Splits a path into the parent's path and the node's name.
pub(crate) fn split(path: &str) -> (&str, &str) {
    match path.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some(parts) => parts,
        None => ("/", path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_zookeepers_rules() {
        for good in ["/", "/a", "/a/b.c", "/a/...", "/ä ö"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["", "a", "/a/", "//", "/a//b", "/a/../b", "/.", "/a\0b", "/\u{7f}"] {
            assert_eq!(check(bad), Err(Code::BadArguments), "{bad:?}");
        }
        assert_eq!((split("/a"), split("/a/b")), (("/", "a"), ("/a", "b")));
    }
}
