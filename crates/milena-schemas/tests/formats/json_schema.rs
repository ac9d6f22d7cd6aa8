use milena_schemas::Format::Json;
use milena_schemas::find_lenient_incompatibilities;

use crate::*;

pub(crate) const ORDER: &str =
    "{'title':'Order','type':'object','required':['id'],'additionalProperties':false,
    'patternProperties':{'^x-':{'type':'boolean'}},
    'properties':{
        'id':{'type':'integer','minimum':1},
        'note':{'type':['null','string'],'maxLength':3,'pattern':'^[a-z]*$'},
        'state':{'enum':['NEW',1.0]},
        'prices':{'type':'array','uniqueItems':true,'items':{'$ref':'#/definitions/price'}},
        'next':{'oneOf':[{'type':'null'},{'$ref':'#'}]}},
    'definitions':{'price':{'type':'number','multipleOf':0.01,'exclusiveMinimum':0}}}";

const DRAFT4: &str = "'$schema':'http://json-schema.org/draft-04/schema#'";
const MODERN: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

#[test]
fn the_stored_text_keeps_order_and_digits() {
    let schema =
        parse(Json, "{ 'type': 'number',\n 'maximum': 1.50, 'default': 123456789012345678901234567890 }");
    assert_eq!(
        schema.text(),
        quoted("{'type':'number','maximum':1.50,'default':123456789012345678901234567890}")
    );
    assert_eq!(
        schema.normalized_text(),
        quoted("{'default':123456789012345678901234567890,'maximum':1.50,'type':'number'}")
    );
    assert_eq!(
        milena_schemas::indent(Json, &quoted("{'a':[1],'b':{}}")),
        quoted("{\n  'a': [\n    1\n  ],\n  'b': {}\n}")
    );
}

#[test]
fn invalid_schemas_are_rejected_with_the_cause() {
    for (text, cause) in [
        ("'string'", "expected a schema"),
        ("{'properties':{'a':{'type':'int'}}}", "properties.a.type: expected object, array"),
        ("{'properties':{'a':'string'}}", "properties.a: expected a schema"),
        ("{'type':'object','required':true}", "required: expected an array of names"),
        ("{'maxLength':'3'}", "maxLength: expected a number"),
        ("{'$ref':'#/definitions/a'}", "does not exist"),
        ("{'$ref':'other.json'}", "not in the references"),
    ] {
        assert_rejected(Json, text, cause);
    }
}

#[test]
fn a_ref_finds_references_ids_and_anchors() {
    let references = [
        reference("https://example.com/b/n.json", "{'type':'integer'}"),
        reference(
            "types.json",
            "{'$id':'https://example.com/a/types.json','definitions':{'a/b c':{'$ref':'../b/n.json'}}}",
        ),
    ];
    for text in [
        "{'$ref':'./types.json#/definitions/a~1b%20c'}",
        "{'$id':'https://example.com/b/main.json','allOf':[{'$ref':'n.json'}]}",
        "{'$id':'urn:x','allOf':[{'$ref':'types.json#/definitions/a~1b c'}]}",
        "{'allOf':[{'$ref':'#n'}],'definitions':{'x':{'$id':'#n','type':'integer'}}}",
        &format!("{{{MODERN},'$ref':'#n','$defs':{{'x':{{'$anchor':'n','type':'integer'}}}}}}"),
    ] {
        let schema = parse_with(Json, text, &references);
        assert_round_trips(&schema, "1", b"1");
        assert_mismatch(&schema, "'a'", "'a' is not of type 'integer'");
    }
}

