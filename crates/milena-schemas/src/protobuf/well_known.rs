//! Google's and Confluent's well-known types, which a schema may use without a reference. Each is parsed only for
//! schemas that use it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost_reflect::DescriptorPool;

pub(crate) const ANY: &str = "google.protobuf.Any";
pub(crate) const STRUCT: &str = "google.protobuf.Struct";
pub(crate) const VALUE: &str = "google.protobuf.Value";
pub(crate) const NULL_VALUE: &str = "google.protobuf.NullValue";
pub(crate) const DECIMAL: &str = "confluent.type.Decimal";

/// Messages of `google.protobuf` that have a special JSON form instead of an object with their fields. `Any`
/// also has one, but is not listed here.
pub(crate) const SPECIAL_JSON: &[&str] = &[
    "Timestamp",
    "Duration",
    "FieldMask",
    "Struct",
    "Value",
    "ListValue",
    "DoubleValue",
    "FloatValue",
    "Int64Value",
    "UInt64Value",
    "Int32Value",
    "UInt32Value",
    "BoolValue",
    "StringValue",
    "BytesValue",
];

/// Definitions of well-known Protobuf messages, as (full name, fields). Fields are numbered in order from 1,
/// unless the text gives a number.
const MESSAGES: &[(&str, &str)] = &[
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

/// Enums with their values, which are numbered from 0.
const ENUMS: &[(&str, &str)] = &[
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

/// Returns whether `name` is the full name of a message in [`SPECIAL_JSON`].
pub(crate) fn has_special_json(name: &str) -> bool {
    name.strip_prefix("google.protobuf.").is_some_and(|short| SPECIAL_JSON.contains(&short))
}

/// Returns whether the message `name` has the JSON of its only set field: `Struct`, `Value`, `ListValue` and
/// the wrappers of scalars. `prost-reflect` would change their member order and drop a negative zero.
pub(crate) fn is_transparent(name: &str) -> bool {
    name == STRUCT || (has_special_json(name) && name.ends_with("Value"))
}

/// Returns a file that defines the type `name`, as text or as a descriptor in Base64.
pub(crate) fn find_file(name: &str) -> Option<String> {
    if name.starts_with("google.protobuf.") {
        let pool = DescriptorPool::global();
        let of_enum = || Some(pool.get_enum_by_name(name)?.parent_file());
        let file = pool.get_message_by_name(name).map(|message| message.parent_file()).or_else(of_enum)?;
        return Some(STANDARD.encode(file.file_descriptor_proto().encode_to_vec()));
    }
    let (package, short) = name.rsplit_once('.')?;
    let find = |table: &[(&str, &'static str)]| table.iter().find(|row| row.0 == name).map(|row| row.1);
    let (keyword, body): (_, String) = if let Some(values) = find(ENUMS) {
        ("enum", values.split(' ').zip(0..).map(|(value, number)| format!("{value} = {number};")).collect())
    } else {
        let fields = find(MESSAGES)?;
        let number = |(field, number): (&str, i32)| {
            if field.ends_with('}') { field.to_owned() } else { format!("{field} = {number};") }
        };
        ("message", fields.split(", ").zip(1..).map(number).collect())
    };
    Some(format!("syntax = \"proto3\"; package {package}; {keyword} {short} {{ {body} }}"))
}
