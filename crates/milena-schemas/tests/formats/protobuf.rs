use milena_schemas::Format::Protobuf;

use crate::*;

pub(crate) const ORDER: &str = "// An order.
    syntax = 'proto3'; package shop;
    import 'google/protobuf/timestamp.proto'; import 'confluent/meta.proto';
    option java_package = 'com.shop';
    enum State { NEW = 0; PAID = 1; }
    message Order {
      message Item { sint32 count = 1; }
      oneof payer { string mail = 7; int32 account = 6; }
      int64 id = 1 [deprecated = true, (confluent.field_meta).tags = 'PII'];
      map<string, Item> items = 3; /* by article */
      repeated State states = 2;
      reserved 9, 11 to 12; reserved 'old'; reserved 20 to max;
      optional string note = 4;
      google.protobuf.Timestamp at = 5;
      Order next = 8;
    }
    service Shop { rpc Place(Order) returns (stream Order.Item); }";

const STORED: &str = "syntax = 'proto3';
package shop;

import 'google/protobuf/timestamp.proto';
import 'confluent/meta.proto';

option java_package = 'com.shop';

message Order {
  reserved 9, 11 to 12;
  reserved 20 to max;
  reserved 'old';

  int64 id = 1 [
    deprecated = true,
    (confluent.field_meta).tags = 'PII'
  ];
  map<string, Item> items = 3;
  repeated State states = 2;
  optional string note = 4;
  google.protobuf.Timestamp at = 5;
  Order next = 8;

  oneof payer {
    string mail = 7;
    int32 account = 6;
  }

  message Item {
    sint32 count = 1;
  }
}
enum State {
  NEW = 0;
  PAID = 1;
}

service Shop {
  rpc Place (Order) returns (stream Order.Item);
}
";

fn proto3(body: &str) -> String {
    format!("syntax = 'proto3'; message M {{ {body} }}")
}

#[test]
fn stored_text_matches_confluent() {
    let order = parse(Protobuf, ORDER);
    let stored: Vec<_> = order.text().lines().map(str::trim_end).collect();
    assert_eq!(stored, quoted(STORED).lines().collect::<Vec<_>>());
    assert_eq!(order.name(), Some("shop.Order"));
    let old = "syntax = 'proto2';\n\nmessage M {\n  optional string a = 1 [default = 'x\\n'];\n  \
               optional bytes b = 2 [default = '\\001'];\n\n  repeated group G = 3 {\n    required int32 c = 1;\n  }\n}\n";
    assert_eq!(parse(Protobuf, old).text(), quoted(old));
}

#[test]
fn confluent_only_syntax_is_accepted() {
    let text = "option (a) = ['= [', {b: [1]}]; message M { extensions 5 [declaration = {name: ']'}]; }";
    let stored = "option (a) = [ '= [', { b: [ 1 ] } ]; message M { extensions 5; }";
    assert_eq!(parse(Protobuf, text).text().split_whitespace().collect::<Vec<_>>().join(" "), quoted(stored));
}

#[test]
fn descriptor_and_text_normalize_to_the_same_schema() {
    let order = parse(Protobuf, ORDER);
    let described = parse(Protobuf, &order.formatted_text("serialized").unwrap());
    assert!(described.text().contains("repeated .shop.Order.ItemsEntry items = 3;"), "{}", described.text());
    assert_eq!(described.normalized_text(), order.normalized_text());
    assert!(
        order
            .normalized_text()
            .contains("repeated .shop.State states = 2;\n  map<string, .shop.Order.Item> items = 3;")
    );
    assert_eq!(reason_names(&described, &order) + &reason_names(&order, &described), "");
}

#[test]
fn invalid_schemas_are_rejected_with_the_cause() {
    for (text, cause) in [
        ("not a schema", "line 1: "),
        ("nonsense", "line 1: "),
        ("syntax = 'proto3';\n/* a\ncomment */\nmessage M { string a }", "line 4: "),
        (&proto3("Other a = 1;"), "Could not resolve type Other"),
        (&proto3("string a = 1; string b = 1;"), "two fields with the number 1"),
        (&proto3("string a = 1; string a = 2;"), "field a twice"),
        (&proto3("message A {} enum A { X = 0; }"), "M.A is defined twice"),
    ] {
        assert_rejected(Protobuf, text, cause);
    }
}