#[test]
fn a_limit_may_be_loosened_or_dropped() {
    for (of, keyword, name) in [
        ("string", "Length", "LENGTH"),
        ("array", "Items", "ITEMS"),
        ("object", "Properties", "PROPERTIES"),
        ("number", "imum", "IMUM"),
    ] {
        let name = if keyword == "imum" { name.to_owned() } else { format!("_{name}") };
        let with = |bound: &str, value: u8| format!("{{'type':'{of}','{bound}{keyword}':{value}}}");
        let without = format!("{{'type':'{of}'}}");
        assert_reasons(
            Json,
            &[
                (&without, &with("max", 5), &format!("MAX{name}_ADDED")),
                (&without, &with("min", 5), &format!("MIN{name}_ADDED")),
                (&with("max", 5), &with("max", 4), &format!("MAX{name}_DECREASED")),
                (&with("min", 5), &with("min", 6), &format!("MIN{name}_INCREASED")),
                (&with("max", 5), &with("max", 6), ""),
                (&with("min", 5), &with("min", 4), ""),
                (&with("max", 5), &without, ""),
            ],
        );
    }
}

#[test]
fn types_and_their_combinations_may_widen() {
    let (text, number, both) =
        ("{'type':'string'}", "{'type':'number'}", "[{'type':'string'},{'type':'number'}]");
    let rows: &[(&str, &str, &str)] = &[
        (text, "{}", ""),
        ("{}", text, "TYPE_CHANGED"),
        ("false", text, ""),
        (text, number, "TYPE_CHANGED"),
        ("{'type':'integer'}", number, ""),
        (number, "{'type':'integer'}", "TYPE_NARROWED"),
        (text, "{'type':'string','title':'t','description':'d','default':'a','format':'email'}", ""),
        (text, "{'type':'string','pattern':'a'}", "PATTERN_ADDED"),
        ("{'pattern':'a'}", "{'pattern':'b'}", "PATTERN_CHANGED"),
        ("{'multipleOf':0.30}", "{'multipleOf':0.1}", ""),
        ("{'multipleOf':2}", "{'multipleOf':4}", "MULTIPLE_OF_EXPANDED"),
        ("{'multipleOf':2}", "{'multipleOf':3}", "MULTIPLE_OF_CHANGED"),
        ("{'type':'string','enum':['a']}", "{'type':'string','enum':['b','a']}", ""),
        ("{'enum':['a','b']}", "{'enum':['a']}", "ENUM_ARRAY_NARROWED"),
        ("{'const':1}", "{'const':2}", "ENUM_ARRAY_CHANGED"),
        ("{'type':'string','enum':['a']}", text, ""),
        (text, "{'type':['null','string']}", ""),
        ("{'type':['null','string']}", text, "TYPE_CHANGED"),
        (&format!("{{'oneOf':{both}}}"), "{'type':['number','null','string']}", ""),
        (&format!("{{'anyOf':{both}}}"), &format!("{{'oneOf':{both}}}"), "COMBINED_TYPE_CHANGED"),
        (&format!("{{'oneOf':{both}}}"), &format!("{{'oneOf':[{text}]}}"), "SUM_TYPE_NARROWED"),
        (&format!("{{'allOf':[{text}]}}"), &format!("{{'allOf':{both}}}"), "PRODUCT_TYPE_EXTENDED"),
        ("{'type':['null','string']}", "{'type':['null','number']}", "COMBINED_TYPE_SUBSCHEMAS_CHANGED"),
        (&format!("{{'anyOf':{both}}}"), &format!("{{'anyOf':[{{'type':['string','number']}},{text}]}}"), ""),
        (&format!("{{'not':{number}}}"), "{'not':{'type':'integer'}}", ""),
        ("{'not':{'type':'integer'}}", &format!("{{'not':{number}}}"), "NOT_TYPE_EXTENDED"),
        ("{'type':'array'}", &format!("{{'items':{text}}}"), "SCHEMA_ADDED"),
        ("{'type':'array'}", "{'uniqueItems':true}", "UNIQUE_ITEMS_ADDED"),
        (
            &format!("{{'items':[{text}]}}"),
            &format!("{{'items':{both}}}"),
            "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
        ),
        (&format!("{{'items':[{text}],'additionalItems':false}}"), &format!("{{'items':{both}}}"), ""),
        (
            &format!("{{{MODERN},'prefixItems':{both},'items':false}}"),
            &format!("{{{MODERN},'prefixItems':[{text}],'items':false}}"),
            "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
        ),
    ];
    assert_reasons(Json, rows);
}

