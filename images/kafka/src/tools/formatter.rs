//! The console consumer's output: equivalents of Kafka's message formatters and built-in deserializers.

use std::{collections::BTreeMap, fmt::LowerExp};

use bytes::Bytes;
use milena_admin::Record;

/// The Java packages of Kafka's formatters, since and before Kafka 3.8.
const FORMATTER_PACKAGES: [&str; 2] = ["org.apache.kafka.tools.consumer.", "kafka.tools."];
const DESERIALIZER_PACKAGE: &str = "org.apache.kafka.common.serialization.";

/// Converts a field to the text that Java prints for the deserialized object. Returns `None` if the field
/// does not have the type's size or range.
type Deserialize = fn(&[u8]) -> Option<Vec<u8>>;

/// Kafka's deserializers, by class name without the `Deserializer` suffix.
const DESERIALIZERS: [(&str, Deserialize); 11] = [
    ("String", |bytes| text(String::from_utf8_lossy(bytes))),
    ("UUID", |bytes| text(String::from_utf8_lossy(bytes).to_ascii_lowercase())),
    ("Short", |bytes| text(i16::from_be_bytes(bytes.try_into().ok()?))),
    ("Integer", |bytes| text(i32::from_be_bytes(bytes.try_into().ok()?))),
    ("Long", |bytes| text(i64::from_be_bytes(bytes.try_into().ok()?))),
    ("Float", |bytes| text(java_float(f32::from_be_bytes(bytes.try_into().ok()?)))),
    ("Double", |bytes| text(java_float(f64::from_be_bytes(bytes.try_into().ok()?)))),
    ("Boolean", |bytes| matches!(bytes, [0 | 1]).then_some(bytes == [1]).and_then(text)),
    ("Bytes", |bytes| Some(bytes.iter().flat_map(|byte| escaped(*byte)).collect())),
    // For byte arrays and byte buffers, Java prints the object's identity or position. Print the content
    // instead.
    ("ByteArray", |bytes| Some(bytes.to_vec())),
    ("ByteBuffer", |bytes| Some(bytes.to_vec())),
];

fn text(value: impl ToString) -> Option<Vec<u8>> {
    Some(value.to_string().into_bytes())
}

fn escaped(byte: u8) -> Vec<u8> {
    match byte {
        b' '..=b'~' if byte != b'\\' => vec![byte],
        _ => format!("\\x{byte:02X}").into_bytes(),
    }
}

/// Formats a number like Java's `Double.toString`.
fn java_float(number: impl LowerExp + ToString) -> String {
    let with_fraction = |digits: &str| format!("{digits}{}", if digits.contains('.') { "" } else { ".0" });
    let scientific = format!("{number:e}");
    match scientific.split_once('e') {
        None => scientific.replace("inf", "Infinity"),
        Some((_, exponent)) if matches!(exponent.parse(), Ok(-3..=6)) => with_fraction(&number.to_string()),
        Some((digits, exponent)) => format!("{}E{exponent}", with_fraction(digits)),
    }
}

/// Formats records for standard output.
pub(crate) struct Formatter {
    properties: BTreeMap<String, String>,
    /// The deserializers and their names, by field: `key`, `value` or `headers`.
    deserializers: BTreeMap<&'static str, (&'static str, Deserialize)>,
    prints_records: bool,
}

impl Formatter {
    /// Creates the formatter for the class in `--formatter`. Fails for a formatter or deserializer that has
    /// no equivalent here, because the output would be wrong.
    pub(crate) fn new(
        class: Option<&str>,
        properties: BTreeMap<String, String>,
    ) -> Result<Formatter, String> {
        let name =
            class.map(|class| FORMATTER_PACKAGES.iter().find_map(|package| class.strip_prefix(package)));
        let prints_records = match name {
            None | Some(Some("DefaultMessageFormatter" | "LoggingMessageFormatter")) => true,
            Some(Some("NoOpMessageFormatter")) => false,
            Some(_) => {
                return Err(format!(
                    "--formatter: the Java class {} cannot be loaded, because this image has no Java. Use Kafka's \
                     DefaultMessageFormatter, `milena consume` for records with schemas, or kafka-consumer-groups for \
                     committed offsets",
                    class.unwrap_or_default()
                ));
            }
        };
        let mut deserializers = BTreeMap::new();
        for field in ["key", "value", "headers"] {
            let property = format!("{field}.deserializer");
            let Some(class) = properties.get(&property).map(|class| class.trim()) else { continue };
            let name =
                class.strip_prefix(DESERIALIZER_PACKAGE).and_then(|name| name.strip_suffix("Deserializer"));
            let known = DESERIALIZERS.into_iter().find(|(known, _)| Some(*known) == name).ok_or_else(|| {
                format!(
                    "{property}: the Java class {class} cannot be loaded, because this image has no Java. Use \
                     {DESERIALIZER_PACKAGE}TYPEDeserializer, where TYPE is one of {}, or `milena consume` for records \
                     with schemas",
                    DESERIALIZERS.map(|(name, _)| name).join(", ")
                )
            })?;
            deserializers.insert(field, known);
        }
        Ok(Formatter { properties, deserializers, prints_records })
    }

