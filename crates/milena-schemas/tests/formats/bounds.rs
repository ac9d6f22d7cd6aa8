//! Tests that no schema or record can crash the process or take unbounded time. Test threads have a 2 MiB
//! stack, like the broker's threads, so a stack overflow would show here too.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::*;

fn nest(open: &str, middle: &str, close: &str, levels: usize) -> String {
    open.repeat(levels) + middle + &close.repeat(levels)
}

#[test]
fn deep_schemas_work_up_to_the_limit_and_are_refused_beyond() {
    for (format, open, middle, close, levels) in [
        (Format::Avro, "{'type':'array','items':", "'int'", "}", 150),
        (Format::Json, "{'items':", "{}", "}", 150),
        (Format::Protobuf, "message M {", "", "}", 30),
    ] {
        let schema = parse(format, &nest(open, middle, close, levels));
        assert_eq!(reason_names(&schema, &schema), "");
        assert!(Schema::parse(format, &quoted(&nest(open, middle, close, 400)), &[]).is_err());
    }
    assert_rejected(Format::Protobuf, &format!("option (a) = {};", nest("{a:", "1", "}", 5000)), "malformed");
    assert_rejected(Format::Protobuf, &format!("package {}a;", "a.".repeat(100)), "too many parts");
    parse(Format::Protobuf, &format!("option a = '{}';", "é".repeat(30_000)));
    assert_rejected(Format::Protobuf, &"\u{1}é;".repeat(10_000), "line 1");
}

#[test]
fn unbounded_values_are_rejected() {
    let endless =
        parse(Format::Avro, "{'type':'record','name':'R','fields':[{'name':'r','type':'R','default':{}}]}");
    assert!(endless.decode(&[]).unwrap_err().0.contains("levels deep"));
    assert!(endless.encode(1, "{}", None).unwrap_err().0.contains("levels deep"));

    let field = format!("{{'name':'{}','type':'null'}}", "a".repeat(1000));
    let nulls = parse(
        Format::Avro,
        &format!("{{'type':'array','items':{{'type':'record','name':'R','fields':[{field}]}}}}"),
    );
    assert!(nulls.decode(&[0xfe, 0xff, 0xff, 0xff, 0xff, 0x7f]).unwrap_err().0.contains("more than 4 MiB"));

    let cycle = parse(Format::Json, "{'anyOf':[{'$ref':'#'},{'$ref':'#','title':''}]}");
    assert!(cycle.encode(1, "1", None).unwrap_err().0.contains("levels deep"));
    assert_eq!(reason_names(&cycle, &cycle), "");

    let message = parse(Format::Protobuf, "message M { optional M m = 1; }");
    let mut payload = Vec::new();
    for _ in 0..1000 {
        let [low, high] =
            [payload.len() & 0x7f | 0x80, payload.len() >> 7].map(|byte| u8::try_from(byte).unwrap());
        payload.splice(..0, [0x0a, low, high]);
    }
    assert!(message.decode(&[&[0], &payload[..]].concat()).unwrap_err().0.contains("levels deep"));
    assert!(message.decode(&[&[0], &[0x13; 5000][..]].concat()).unwrap_err().0.contains("levels deep"));
    assert!(
        message
            .encode(1, &quoted(&nest("{'m':", "{}", "}", 150)), None)
            .unwrap_err()
            .0
            .contains("levels deep")
    );
}

/// Each type uses the previous type twice, so a traversal without memoization would take 2^40 steps.
#[test]
fn shared_types_are_compared_once() {
    let avro = |of: &str| {
        let text = (0..40).fold(format!("{{'type':'fixed','name':'R0','size':{of}}}"), |inner, level| {
            let fields = format!("{{'name':'a','type':{inner}}},{{'name':'b','type':'R{level}'}}");
            format!("{{'type':'record','name':'R{}','fields':[{fields}]}}", level + 1)
        });
        parse(Format::Avro, &text)
    };
    assert!(reason_names(&avro("1"), &avro("2")).starts_with("FIXED_SIZE_MISMATCH"));
    let json = |of: &str| {
        let define = |level: u8| {
            format!(
                "'{}':{{'properties':{{'a':{{'$ref':'#/d/{level}'}},'b':{{'$ref':'#/d/{level}'}}}}}}",
                level + 1
            )
        };
        let definitions = Vec::from_iter((0..40).map(define)).join(",");
        parse(Format::Json, &format!("{{'$ref':'#/d/40','d':{{'0':{{'type':'{of}'}},{definitions}}}}}"))
    };
    assert!(reason_names(&json("string"), &json("null")).starts_with("TYPE_CHANGED"));
}

fn damage(random: &mut StdRng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let place = random.random_range(0..bytes.len());
    match random.random_range(0..4) {
        0 => bytes[place] = random.random(),
        1 => bytes[place] = bytes[random.random_range(0..bytes.len())],
        2 => bytes.insert(place, bytes[random.random_range(0..bytes.len())]),
        _ => drop(bytes.drain(place..bytes.len().min(place + random.random_range(1..20)))),
    }
    bytes
}

