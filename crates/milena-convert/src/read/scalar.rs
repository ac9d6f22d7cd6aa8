//! Resolves unquoted scalars by the rules of YAML 1.1, as kubectl does.

use serde_json::Value;

pub(crate) fn resolve(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" | "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => true.into(),
        "false" | "False" | "FALSE" | "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => false.into(),
        _ => number(text).unwrap_or_else(|| text.into()),
    }
}

fn number(text: &str) -> Option<Value> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        return None;
    }
    let plain = text.replace('_', "");
    let radixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let whole = |(prefix, radix)| i64::from_str_radix(plain.strip_prefix::<&str>(prefix)?, radix).ok();
    if let Some(whole) = radixes.into_iter().find_map(whole) {
        return Some(whole.into());
    }
    let number: f64 = plain.parse().ok().filter(|number: &f64| number.is_finite())?;
    // Turn a float without a fraction into an integer, because Helm writes large integers as floats:
    // 604800000 becomes 6.048e+08.
    let whole = format!("{number:.0}").parse::<i64>().ok().filter(|_| number.fract() == 0.0);
    Some(whole.map_or_else(|| number.into(), Value::from))
}