#[test]
fn property_changes_depend_on_the_content_model() {
    let object =
        |properties: &str, rest: &str| format!("{{'type':'object','properties':{{{properties}}}{rest}}}");
    let (a, closed, texts) = (
        "'a':{'type':'string'}",
        ",'additionalProperties':false",
        ",'additionalProperties':{'type':'string'}",
    );
    let unevaluated = format!(",{MODERN},'unevaluatedProperties':false");
    let rows = [
        (object("", ""), object(a, ""), "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"),
        (object("", ""), object(a, ",'required':['a']"), "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"),
        (object("", ""), object("'a':{}", ""), ""),
        (object(a, ""), object("", ""), ""),
        (object("", closed), object(a, closed), ""),
        (object("", &unevaluated), object(a, &unevaluated), ""),
        (
            object("", closed),
            object(a, ",'required':['a']"),
            "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
        ),
        (object("", closed), object("'a':{'type':'string','default':''}", ",'required':['a']"), ""),
        (object(a, closed), object("", closed), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
        (object("", texts), object(a, texts), ""),
        (object(a, closed), object("", ",'patternProperties':{'^a':{'type':'string'}}"), ""),
        (
            object("", texts),
            object("'a':{'type':'number'}", texts),
            "TYPE_CHANGED PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
        ),
        (object(a, ""), object(a, closed), "ADDITIONAL_PROPERTIES_REMOVED"),
        (object(a, ""), object(a, texts), "ADDITIONAL_PROPERTIES_NARROWED"),
        (object(a, ""), object(a, ",'required':['a']"), "REQUIRED_ATTRIBUTE_ADDED"),
        (object(a, ",'required':['a']"), object(a, ""), ""),
        (object(a, ""), object(a, ",'dependencies':{'a':['b']}"), "DEPENDENCY_ARRAY_ADDED"),
    ];
    assert_reasons(Json, &rows);
    let coarser = parse(Json, &ORDER.replace("0.01", "0.1"));
    assert_eq!(
        reason_names(&coarser, &parse(Json, ORDER)),
        "COMBINED_TYPE_SUBSCHEMAS_CHANGED MULTIPLE_OF_EXPANDED"
    );
    for (row, is_taken) in [(0, true), (1, false), (8, true), (12, true), (14, false)] {
        let (old, new) = (parse(Json, &rows[row].0), parse(Json, &rows[row].1));
        assert_eq!(
            find_lenient_incompatibilities(Level::Backward, &new, &[(1, &old)]).is_empty(),
            is_taken,
            "{row}"
        );
    }
}

/// The definitions `a` and `b` refer to each other, and `a` changes incompatibly. The check first reaches `a`
/// inside an `anyOf`, which hides the incompatibility, and meanwhile assumes that `b` is compatible. It must
/// still find the incompatibility when it reaches `b` directly.
#[test]
fn incompatibility_inside_a_cycle_is_found() {
    let schema = |x: &str, of: &str| {
        let text = format!(
            "{{'properties':{{'x':{x},'y':{{'$ref':'#/definitions/b'}}}},'definitions':{{
              'a':{{'properties':{{'b':{{'$ref':'#/definitions/b'}},'v':{{'type':'{of}'}}}}}},
              'b':{{'properties':{{'a':{{'$ref':'#/definitions/a'}}}}}}}}}}"
        );
        parse(Json, &text)
    };
    let writer = schema("{'anyOf':[{'$ref':'#/definitions/a'}]}", "string");
    let reader = schema("{'anyOf':[{'$ref':'#/definitions/a'},{}]}", "number");
    assert_eq!(reason_names(&reader, &writer), "TYPE_CHANGED");
}

