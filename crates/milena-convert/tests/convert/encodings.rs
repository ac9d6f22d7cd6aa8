//! Tests input as editors, shells and web pages produce it: different encodings, line endings and formatting.

use super::*;

#[test]
fn encoding_and_line_endings_do_not_matter() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    for name in SAMPLES {
        let text = sample(name);
        let expected = converted("-", text.as_str()).unwrap();
        let mut saved = vec![
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            format!("\u{feff}{}\u{1a}", text.trim_end()).into_bytes(),
            utf16(&format!("\u{feff}{text}")),
            [text.as_bytes(), b"# f\xfcr\n"].concat(),
        ];
        saved.extend(name.ends_with(".yaml").then(|| text.replace("\n  ", "\n\u{a0}\u{a0}").into_bytes()));
        for (number, bytes) in saved.into_iter().enumerate() {
            let found = converted("-", bytes).unwrap();
            assert_eq!(
                (&found.objects, &found.notes),
                (&expected.objects, &expected.notes),
                "{name}, {number}"
            );
        }
        assert_eq!(
            converted("-", format!("```yaml\n{text}```\n")).unwrap().objects,
            expected.objects,
            "{name}"
        );
    }
}

#[test]
fn values_that_do_not_decode_are_refused() {
    let utf16: Vec<u8> = "broker.id=1".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, start) in [
        (&b"# f\xfcr\nbroker.rack=f\xfcr"[..], "f:2: "),
        (b"kind: Kafka # f\xfcr\nmetadata:\n  name: f\xfcr", "f:3: "),
        (&utf16, "f: not a text file, or UTF-16 without a byte order mark"),
    ] {
        let error = converted("f", bytes).unwrap_err().to_string();
        assert!(error.starts_with(start) && error.ends_with("save as UTF-8"), "{error}");
    }
}

#[test]
fn quotes_around_values_are_stripped() {
    let converted = converted("-", "broker.id=1\nnum.partitions=\"3\"").unwrap();
    assert_eq!(
        find(&converted, "KafkaCluster", "kafka-milena")["spec"]["config"],
        json!({ "num.partitions": 3 })
    );
}

#[test]
fn json_lists_and_streams_are_parsed() {
    let text = sample("zones.yaml");
    let objects: Vec<Value> = text.split("---\n").map(|one| serde_yaml::from_str(one).unwrap()).collect();
    let stream: String = objects.iter().map(|object| format!("{object:#}\n").replace("  ", "\t")).collect();
    for json in [stream, json!(objects).to_string(), json!({ "kind": "List", "items": objects }).to_string()]
    {
        assert_eq!(converted("-", json).unwrap().objects, converted("-", text.as_str()).unwrap().objects);
    }
}

#[test]
fn parse_errors_include_the_line() {
    let doubling: String =
        (1..60).map(|level| format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1)).collect();
    for (text, said) in [
        ("kind: Kafka\nspec:\n\tkafka: {}".to_owned(), "f:3: found a tab character"),
        ("kind: Kafka\nspec:\n  replicas: {{ .Values.replicas }}".to_owned(), "f:3: this is a template"),
        ("kind: Kafka\n\tspec: {}".to_owned(), "f:2: found a tab character"),
        ("kind: Kafka\nspec: {}\nkind: KafkaTopic".to_owned(), "f:3: a second resource starts here"),
        ("kind: Kafka\nspec: [\n".to_owned(), "invalid YAML"),
        ("broker.id=1\nlog.dirs=C:\\users\\kafka".to_owned(), "f:2: \\u must be followed by 4 hex digits"),
        ("PK\u{3}\u{4}\0\0zip".to_owned(), "f: not a text file"),
        (format!("kind: &a0 Kafka\n{doubling}"), "expand beyond the limit"),
        (
            format!("kind: Kafka\na: {}{}{}", "&n [".repeat(50), "x".repeat(1 << 20), "]".repeat(50)),
            "limit of 64 MiB",
        ),
        (format!("kind: {}", "[".repeat(100) + &"]".repeat(100)), "nested too deeply"),
    ] {
        let error = converted("f", text).unwrap_err().to_string();
        assert!(error.contains(said), "{said}: {error}");
    }
}
