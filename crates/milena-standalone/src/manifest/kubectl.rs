//! Parses YAML the way kubectl does. It accepts much of YAML 1.1, such as `yes`, `010`, `604_800_000` and
//! merge keys, but not all: `1:30` is a string.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

/// Converts a document to the JSON that kubectl would produce.
///
/// # Errors
/// The text is not valid YAML.
pub(crate) fn read(text: &str) -> Result<Value, serde_yaml::Error> {
    // JSON allows tabs in places where YAML does not.
    if text.trim_start().starts_with('{')
        && let Ok(value) = serde_json::from_str(text)
    {
        return Ok(value);
    }
    Reader(text).deserialize(serde_yaml::Deserializer::from_str(text))
}

/// A deserialization visitor that knows the source text.
#[derive(Clone, Copy)]
struct Reader<'a>(&'a str);

impl Reader<'_> {
    /// Returns whether this slice of the source is unquoted and has no `!!str` tag.
    fn is_plain(self, part: &str) -> bool {
        let Some(start) = part.as_ptr().addr().checked_sub(self.0.as_ptr().addr()) else { return false };
        let around = self.0.get(..start).zip(self.0.get(start.saturating_add(part.len())..));
        around.is_some_and(|(before, behind)| {
            !behind.starts_with(['"', '\'']) && !before.trim_end().ends_with("!!str")
        })
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that JSON can represent")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    /// Handles an empty document.
    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        number(value).ok_or_else(|| E::custom(format_args!("{value} is not a valid JSON number")))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    /// Handles a string that appears verbatim in the source.
    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Value, E> {
        let resolved = if self.is_plain(text) { resolve(text) } else { None };
        Ok(resolved.unwrap_or_else(|| text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut all = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            all.push(item);
        }
        Ok(all.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut all = Map::new();
        while let Some(key) = fields.next_key_seed(self)? {
            let value = fields.next_value_seed(self)?;
            match key {
                Value::String(key) if key == "<<" => merge(&mut all, value).map_err(A::Error::custom)?,
                Value::String(key) => _ = all.insert(key, value),
                Value::Number(_) | Value::Bool(_) => _ = all.insert(key.to_string(), value),
                _ => return Err(A::Error::custom("a field name must be a string")),
            }
        }
        Ok(all.into())
    }
}

/// Applies a merge key. As in kubectl, later fields override earlier ones.
fn merge(into: &mut Map<String, Value>, value: Value) -> Result<(), &'static str> {
    match value {
        Value::Object(fields) => into.extend(fields),
        // In a list of maps, the first takes precedence.
        Value::Array(maps) => {
            for map in maps.into_iter().rev() {
                let Value::Object(fields) = map else { return Err(INVALID_MERGE_KEY) };
                into.extend(fields);
            }
        }
        _ => return Err(INVALID_MERGE_KEY),
    }
    Ok(())
}

const INVALID_MERGE_KEY: &str = "<< requires a mapping or a list of mappings, as in `<<: *name`";

/// Resolves the booleans and numbers that YAML 1.1 has in addition to those of 1.2.
fn resolve(text: &str) -> Option<Value> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => return Some(true.into()),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => return Some(false.into()),
        _ if !text.starts_with(|letter: char| letter.is_ascii_digit() || matches!(letter, '+' | '-')) => {
            return None;
        }
        _ => {}
    }
    let plain = text.replace('_', "");
    let (sign, digits) = match plain.strip_prefix(['+', '-']) {
        Some(digits) => (plain.get(..1).unwrap_or_default(), digits),
        None => ("", plain.as_str()),
    };
    let (base, digits) = match digits.get(..2).map(str::to_ascii_lowercase).as_deref() {
        Some("0x") => (16, digits.get(2..)?),
        Some("0o") => (8, digits.get(2..)?),
        Some("0b") => (2, digits.get(2..)?),
        Some(other) if other.starts_with('0') => (8, digits),
        _ => (10, digits),
    };
    // Reject a second sign.
    let signed = format!("{sign}{digits}");
    if digits.starts_with(|letter: char| letter.is_ascii_alphanumeric()) {
        if let Ok(value) = i64::from_str_radix(&signed, base) {
            return Some(value.into());
        }
        if let Ok(value) = u64::from_str_radix(&signed, base) {
            return Some(value.into());
        }
    }
    let is_decimal = plain.chars().all(|letter| letter.is_ascii_digit() || "+-.eE".contains(letter));
    plain.parse().ok().filter(|_| is_decimal).and_then(number)
}

