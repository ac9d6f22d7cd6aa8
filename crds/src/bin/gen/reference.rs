//! Renders the CRD reference page from the OpenAPI schemas.

use serde_json::Value;

const INTRODUCTION: &str = "\
<!-- Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit. -->

# Custom resources

This page lists every field of Milena's custom resources. `kubectl explain` shows the same descriptions. In a field's path, `[]`
stands for each item of a list and `*` for each value of a map. Config keys are in the
[configuration reference](configuration.md).

With kubectl, use the short names that start with `mk`. If Strimzi is installed too, names such as `kc`, `kt` and `kafkatopic` select
its kinds.
";

/// Returns the page for these CustomResourceDefinitions.
pub(crate) fn page(definitions: &[Value]) -> String {
    definitions.iter().map(section).fold(INTRODUCTION.to_owned(), |page, section| page + &section)
}

fn section(definition: &Value) -> String {
    let schema = definition.pointer("/spec/versions/0/schema/openAPIV3Schema").unwrap_or(&Value::Null);
    let kind = text(definition, "/spec/names/kind");
    let (group, version) = (text(definition, "/spec/group"), text(definition, "/spec/versions/0/name"));
    let short_names =
        definition.pointer("/spec/names/shortNames").and_then(Value::as_array).into_iter().flatten();
    let short_names: Vec<_> = short_names.filter_map(Value::as_str).map(|name| format!("`{name}`")).collect();
    let mut rows = Vec::new();
    add_fields(&mut rows, "", schema);
    format!(
        "\n## {kind}\n\n{}\n\nAPI version: `{group}/{version}`. Short names: {}.\n\n| field | type | description |\n|---|---|---|\n{}",
        description(schema),
        short_names.join(", "),
        rows.concat()
    )
}

/// Adds a table row for each field below `schema`. `prefix` is the path of `schema`, with a trailing dot.
fn add_fields(rows: &mut Vec<String>, prefix: &str, schema: &Value) {
    let required = schema.get("required").and_then(Value::as_array);
    let fields = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
    // Skip config keys, which are the only fields with a dot in their name.
    for (name, field) in fields.filter(|(name, _)| !name.contains('.')) {
        let is_required = required.is_some_and(|names| names.iter().any(|required| required == name));
        let (path, required) = (format!("{prefix}{name}"), if is_required { ", required" } else { "" });
        rows.push(format!("| `{path}` | {}{required} | {} |\n", type_name(field), details(field)));
        match (field.get("items"), field.get("additionalProperties")) {
            (Some(item), _) => add_fields(rows, &format!("{path}[]."), item),
            (None, Some(value)) => add_fields(rows, &format!("{path}.*."), value),
            (None, None) => add_fields(rows, &format!("{path}."), field),
        }
    }
}

fn type_name(schema: &Value) -> String {
    match (schema.get("items"), schema.get("additionalProperties"), text(schema, "/type")) {
        (Some(item), ..) => format!("list of {}", type_name(item)),
        (_, Some(value), _) => format!("map of {}", type_name(value)),
        _ if schema.get("x-kubernetes-int-or-string").is_some() => "integer or string".to_owned(),
        (.., "") => "any".to_owned(),
        (.., name) => name.to_owned(),
    }
}

/// Returns a field's description, followed by its allowed values and its default.
fn details(field: &Value) -> String {
    let code =
        |value: &Value| value.as_str().map_or_else(|| format!("`{value}`"), |text| format!("`{text}`"));
    let mut sentences = vec![description(field)];
    if let Some(values) = field.get("items").unwrap_or(field).get("enum").and_then(Value::as_array) {
        let values: Vec<_> = values.iter().filter(|value| !value.is_null()).map(code).collect();
        sentences.push(format!("Values: {}.", values.join(", ")));
    }
    let default = field.get("default").filter(|value| *value != "" && !value.is_object());
    sentences.extend(default.map(|value| format!("Default: {}.", code(value))));
    sentences.join(" ").trim().replace('|', "\\|")
}

/// Returns the description on one line.
fn description(schema: &Value) -> String {
    text(schema, "/description").split_whitespace().collect::<Vec<_>>().join(" ")
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}
