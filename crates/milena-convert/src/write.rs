//! Writes resources as YAML that means the same in YAML 1.1 and 1.2, with fields in conventional order.

use serde_json::Value;

/// Fields that are written first, in this order. The rest follow alphabetically.
const FIRST_FIELDS: &[&str] = &[
    "apiVersion",
    "kind",
    "metadata",
    "name",
    "namespace",
    "cluster",
    "connect",
    "class",
    "topicName",
    "userName",
    "firstId",
    "partitions",
    "replicas",
    "brokers",
    "storage",
    "source",
    "bootstrapServers",
    "port",
    "type",
    "tls",
    "listeners",
    "resource",
    "topics",
    "groups",
];
/// Words that YAML 1.1 does not treat as strings. They are compared case-insensitively.
const RESERVED_WORDS: &[&str] = &["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Formats resources as YAML, one document per resource.
#[must_use]
pub fn yaml(objects: &[Value]) -> String {
    let documents = objects.iter().map(|object| lines(object).join("\n") + "\n");
    documents.collect::<Vec<_>>().join("---\n")
}

fn lines(value: &Value) -> Vec<String> {
    let mut all = Vec::new();
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_by_key(|(name, _)| {
                FIRST_FIELDS.iter().position(|first| first == name).unwrap_or(usize::MAX)
            });
            for (name, field) in fields {
                let (name, inner) = (text(name), lines(field));
                let indentation = match field {
                    Value::Object(fields) if !fields.is_empty() => "  ",
                    Value::Array(items) if !items.is_empty() => "",
                    _ => {
                        all.push(format!("{name}: {}", inner.concat()));
                        continue;
                    }
                };
                all.push(format!("{name}:"));
                all.extend(inner.into_iter().map(|line| format!("{indentation}{line}")));
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                let begin = |(index, line)| format!("{} {line}", if index == 0 { '-' } else { ' ' });
                all.extend(lines(item).into_iter().enumerate().map(begin));
            }
        }
        Value::String(value) => all.push(text(value)),
        other => all.push(other.to_string()),
    }
    all
}

fn text(value: &str) -> String {
    let is_size = value.trim_start_matches(|letter: char| letter.is_ascii_digit());
    let is_plain = (value.starts_with(|first: char| first.is_ascii_alphabetic())
        || ["Ki", "Mi", "Gi", "Ti"].contains(&is_size))
        && value.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-/=:+".contains(letter))
        && !value.ends_with(':')
        && !RESERVED_WORDS.iter().any(|word| word.eq_ignore_ascii_case(value));
    if is_plain {
        return value.to_owned();
    }
    let escape = |letter: char| match letter {
        '"' | '\\' => format!("\\{letter}"),
        ' '..='~' => letter.to_string(),
        _ if letter.is_alphanumeric() => letter.to_string(),
        _ => format!("\\U{:08x}", u32::from(letter)),
    };
    format!("\"{}\"", value.chars().map(escape).collect::<String>())
}
