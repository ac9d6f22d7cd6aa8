//! Translates Strimzi's `groupsClaim`, which is a JsonPath query, into a path of claim names.

/// The note for a query that [`convert`] cannot translate.
pub(crate) const UNSUPPORTED: &str = "Milena does not evaluate JsonPath filters, wildcards or indexes: set groupsClaim to a path \
                               such as realm_access.roles. Until then, no allow or deny rule for a group applies on this listener";

/// Returns the path, or `None` if the query does more than select one claim.
pub(crate) fn convert(query: &str) -> Option<String> {
    let query = query.trim();
    // Selecting all items of a list yields the same groups as selecting the list.
    let query = [".[*]", "[*]", ".*"].iter().find_map(|all| query.strip_suffix(all)).unwrap_or(query);
    let mut rest = query.strip_prefix(['$', '@']).unwrap_or(query);
    let mut names = Vec::new();
    while !rest.is_empty() {
        rest = rest.strip_prefix('.').unwrap_or(rest);
        let (name, after) = match (rest.strip_prefix("['"), rest.strip_prefix("[\"")) {
            (Some(quoted), _) => quoted.split_once("']")?,
            (_, Some(quoted)) => quoted.split_once("\"]")?,
            _ => rest.split_at_checked(rest.find(['.', '[']).unwrap_or(rest.len()))?,
        };
        if name.is_empty() || name.contains(['[', '*', '(', '\'', '"', '\\']) {
            return None;
        }
        names.push(name);
        rest = after;
    }
    Some(names.join(".")).filter(|path| (1..=256).contains(&path.len()) && !path.contains(".."))
}