/// Converts a float as Go's JSON does: `1e3` becomes 1000, which is valid for an integer field.
fn number(value: f64) -> Option<Value> {
    if value.fract() == 0.0
        && let Ok(whole) = format!("{value:.0}").parse::<i64>()
    {
        return Some(whole.into());
    }
    Number::from_f64(value).map(Value::Number)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_what_kubectl_makes_of_them() {
        for (text, value) in [
            ("yes", json!(true)),
            ("On", json!(true)),
            ("y", json!(true)),
            ("n", json!(false)),
            ("OFF", json!(false)),
            ("TRUE", json!(true)),
            ("yEs", json!("yEs")),
            ("'yes'", json!("yes")),
            ("\"no\"", json!("no")),
            ("!!str yes", json!("yes")),
            ("|-\n  yes", json!("yes")),
            ("yes # as before", json!(true)),
            ("&a on", json!(true)),
            ("604_800_000", json!(604_800_000)),
            ("'604_800_000'", json!("604_800_000")),
            ("-1_000", json!(-1000)),
            ("+7", json!(7)),
            ("010", json!(8)),
            ("-010", json!(-8)),
            ("0o17", json!(15)),
            ("08", json!(8)),
            ("0x1F", json!(31)),
            ("0X_1f", json!(31)),
            ("0b1010_1010", json!(170)),
            ("18_446_744_073_709_551_615", json!(u64::MAX)),
            ("1e3", json!(1000)),
            ("1_000.5", json!(1000.5)),
            ("0.50", json!(0.5)),
            ("1:30:00", json!("1:30:00")),
            ("2026-03-01", json!("2026-03-01")),
            ("10Gi", json!("10Gi")),
            ("--1", json!("--1")),
            ("+inf", json!("+inf")),
            ("~", json!(null)),
            ("", json!(null)),
            ("1.2.3", json!("1.2.3")),
        ] {
            assert_eq!(read(&format!("# für\nä: {text}\n")).unwrap(), json!({ "ä": value }), "{text}");
        }
        assert!(read("a: .inf").is_err());
        assert_eq!(read("{\n\t\"a\": \"yes\"\n}").unwrap(), json!({"a": "yes"}));
        assert_eq!(
            read("{a: yes, 'b': 'yes', 1: [on], true: x}").unwrap(),
            json!({"a": true, "b": "yes", "1": [true], "true": "x"})
        );
    }

    #[test]
    fn fields_of_anchors_are_merged() {
        let all = "a: &a {x: 1, y z: 2}\nb: &b {x: 3, w: 4}\n";
        let merged =
            |text: &str| read(&format!("{all}c:\n  {}\n", text.replace('\n', "\n  "))).unwrap()["c"].clone();
        assert_eq!(merged("<<: *a\nx: 5"), json!({"x": 5, "y z": 2}));
        assert_eq!(merged("<<: [*a, *b]"), json!({"x": 1, "y z": 2, "w": 4}));
        assert_eq!(merged("<<: *a\n<<: *b"), json!({"x": 3, "y z": 2, "w": 4}));
        assert!(read("a: {<<: 1}").is_err() && read("a: {<<: [1]}").is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_text_does_not_panic(text in "[-a-z0-9_+.:&*<'\"{}\\[\\],ä \n]*") {
            let _ = read(&text);
        }
    }
}