#[test]
fn wire_compatible_type_changes_are_allowed() {
    let families = [
        "int32 int64 uint32 uint64 bool E",
        "sint32 sint64",
        "string bytes",
        "fixed32 sfixed32",
        "fixed64 sfixed64",
        "float",
        "double",
    ];
    let types = families.iter().flat_map(|family| family.split(' ').map(move |name| (family, name)));
    let schemas: Vec<_> = types
        .map(|(family, name)| {
            (family, parse(Protobuf, &proto3(&format!("{name} a = 1; enum E {{ X = 0; }}"))))
        })
        .collect();
    for ((written, writer), (read, reader)) in
        schemas.iter().flat_map(|a| schemas.iter().map(move |b| (a, b)))
    {
        assert_eq!(
            reason_names(reader, writer),
            if written == read { "" } else { "FIELD_SCALAR_KIND_CHANGED" }
        );
    }
}

#[test]
fn compatibility_matches_fields_by_number() {
    let rows = [
        ("string a = 1;", "string b = 1; int32 c = 2;", ""),
        ("string a = 1; int32 c = 2;", "", ""),
        ("string a = 1;", "M a = 1;", "FIELD_KIND_CHANGED"),
        ("message A {} M a = 1;", "message A {} A a = 1;", "FIELD_NAMED_TYPE_CHANGED"),
        ("message A {}", "", "MESSAGE_REMOVED"),
        (
            "message A { int32 a = 1; }",
            "message B {} message A { float a = 1; }",
            "FIELD_SCALAR_KIND_CHANGED",
        ),
        ("enum E { X = 0; Y = 1; } enum F { Z = 0; }", "enum E { W = 0; }", ""),
        ("map<string, int32> a = 1;", "map<string, int64> b = 1;", ""),
        ("map<string, int32> a = 1;", "map<int32, int32> a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
        ("map<string, int32> a = 1;", "repeated M a = 1;", "FIELD_KIND_CHANGED"),
        ("optional int32 a = 1;", "repeated int32 a = 1;", "FIELD_NUMERIC_LABEL_CHANGED"),
        ("optional string a = 1;", "repeated string a = 1;", ""),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", ""),
        (
            "int32 a = 1; int32 b = 2;",
            "oneof o { int32 a = 1; int32 b = 2; }",
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
        ),
        (
            "oneof o { int32 a = 1; } int32 b = 2;",
            "oneof o { int32 a = 1; int32 b = 2; }",
            "FIELD_MOVED_TO_EXISTING_ONEOF",
        ),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof p { int32 a = 1; }", "ONEOF_FIELD_REMOVED"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "int32 a = 1; int32 b = 2;", ""),
        ("oneof o { int32 a = 1; int32 b = 2; }", "", ""),
    ];
    assert_reasons(
        Protobuf,
        &rows.map(|(writer, reader, reasons)| (proto3(writer), proto3(reader), reasons)),
    );
    let required = "message M { required int32 a = 1; }";
    assert_reasons(
        Protobuf,
        &[
            ("message M {}", required, "REQUIRED_FIELD_ADDED"),
            (required, "message M {}", "REQUIRED_FIELD_REMOVED"),
            ("package a; message M {}", "package b; message M {}", "PACKAGE_CHANGED"),
        ],
    );
}

#[test]
fn references_are_decoded_and_compared() {
    let with = |of: &str| {
        let item =
            reference("item.proto", &format!("syntax = 'proto3'; package a; message Item {{ {of} n = 1; }}"));
        parse_with(
            Protobuf,
            "syntax = 'proto3'; package a.b; import 'item.proto'; message M { Item item = 1; }",
            &[item],
        )
    };
    assert_round_trips(&with("int32"), "{'item':{'n':150}}", &[0, 0x0a, 3, 8, 0x96, 1]);
    assert_eq!(reason_names(&with("int64"), &with("int32")), "");
    assert_eq!(
        reason_names(&with("string"), &with("int32")),
        "FIELD_SCALAR_KIND_CHANGED FIELD_NAMED_TYPE_CHANGED"
    );
}

#[test]
fn encoding_matches_the_specification() {
    let rows: &[(&str, &str, &[u8])] = &[
        ("int32", "0", &[]),
        ("optional int32", "0", &[8, 0]),
        ("int32", "-2", &[8, 0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]),
        ("sint64", "'-2'", &[8, 3]),
        ("fixed32", "1", &[0x0d, 1, 0, 0, 0]),
        ("double", "'NaN'", &[9, 0, 0, 0, 0, 0, 0, 0xf8, 0x7f]),
        ("string", "'\\u0000'", &[0x0a, 1, 0]),
        ("bytes", "'/w=='", &[0x0a, 1, 0xff]),
        ("repeated int32", "[3,270]", &[0x0a, 3, 3, 0x8e, 2]),
        ("map<int32, bool>", "{'1':true}", &[0x0a, 4, 8, 1, 0x10, 1]),
        (
            "google.protobuf.Timestamp",
            "'1969-12-31T23:59:59.000000001Z'",
            &[0x0a, 13, 8, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1, 0x10, 1],
        ),
        ("google.protobuf.Duration", "'10s'", &[0x0a, 2, 8, 10]),
        (
            "google.protobuf.Duration",
            "{'seconds':'0','nanos':1000000000}",
            &[0x0a, 6, 0x10, 0x80, 0x94, 0xeb, 0xdc, 3],
        ),
        ("google.protobuf.FieldMask", "'aB,c'", b"\x0a\x08\x0a\x03a_b\x0a\x01c"),
        ("google.protobuf.Any", "{}", &[0x0a, 0]),
        ("google.protobuf.Any", "{'@type':'x/M','a':{}}", b"\x0a\x09\x0a\x03x/M\x12\x02\x0a\x00"),
        (
            "google.protobuf.Any",
            "{'@type':'/google.protobuf.Duration','value':'1s'}",
            b"\x0a\x1f\x0a\x19/google.protobuf.Duration\x12\x02\x08\x01",
        ),
        ("google.protobuf.Any", "{'type_url':'x/N','value':'CA=='}", b"\x0a\x08\x0a\x03x/N\x12\x01\x08"),
        ("google.protobuf.FieldDescriptorProto.Type", "'TYPE_STRING'", &[8, 9]),
        ("google.protobuf.Field.Kind", "'TYPE_BOOL'", &[8, 8]),
        ("google.protobuf.SourceCodeInfo", "{'location':[]}", &[0x0a, 0]),
        ("map<int32, int32>", "{'2':0,'0':1}", &[0x0a, 4, 8, 2, 0x10, 0, 0x0a, 4, 8, 0, 0x10, 1]),
        ("google.protobuf.Int32Value", "0", &[0x0a, 0]),
        (
            "google.protobuf.Struct",
            "{'k':[null]}",
            &[0x0a, 13, 0x0a, 11, 0x0a, 1, b'k', 0x12, 6, 0x32, 4, 0x0a, 2, 8, 0],
        ),
        (
            "google.protobuf.Struct",
            "{'b':true,'':false}",
            b"\x0a\x11\x0a\x07\x0a\x01b\x12\x02\x20\x01\x0a\x06\x0a\x00\x12\x02\x20\x00",
        ),
        ("google.type.Date", "{'year':0,'month':0,'day':3}", &[0x0a, 2, 0x18, 3]),
        ("google.type.PhoneNumber", "{'extension':'1'}", &[0x0a, 3, 0x1a, 1, b'1']),
        ("confluent.type.Decimal", "'-1.2'", &[0x0a, 7, 0x0a, 1, 0xf4, 0x10, 2, 0x18, 1]),
    ];
    for (of, json, bytes) in rows {
        assert_round_trips(
            &parse(Protobuf, &proto3(&format!("{of} a = 1;"))),
            &format!("{{'a':{json}}}"),
            &[&[0], *bytes].concat(),
        );
    }
    let old =
        parse(Protobuf, "message M { repeated int32 a = 1; optional group G = 2 { required bool b = 1; } }");
    assert_round_trips(&old, "{'a':[1,2],'g':{'b':false}}", &[0, 8, 1, 8, 2, 0x13, 8, 0, 0x14]);
    assert_mismatch(&old, "{'g':{}}", "g.b: this field is required");
}

#[test]
fn records_name_their_message_and_merge_as_protobuf_does() {
    let order = parse(Protobuf, ORDER);
    assert_eq!(
        order.encode(1, &quoted("{'count':1}"), Some("Item")).unwrap(),
        [0, 0, 0, 0, 1, 4, 0, 0, 8, 2]
    );
    assert_eq!(order.decode(&[4, 0, 0, 8, 2]).unwrap(), quoted("{'count':1}"));
    assert!(order.decode(&[2, 2]).unwrap_err().0.contains("does not have"));
    assert!(
        order
            .encode(1, "{}", Some("Other"))
            .unwrap_err()
            .0
            .ends_with("its messages are: shop.Order, shop.Order.Item")
    );
    // Decoding must merge these bytes as Protobuf does. They set two fields of one oneof, and contain an
    // unknown field, an unknown enum value, and a message field that occurs twice.
    let merged =
        order.decode(&[0, 0x3a, 0, 0x30, 5, 0x78, 1, 0x10, 1, 0x10, 9, 0x2a, 2, 8, 1, 0x2a, 2, 0x10, 1]);
    let expected =
        "{'account':5,'id':'0','items':{},'states':['PAID',9],'at':'1970-01-01T00:00:01.000000001Z'}";
    assert_eq!(merged.unwrap(), quoted(expected));
    assert_eq!(
        encode(&parse(Protobuf, &proto3("int64 user_id = 1; M m = 2;")), "{'userId':1,'m':null}"),
        [0, 8, 1]
    );
    for (json, cause) in [
        ("{'mail':'a','account':1}", "account: mail is set already"),
        ("{'states':['OLD']}", "states[0]: expected one of NEW, PAID"),
        ("{'next':{'items':{'a':{'count':3000000000}}}}", "next.items.a.count: expected the type sint32"),
        ("{'at':'yesterday'}", "at: invalid google.protobuf.Timestamp"),
    ] {
        assert_mismatch(&order, json, cause);
    }
}

#[test]
fn extensions_have_their_full_name_in_brackets() {
    let other = reference(
        "b.proto",
        "package b; message M { extensions 5 to 9; } extend M { optional int32 x = 5; }",
    );
    let text = "package a; import 'b.proto'; message O { optional b.M m = 1; extend b.M { repeated string y = 6; } }";
    let schema = parse_with(Protobuf, text, &[other]);
    assert_round_trips(&schema, "{'m':{'[b.x]':1,'[a.O.y]':['z']}}", &[0, 0x0a, 5, 0x28, 1, 0x32, 1, b'z']);
    assert_round_trips(&schema, "{'m':{}}", &[0, 0x0a, 0]);
}

#[test]
fn schemas_of_protovalidate_parse() {
    let rules = "package buf.validate; import 'google/protobuf/descriptor.proto';
        message Rules { optional google.protobuf.FieldDescriptorProto.Type t = 1; optional google.protobuf.Edition e = 2; }
        extend google.protobuf.FieldOptions { optional Rules field = 1159; }";
    let text =
        proto3("string a = 1 [(buf.validate.field) = {}]; string b = 2 [(buf.validate.field).string = { }];");
    let schema = parse_with(Protobuf, &text, &[reference("validate.proto", parse(Protobuf, rules).text())]);
    assert!(schema.text().contains("(buf.validate.field) = {\n  }"), "{}", schema.text());
    assert_round_trips(&schema, "{'a':'x','b':''}", &[0, 0x0a, 1, b'x']);
}

#[test]
fn packages_may_have_hyphens_and_leading_digits() {
    for package in ["my-db.public.orders", "db.public.2024_orders", "my-db", "1.e5"] {
        let text = format!(
            "package {package}; message M {{ optional .{package}.M m = 1; optional double package = 2 [default = -1.5e-3]; }}"
        );
        let schema = parse(Protobuf, &text);
        assert_eq!(schema.name(), Some(format!("{package}.M").as_str()));
        let described = parse(Protobuf, &schema.formatted_text("serialized").unwrap());
        assert_eq!(described.normalized_text(), schema.normalized_text());
        assert_round_trips(&described, "{'m':{}}", &[0, 0x0a, 0]);
    }
}

#[test]
fn schemas_that_protoc_rejects_still_encode_records() {
    let text =
        proto3("enum A { X = 1; } enum B { X = 0; } A a = 1; int32 a_b = 2; int32 aB = 3; reserved 3;");
    assert_round_trips(&parse(Protobuf, &text), "{'a':'X','a_b':0,'aB':2}", &[0, 8, 1, 0x18, 2]);
}