#[test]
fn damaged_schemas_and_records_are_refused_or_stable() {
    let mut random = StdRng::seed_from_u64(35);
    let proto_value =
        "{'id':1,'items':{'a':{'count':-1}},'states':[1],'at':'2024-05-17T14:30:00Z','next':{'mail':'m'}}";
    let described = parse(Format::Protobuf, protobuf::ORDER).formatted_text("serialized").unwrap();
    for (format, text, value) in [
        (
            Format::Avro,
            avro::ORDER,
            "{'id':1,'items':[{'price':2}],'tags':{'a':1},'next':{'id':2,'note':'n'}}",
        ),
        (Format::Json, json_schema::ORDER, "{'id':1,'prices':[2],'next':{'id':2,'note':'n'}}"),
        (Format::Protobuf, protobuf::ORDER, proto_value),
        (Format::Protobuf, &described, proto_value),
    ] {
        let whole = parse(format, text);
        let payload = encode(&whole, value);
        let (mut schemas, mut records) = (0, 0);
        for _ in 0..300 {
            let damaged = String::from_utf8_lossy(&damage(&mut random, quoted(text).as_bytes())).into_owned();
            if let Ok(schema) = Schema::parse(format, &damaged, &[]) {
                let again = Schema::parse(format, schema.text(), &[])
                    .unwrap_or_else(|error| panic!("{}: {error}", schema.text()));
                assert_eq!(reason_names(&again, &schema), "", "{damaged}");
                reason_names(&whole, &schema);
                drop((
                    schema.decode(&payload),
                    schema.encode(1, &quoted(value), None),
                    schema.normalized_text(),
                ));
                schemas += 1;
            }
            if let Ok(json) = whole.decode(&damage(&mut random, &payload)) {
                serde_json::from_str::<serde_json::Value>(&json).unwrap();
                if let Ok(record) = whole.encode(1, &json, None) {
                    assert_eq!(whole.decode(&record[5..]).unwrap(), json);
                    records += 1;
                }
            }
        }
        assert!(schemas > 10 && records > 3, "{format:?}: {schemas} schemas, {records} records");
    }
}

/// Returns a JSON Schema with a chain of `count` definitions that ends in `last`. `define` builds each
/// definition from the `$ref` to the next one.
fn chain(count: usize, define: impl Fn(&str) -> String, last: &str) -> Schema {
    let definitions = (0..count).map(|n| format!("'{n}':{}", define(&format!("{{'$ref':'#/d/{}'}}", n + 1))));
    parse(
        Format::Json,
        &format!("{{'$ref':'#/d/0','d':{{{},'{count}':{last}}}}}", Vec::from_iter(definitions).join(",")),
    )
}

#[test]
fn json_validation_is_bounded() {
    let arrays = parse(Format::Json, "{'type':'array','items':{'$ref':'#'}}");
    encode(&arrays, &nest("[", "", "]", 150));
    assert_mismatch(&arrays, &nest("[", "1", "]", 50), &"[0]".repeat(50));
    encode(&parse(Format::Json, &nest("{'items':", "{}", "}", 150)), &nest("[", "", "]", 150));

    let long = chain(400, str::to_owned, "{}");
    assert!(long.encode(1, "1", None).unwrap_err().0.contains("levels deep"));
    // Each of the value's 150 nesting levels is validated through all 150 `$ref`s, so validation would
    // recurse 150 × 150 levels deep.
    let repeated = chain(150, str::to_owned, "{'items':{'$ref':'#'}}");
    assert_mismatch(&repeated, &nest("[", "", "]", 150), "the value and its schema are nested too deeply");
    // Reporting the errors of all branches would take 2 to the power of 40 steps.
    let branching = chain(40, |next| format!("{{'anyOf':[{next},{{'allOf':[{next}]}}]}}"), "{'type':'null'}");
    assert!(branching.encode(1, &format!("\"{}\"", "a".repeat(100_000)), None).is_err());

    let backtracking = parse(Format::Json, "{'pattern':'^(a|a)*(?=b)'}");
    assert!(backtracking.encode(1, &format!("\"{}\"", "a".repeat(100)), None).is_err());
}

#[test]
fn protobuf_records_are_bounded() {
    let schema =
        parse(Format::Protobuf, "message M { optional google.protobuf.Any any = 1; repeated M m = 2; }");
    let wrap = |tag: u8, bytes: &[u8]| {
        let mut out = vec![tag];
        prost::encode_length_delimiter(bytes.len(), &mut out).unwrap();
        [&out, bytes].concat()
    };
    let decode = |message: &[u8]| schema.decode(&[&[0], message].concat());
    let packed =
        (0..2000).fold(Vec::new(), |inner, _| wrap(0x0a, &[wrap(0x0a, b"/M"), wrap(0x12, &inner)].concat()));
    assert!(decode(&packed).unwrap_err().0.contains("levels deep"));
    let deepest = (0..80).fold(Vec::new(), |inner, _| wrap(0x12, &inner));
    decode(&deepest).unwrap();
    assert!(decode(&wrap(0x12, &deepest[3..]).repeat(7000)).unwrap_err().0.contains("too large"));
    assert!(decode(&[0x12, 2, 8, 1]).unwrap_err().0.starts_with("m.any: expected the type"));
}