    /// Returns a record's output. Fails if a deserializer rejects a field that is printed.
    pub(crate) fn format(&self, record: &Record) -> Result<Vec<u8>, String> {
        let is_on = |name, default| self.property(name, default).trim_ascii().eq_ignore_ascii_case(b"true");
        if !self.prints_records {
            return Ok(Vec::new());
        }
        let time = || record.timestamp.map_or("NO_TIMESTAMP".to_owned(), |time| format!("CreateTime:{time}"));
        let parts = [
            is_on("print.timestamp", "").then(|| Ok(time().into_bytes())),
            is_on("print.partition", "").then(|| Ok(format!("Partition:{}", record.partition).into_bytes())),
            is_on("print.offset", "").then(|| Ok(format!("Offset:{}", record.offset).into_bytes())),
            is_on("print.headers", "").then(|| self.format_headers(record)),
            is_on("print.key", "").then(|| self.format_field("key", record.key.as_ref())),
            is_on("print.value", "true").then(|| self.format_field("value", record.value.as_ref())),
        ];
        let parts = parts.into_iter().flatten().collect::<Result<Vec<_>, _>>()?;
        let mut line = parts.join(self.property("key.separator", "\t"));
        line.extend(self.property("line.separator", "\n"));
        Ok(line)
    }

    fn property<'a>(&'a self, name: &str, default: &'a str) -> &'a [u8] {
        self.properties.get(name).map_or(default, String::as_str).as_bytes()
    }

    fn format_headers(&self, record: &Record) -> Result<Vec<u8>, String> {
        if record.headers.is_empty() {
            return Ok(b"NO_HEADERS".to_vec());
        }
        let each = record.headers.iter().map(|header| {
            let value = self.format_field("headers", header.value.as_ref())?;
            Ok([header.key.as_bytes(), b":", &value].concat())
        });
        Ok(each.collect::<Result<Vec<_>, String>>()?.join(self.property("headers.separator", ",")))
    }

    fn format_field(&self, field: &str, bytes: Option<&Bytes>) -> Result<Vec<u8>, String> {
        match (bytes, self.deserializers.get(field)) {
            (None, _) => Ok(self.property("null.literal", "null").to_vec()),
            (Some(bytes), None) => Ok(bytes.to_vec()),
            (Some(bytes), Some((name, deserialize))) => deserialize(bytes).ok_or_else(|| {
                format!("{name}Deserializer cannot read the {field} of {} bytes", bytes.len())
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format(class: Option<&str>, deserializer: &str, value: Option<&[u8]>) -> Result<String, String> {
        let properties =
            [("value.deserializer".to_owned(), format!("{DESERIALIZER_PACKAGE}{deserializer}Deserializer"))];
        let value = value.map(Bytes::copy_from_slice);
        let record =
            Record { partition: 0, offset: 0, timestamp: None, key: None, value, headers: Vec::new() };
        Ok(String::from_utf8(Formatter::new(class, properties.into())?.format(&record)?).unwrap())
    }

    #[test]
    fn deserializers_print_like_java() {
        for (name, value, expected) in [
            ("String", &b"a\xff"[..], "a\u{fffd}"),
            ("Short", &(-2i16).to_be_bytes(), "-2"),
            ("Integer", &70_000i32.to_be_bytes(), "70000"),
            ("Long", &i64::MIN.to_be_bytes(), "-9223372036854775808"),
            ("Float", &0.1f32.to_be_bytes(), "0.1"),
            ("Double", &0f64.to_be_bytes(), "0.0"),
            ("Double", &0.001f64.to_be_bytes(), "0.001"),
            ("Double", &0.000_25f64.to_be_bytes(), "2.5E-4"),
            ("Double", &9_999_999f64.to_be_bytes(), "9999999.0"),
            ("Double", &1e7f64.to_be_bytes(), "1.0E7"),
            ("Double", &f64::NEG_INFINITY.to_be_bytes(), "-Infinity"),
            ("Double", &f64::NAN.to_be_bytes(), "NaN"),
            ("Boolean", &[1], "true"),
            ("Bytes", b"a\\\n\xfe", "a\\x5C\\x0A\\xFE"),
        ] {
            assert_eq!(format(None, name, Some(value)), Ok(format!("{expected}\n")), "{name}");
        }
        assert_eq!(format(None, "Long", None).unwrap(), "null\n");
        assert!(format(None, "Long", Some(b"abc")).unwrap_err().contains("value of 3 bytes"));
        assert!(format(None, "Boolean", Some(&[2])).is_err());
    }

    #[test]
    fn only_classes_with_an_equivalent_are_accepted() {
        let with = |class| format(Some(class), "String", Some(b"a"));
        assert_eq!(with("kafka.tools.DefaultMessageFormatter").unwrap(), "a\n");
        assert_eq!(with("org.apache.kafka.tools.consumer.NoOpMessageFormatter").unwrap(), "");
        assert!(with("com.example.DefaultMessageFormatter").unwrap_err().contains("cannot be loaded"));
        assert!(format(None, "Avro", None).unwrap_err().starts_with("value.deserializer: "));
    }
}
