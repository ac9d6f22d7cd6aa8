//! Config types and their validation. Values are parsed like Kafka's `ConfigDef` parses them.

/// The type and allowed values of a config.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SettingType {
    /// `true` or `false`, in any case.
    Bool,
    /// A 16-bit integer.
    Short(Range),
    /// A 32-bit integer.
    Int(Range),
    /// A 64-bit integer.
    Long(Range),
    /// A floating-point number with an inclusive minimum and maximum.
    Double(f64, f64),
    /// Any string.
    String,
    /// One of the given values.
    Enum(&'static [&'static str]),
    /// A comma-separated list without duplicates, restricted to the given values if there are any.
    List(&'static [&'static str]),
    /// Empty, `*`, or comma-separated `partition:broker` pairs.
    ThrottledReplicas,
    /// `earliest`, `latest` or `by_duration:` and a duration.
    OffsetReset,
    /// A Java class name. Milena cannot load classes, so the value must be empty.
    Class,
}

/// The allowed values of an integer config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// Inclusive minimum.
    pub min: i64,
    /// Inclusive maximum.
    pub max: i64,
    /// A value within the range that is not allowed.
    pub except: Option<i64>,
}

impl Range {
    /// Creates the inclusive range from `min` to `max`.
    #[must_use]
    pub(crate) const fn new(min: i64, max: i64) -> Self {
        Self { min, max, except: None }
    }

    fn contains(&self, number: i64) -> bool {
        number >= self.min && number <= self.max && self.except != Some(number)
    }

    /// Describes the range for messages and docs.
    #[must_use]
    pub(crate) fn describe(&self) -> String {
        let range = match (self.min, self.max) {
            (i64::MIN, i64::MAX) => "any integer".to_owned(),
            (min, i64::MAX) => format!("at least {min}"),
            (min, max) if max == i64::from(i32::MAX) || max == i64::from(i16::MAX) => {
                format!("at least {min}, at most {max}")
            }
            (min, max) => format!("{min} to {max}"),
        };
        match self.except {
            Some(hole) => format!("{range}, not {hole}"),
            None => range,
        }
    }
}

/// Parses an integer like Kafka, allowing surrounding whitespace and a sign.
pub(super) fn integer(text: &str) -> Option<i64> {
    text.trim().parse().ok()
}

fn boolean(text: &str) -> Option<bool> {
    match text.trim() {
        yes if yes.eq_ignore_ascii_case("true") => Some(true),
        no if no.eq_ignore_ascii_case("false") => Some(false),
        _ => None,
    }
}

fn double(text: &str) -> Option<f64> {
    text.trim().parse::<f64>().ok().filter(|number| number.is_finite())
}

/// Splits a comma-separated list. An empty string has no items.
pub(super) fn list(text: &str) -> impl Iterator<Item = &str> {
    let text = text.trim();
    text.split(',').map(str::trim).filter(move |_| !text.is_empty())
}