#[test]
fn only_valid_values_are_encoded() {
    let order = parse(Json, ORDER);
    let json = "{'note':null,'id':1,'state':1,'prices':[0.07,1.10],'x-a':true,'next':{'id':2,'note':'abc'}}";
    assert_round_trips(&order, json, quoted(json).as_bytes());
    assert_eq!(order.decode(b"{\n \"id\": 1\n}").unwrap(), quoted("{'id':1}"));
    for (json, cause) in [
        ("{}", "id: this field is required"),
        ("{'id':1.5}", "id: 1.5 is not of type 'integer'"),
        ("{'id':0}", "id: 0 is less than the minimum of 1"),
        ("{'id':1,'other':1}", "other: the schema does not allow this field"),
        ("{'id':1,'x-a':1}", "x-a: 1 is not of type 'boolean'"),
        ("{'id':1,'note':'abcd'}", "note: 'abcd' is longer than 3"),
        ("{'id':1,'note':'A'}", "note: 'A' does not match"),
        ("{'id':1,'state':'OLD'}", "state: 'OLD' is not one of"),
        ("{'id':1,'prices':[0]}", "prices[0]: 0 is less than or equal to the minimum of 0"),
        ("{'id':1,'prices':[1,1.0]}", "prices: [1,1.0] has non-unique elements"),
        ("{'id':1,'next':5}", "next: 5 is not of type 'object'"),
        ("{'id':1,'next':{'id':1,'prices':[0.001]}}", "next.prices[0]: 0.001 is not a multiple of 0.01"),
    ] {
        assert_mismatch(&order, json, cause);
    }
}

#[test]
fn records_are_validated_by_the_draft_of_their_schema() {
    let open = "'$ref':'#/$defs/a','$defs':{'a':{'properties':{'a':true}}}";
    let rows: &[(&str, &str, &str)] = &[
        (&format!("{{{DRAFT4},'minimum':1,'exclusiveMinimum':true}}"), "2", "1"),
        (&format!("{{{DRAFT4},'maximum':1,'exclusiveMaximum':false}}"), "1", "2"),
        ("{'items':[{'type':'string'}],'additionalItems':false}", "['a']", "['a',1]"),
        ("{'dependencies':{'a':['b'],'c':{'required':['d']}}}", "{'a':1,'b':1}", "{'a':1}"),
        ("{'dependencies':{'a':['b'],'c':{'required':['d']}}}", "{'c':1,'d':1}", "{'c':1}"),
        ("{'if':{'type':'string'},'then':{'minLength':2},'else':false}", "'ab'", "1"),
        ("{'not':{'type':'string'}}", "1", "'a'"),
        ("{'oneOf':[{'minimum':1},{'maximum':2}]}", "3", "2"),
        // Keywords next to `$ref` apply only since 2019-09.
        ("{'$ref':'#/definitions/a','maximum':0,'definitions':{'a':{'minimum':1}}}", "1", "0"),
        (&format!("{{{MODERN},{open},'unevaluatedProperties':false}}"), "{'a':1}", "{'a':1,'b':1}"),
        (&format!("{{{MODERN},'prefixItems':[true],'unevaluatedItems':false}}"), "[1]", "[1,2]"),
        // `\d` is ASCII, as in Java and JavaScript.
        (r"{'pattern':'^\\d\\w{1,255}$'}", "'1a'", "'\u{663}a'"),
        // A duplicate in `required` and a non-array `examples` violate the meta-schema, but Confluent's
        // registry accepts them.
        ("{'required':['a','a'],'examples':'x'}", "{'a':1}", "{}"),
        // The sign of `multipleOf` has no effect, and 0 is not validated.
        ("{'multipleOf':-2}", "4", "3"),
        ("{'multipleOf':-0.5}", "1.5", "1.2"),
        ("{'multipleOf':0,'maximum':1}", "1", "2"),
        ("{'multipleOf':-0.0,'maximum':1}", "1", "2"),
        ("{'multipleOf':1e-400,'maximum':1}", "1", "2"),
    ];
    for (text, valid, invalid) in rows {
        let schema = parse(Json, text);
        schema.check_new().unwrap();
        assert_round_trips(&schema, valid, quoted(valid).as_bytes());
        assert!(schema.encode(1, &quoted(invalid), None).is_err(), "{text} accepts {invalid}");
    }
}

