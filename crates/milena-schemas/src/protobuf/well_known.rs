//! The types of Google and Confluent that a schema may use without a reference. Each is parsed only for a schema
//! that names it.

/// Types that describe schemas. They can be named and extended; a record shows them as bytes.
const OPAQUE: &str = "Api Method Mixin Type Field Enum EnumValue Option FileDescriptorSet FileDescriptorProto \
    DescriptorProto FieldDescriptorProto OneofDescriptorProto EnumDescriptorProto EnumValueDescriptorProto \
    ServiceDescriptorProto MethodDescriptorProto FileOptions MessageOptions FieldOptions OneofOptions EnumOptions \
    EnumValueOptions ServiceOptions MethodOptions ExtensionRangeOptions FeatureSet";

/// Messages by their fields, which are numbered from 1 unless they say otherwise.
const MESSAGES: &[(&str, &str)] = &[
    ("google.protobuf.Any", "string type_url, bytes value"),
    ("google.protobuf.Duration", "int64 seconds, int32 nanos"),
    ("google.protobuf.Timestamp", "int64 seconds, int32 nanos"),
    ("google.protobuf.Empty", ""),
    ("google.protobuf.FieldMask", "repeated string paths"),
    ("google.protobuf.SourceContext", "string file_name"),
    ("google.protobuf.Struct", "map<string,Value> fields"),
    ("google.protobuf.ListValue", "repeated Value values"),
    (
        "google.protobuf.Value",
        "oneof kind { NullValue null_value = 1; double number_value = 2; string string_value = 3; \
         bool bool_value = 4; Struct struct_value = 5; ListValue list_value = 6; }",
    ),
    ("google.protobuf.DoubleValue", "double value"),
    ("google.protobuf.FloatValue", "float value"),
    ("google.protobuf.Int64Value", "int64 value"),
    ("google.protobuf.UInt64Value", "uint64 value"),
    ("google.protobuf.Int32Value", "int32 value"),
    ("google.protobuf.UInt32Value", "uint32 value"),
    ("google.protobuf.BoolValue", "bool value"),
    ("google.protobuf.StringValue", "string value"),
    ("google.protobuf.BytesValue", "bytes value"),
    ("google.type.Color", "float red, float green, float blue, google.protobuf.FloatValue alpha"),
    ("google.type.Date", "int32 year, int32 month, int32 day"),
    (
        "google.type.DateTime",
        "int32 year, int32 month, int32 day, int32 hours, int32 minutes, int32 seconds, int32 nanos, \
         oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }",
    ),
    ("google.type.TimeZone", "string id, string version"),
    ("google.type.Decimal", "string value"),
    ("google.type.Expr", "string expression, string title, string description, string location"),
    ("google.type.Fraction", "int64 numerator, int64 denominator"),
    ("google.type.Interval", "google.protobuf.Timestamp start_time, google.protobuf.Timestamp end_time"),
    ("google.type.LatLng", "double latitude, double longitude"),
    ("google.type.Money", "string currency_code, int64 units, int32 nanos"),
    (
        "google.type.PhoneNumber",
        "message ShortCode { string region_code = 1; string number = 2; }, \
         oneof kind { string e164_number = 1; ShortCode short_code = 2; }, string extension",
    ),
    (
        "google.type.PostalAddress",
        "int32 revision, string region_code, string language_code, string postal_code, string sorting_code, \
         string administrative_area, string locality, string sublocality, repeated string address_lines, \
         repeated string recipients, string organization",
    ),
    ("google.type.Quaternion", "double x, double y, double z, double w"),
    ("google.type.TimeOfDay", "int32 hours, int32 minutes, int32 seconds, int32 nanos"),
    ("confluent.type.Decimal", "bytes value, uint32 precision, int32 scale"),
    ("confluent.type.Variant", "bytes metadata, bytes value"),
    ("confluent.Meta", "string doc, map<string,string> params, repeated string tags"),
];

/// Enums by their values, which are numbered from 0.
const ENUMS: &[(&str, &str)] = &[
    ("google.protobuf.NullValue", "NULL_VALUE"),
    ("google.protobuf.Syntax", "SYNTAX_PROTO2 SYNTAX_PROTO3 SYNTAX_EDITIONS"),
    ("google.type.CalendarPeriod", "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR"),
    (
        "google.type.DayOfWeek",
        "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY",
    ),
    (
        "google.type.Month",
        "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER",
    ),
];

/// How a message is written in JSON, where that is not as an object of its fields.
#[derive(Clone, Copy, PartialEq)]
pub enum Form {
    Timestamp,
    Duration,
    Decimal,
    /// As its only field.
    Wrapper,
    /// As the one of its fields that is set.
    Value,
    /// As Base64.
    Opaque,
}

pub fn find_form(name: &str) -> Option<Form> {
    if name == "confluent.type.Decimal" {
        return Some(Form::Decimal);
    }
    Some(match name.strip_prefix("google.protobuf.")? {
        "Timestamp" => Form::Timestamp,
        "Duration" => Form::Duration,
        "Value" => Form::Value,
        short if OPAQUE.split(' ').any(|opaque| opaque == short) => Form::Opaque,
        short if short == "Struct" || short.ends_with("Value") => Form::Wrapper,
        _ => return None,
    })
}

/// A file that defines the type `name`.
pub fn find_file(name: &str) -> Option<String> {
    let (package, short) = name.rsplit_once('.')?;
    let find = |table: &[(&str, &'static str)]| table.iter().find(|row| row.0 == name).map(|row| row.1);
    let (keyword, body): (_, String) = if let Some(values) = find(ENUMS) {
        ("enum", values.split(' ').zip(0..).map(|(value, number)| format!("{value} = {number};")).collect())
    } else {
        let fields = find(MESSAGES).or((find_form(name) == Some(Form::Opaque)).then_some(""))?;
        let number = |(field, number): (&str, i32)| {
            if field.is_empty() || field.ends_with('}') {
                field.to_owned()
            } else {
                format!("{field} = {number};")
            }
        };
        ("message", fields.split(", ").zip(1..).map(number).collect())
    };
    Some(format!("syntax = \"proto3\"; package {package}; {keyword} {short} {{ {body} }}"))
}