impl SettingType {
    /// Returns Kafka's name for the type.
    #[must_use]
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Bool => "BOOLEAN",
            Self::Short(_) => "SHORT",
            Self::Int(_) => "INT",
            Self::Long(_) => "LONG",
            Self::Double(..) => "DOUBLE",
            Self::String | Self::Enum(_) | Self::OffsetReset => "STRING",
            Self::List(_) | Self::ThrottledReplicas => "LIST",
            Self::Class => "CLASS",
        }
    }

    /// Returns the type code for a DescribeConfigs response (`configType`, KIP-569).
    #[must_use]
    pub fn config_type(&self) -> i8 {
        match self {
            Self::Bool => 1,
            Self::String | Self::Enum(_) | Self::OffsetReset => 2,
            Self::Int(_) => 3,
            Self::Short(_) => 4,
            Self::Long(_) => 5,
            Self::Double(..) => 6,
            Self::List(_) | Self::ThrottledReplicas => 7,
            Self::Class => 8,
        }
    }

    /// Describes the allowed values.
    #[must_use]
    pub(crate) fn allowed(&self) -> String {
        match self {
            Self::Bool => "true or false".to_owned(),
            Self::Short(range) | Self::Int(range) | Self::Long(range) => range.describe(),
            Self::Double(f64::MIN, f64::MAX) => "any number".to_owned(),
            Self::Double(min, max) if *max >= f64::MAX => format!("at least {min}"),
            Self::Double(min, max) => format!("{min} to {max}"),
            Self::String | Self::List([]) => "any string".to_owned(),
            Self::Enum(values) => values.join(", "),
            Self::List(values) => format!("a comma-separated list of {}", values.join(", ")),
            Self::ThrottledReplicas => "empty, * or a comma-separated list of partition:broker".to_owned(),
            Self::OffsetReset => "earliest, latest or by_duration:PnDTnHnMn.nS".to_owned(),
            Self::Class => "empty: Java classes are not supported".to_owned(),
        }
    }

    /// Validates `value`. The error describes the problem and the allowed values.
    pub(super) fn check(&self, value: &str) -> Result<(), String> {
        let allowed = || format!("allowed: {}", self.allowed());
        let no_number = || format!("Not a number of type {}; {}", self.type_name(), allowed());
        match self {
            Self::Short(range) | Self::Int(range) | Self::Long(range) => match integer(value) {
                None => Err(no_number()),
                Some(number) if range.contains(number) => Ok(()),
                Some(number) if number < range.min => {
                    Err(format!("Value must be at least {}; {}", range.min, allowed()))
                }
                Some(_) => Err(allowed()),
            },
            Self::Double(min, max) => match double(value) {
                None => Err(no_number()),
                Some(number) if number >= *min && number <= *max => Ok(()),
                Some(_) => Err(allowed()),
            },
            Self::Bool if boolean(value).is_none() => {
                Err("Expected value to be either true or false".to_owned())
            }
            Self::Enum(values) if !values.contains(&value.trim()) => {
                Err(format!("String must be one of: {}", values.join(", ")))
            }
            Self::List(values) => check_list(values, value).map_err(|why| format!("{why}; {}", allowed())),
            Self::ThrottledReplicas if !throttled_replicas(value) => Err(allowed()),
            Self::OffsetReset if super::OffsetReset::parse(value).is_none() => Err(allowed()),
            Self::Class if !value.trim().is_empty() => Err(allowed()),
            _ => Ok(()),
        }
    }

    /// Returns a validated value in the form that the CRD schema accepts and Kafka shows: trimmed, with
    /// numbers and booleans normalized.
    #[must_use]
    pub fn canonical(&self, value: &str) -> String {
        let plain = match self {
            Self::Bool => boolean(value).map(|value| value.to_string()),
            Self::Short(_) | Self::Int(_) | Self::Long(_) => integer(value).map(|value| value.to_string()),
            Self::List(_) | Self::ThrottledReplicas => Some(list(value).collect::<Vec<_>>().join(",")),
            Self::Double(..) | Self::String | Self::Enum(_) | Self::OffsetReset | Self::Class => None,
        };
        plain.unwrap_or_else(|| value.trim().to_owned())
    }

    /// Returns whether two strings denote the same value, such as `TRUE` and `true`, or `07` and `7`.
    #[must_use]
    pub fn same(&self, a: &str, b: &str) -> bool {
        match self {
            Self::Bool => boolean(a) == boolean(b),
            Self::Short(_) | Self::Int(_) | Self::Long(_) => integer(a) == integer(b),
            Self::Double(..) => double(a) == double(b),
            Self::List(_) | Self::ThrottledReplicas => list(a).eq(list(b)),
            Self::String | Self::Enum(_) | Self::OffsetReset | Self::Class => a.trim() == b.trim(),
        }
    }
}

fn check_list(values: &[&str], text: &str) -> Result<(), String> {
    let mut seen = Vec::new();
    for item in list(text) {
        if item.is_empty() {
            return Err("An item is empty".to_owned());
        }
        if !values.is_empty() && !values.contains(&item) {
            return Err(format!("{item} is unknown"));
        }
        if seen.contains(&item) {
            return Err(format!("{item} is listed twice"));
        }
        seen.push(item);
    }
    Ok(())
}

fn throttled_replicas(text: &str) -> bool {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let pair = |item: &str| item.split_once(':').is_some_and(|(p, b)| digits(p) && digits(b));
    text.trim() == "*" || list(text).all(pair)
}