#[test]
fn schemas_that_java_cannot_load_are_readable_but_rejected_as_new() {
    let rows: &[(&str, &str)] = &[
        ("{'properties':{'a':{'pattern':'(a'}}}", "properties.a.pattern: invalid regular expression"),
        ("{'patternProperties':{'*':{}}}", "patternProperties: invalid regular expression"),
        ("{'title':5}", "title: expected a string"),
        ("{'items':{'description':null}}", "items.description: expected a string"),
        ("{'readOnly':'yes'}", "readOnly: expected true or false"),
        ("{'maxLength':1.5}", "maxLength: expected an integer"),
        ("{'minimum':0,'exclusiveMinimum':true}", "exclusiveMinimum: expected a number"),
        (&format!("{{{DRAFT4},'exclusiveMinimum':0}}"), "exclusiveMinimum: expected true or false"),
        (&format!("{{{DRAFT4},'properties':{{'a':true}}}}"), "properties.a: expected an object"),
        (&format!("{{{MODERN},'items':[{{}}]}}"), "items: expected a schema"),
    ];
    for (text, cause) in rows {
        let schema = parse(Json, text);
        let error = schema.check_new().expect_err(text).0;
        assert!(error.starts_with(cause), "{text}: {error}");
        assert_round_trips(&schema, "{}", b"{}");
    }
}

#[test]
fn patterns_follow_java_syntax() {
    let check = |pattern: &str| {
        Schema::parse(Json, &serde_json::json!({"pattern": pattern}).to_string(), &[]).unwrap().check_new()
    };
    let valid = r"^[\w-.]+@([a-z]+\.)+[a-z]{2,}$ \Q(\E a++b*?c{1,2}+ (?<n>a)\k<n>(?<!b)(?i)(?i:c) []a][^]][a-z&&[^b]][+-] \p{Alpha}+\x{1F600}\u00e9 a}] (?x)#(";
    for pattern in valid.split(' ') {
        assert_eq!(check(pattern), Ok(()), "{pattern}");
    }
    for pattern in r"( a) [a [] [^] *a a** (+) a|? [z-a] a{2,1} a{,2} ^{id}$ a\ \y \u12 (?P<n>a)".split(' ') {
        assert!(check(pattern).is_err(), "{pattern}");
    }
}

#[test]
fn pattern_whose_length_overflows_is_not_validated() {
    let schema = parse(Json, "{'pattern':'((a{2147483647}){2147483647}){2147483647}','maxLength':1}");
    assert_round_trips(&schema, "'a'", br#""a""#);
    assert!(schema.encode(1, &quoted("'aa'"), None).is_err());
}

#[test]
fn only_schemas_of_strings_accept_unquoted_text() {
    for (format, text, line, is_string) in [
        (Json, "{'required':['id']}", "{'di':1}", false),
        (Json, "{'required':['id']}", "id: 1", false),
        (Json, "{'minimum':5}", "3", false),
        (Json, "{'type':['string','object'],'required':['id']}", "{}", false),
        (Json, "{'type':['string','null']}", "3", true),
        (Json, "{'enum':['a']}", "a", true),
        (Json, "{}", "a", true),
        (Format::Avro, "'string'", "{'a':1}", true),
        (Format::Avro, "'string'", "{'a':", false),
        (Format::Avro, "['string',{'type':'map','values':'int'}]", "{'a':'b'}", false),
    ] {
        assert_eq!(parse(format, text).accepts_unquoted(&quoted(line)), is_string, "{text} with {line}");
    }
}
