//! Reads a token's groups. Groups that cannot be read are an error, because ignoring them would bypass deny rules.

use serde_json::{Map, Value};

use super::{Jwt, TokenError};

type Claims = Map<String, Value>;

impl Jwt<'_> {
    /// Returns the groups in `claim`, which is a claim's name or a path such as `realm_access.roles`. The names in
    /// a path may contain dots. A token without the claim has no groups. A string is split at `delimiter`.
    ///
    /// # Errors
    /// Fails if the groups cannot be determined.
    pub fn groups(&self, claim: &str, delimiter: &str) -> Result<Vec<&str>, TokenError> {
        let path = claim.strip_prefix("$.").unwrap_or(claim);
        read_groups(&self.claims, path, delimiter).ok_or_else(|| TokenError::Missing(path.to_owned()))
    }
}

fn read_groups<'a>(claims: &'a Claims, path: &str, delimiter: &str) -> Option<Vec<&'a str>> {
    if is_omitted(claims, path) {
        return None;
    }
    let mut matches = Matches::default();
    matches.search(claims, path);
    matches.values.dedup();
    let mut groups: Vec<&str> = match matches.values.as_slice() {
        // Entra ID can emit groups under another name, but always reports their omission as that of `groups`.
        [] if matches.has_wrong_type || is_omitted(claims, "groups") || is_expression(path) => return None,
        [] => Vec::new(),
        [Value::String(list)] if !list.starts_with("[\"") => list.split(delimiter).map(str::trim).collect(),
        [Value::Array(list)] => list.iter().map(Value::as_str).collect::<Option<_>>()?,
        _ => return None,
    };
    groups.retain(|group| !group.is_empty());
    groups.sort_unstable();
    groups.dedup();
    Some(groups)
}

/// Returns whether the issuer says that the claim must be fetched from elsewhere: with a distributed claim (OpenID
/// Connect Core, 5.6.2), or with Entra ID's `hasgroups`.
fn is_omitted(claims: &Claims, path: &str) -> bool {
    let mut distributed =
        claims.get("_claim_names").and_then(Value::as_object).into_iter().flat_map(Map::keys);
    let has_groups = claims.get("hasgroups").is_some_and(|flag| flag != false && flag != "false");
    distributed.any(|name| name == path || path_below(path, name).is_some()) || has_groups && path == "groups"
}

/// Returns whether the path uses syntax that is not evaluated, so that it would find no groups in any token.
fn is_expression(path: &str) -> bool {
    path.contains(['"', '\'', '\\', '(']) || path.trim_matches(['$', '@', '.', ' ']) != path
}

fn path_below<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    path.strip_prefix(name)?.strip_prefix('.')
}

/// The values that a path can refer to. Each dot either separates two names or is part of a name.
#[derive(Default)]
struct Matches<'a> {
    values: Vec<&'a Value>,
    /// Whether the path leads through a value that is not an object.
    has_wrong_type: bool,
}

impl<'a> Matches<'a> {
    fn search(&mut self, object: &'a Claims, path: &str) {
        for (name, value) in object.iter().filter(|(_, value)| !value.is_null()) {
            match (path_below(path, name), value) {
                (Some(rest), Value::Object(inner)) => self.search(inner, rest),
                (Some(_), _) => self.has_wrong_type = true,
                (None, _) => self.values.extend((name == path).then_some(value)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn groups_are_read_or_the_token_is_rejected() {
        let clients =
            json!({ "access": { "kafka": { "roles": ["a"] }, "kafka.example.com": { "roles": ["b"] } } });
        for (path, claims, expected) in [
            ("access.kafka.roles", clients.clone(), Some("a")),
            ("access.kafka.example.com.roles", clients.clone(), Some("b")),
            ("access.other.roles", clients.clone(), Some("")),
            ("access.\"kafka.example.com\".roles", clients, None),
            (
                "https://a.example/claims.groups",
                json!({ "https://a.example/claims": { "groups": "b, a" } }),
                Some("a b"),
            ),
            ("a.b", json!({ "a.b": [], "a": { "b": ["x"] } }), None),
            ("a.b", json!({ "a": [{ "b": "x" }] }), None),
            ("a.b", json!({ "_claim_names": { "a": "src1" } }), None),
            ("groups", json!({ "groups": [], "_claim_names": { "groups": "src1" } }), None),
            ("groups", json!({ "hasgroups": true }), None),
            ("groups", json!({ "hasgroups": "true", "groups": [] }), None),
            ("groups", json!({ "hasgroups": false }), Some("")),
            ("groups", json!({ "groups": "[\"a\"]" }), None),
            ("roles", json!({ "hasgroups": true }), None),
            ("roles", json!({ "hasgroups": true, "roles": ["a"] }), Some("a")),
        ] {
            let groups = read_groups(claims.as_object().unwrap(), path, ",");
            assert_eq!(groups.map(|groups| groups.join(" ")).as_deref(), expected, "{path} in {claims}");
        }
    }
}
