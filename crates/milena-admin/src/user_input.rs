//! Parses user input for `milena` and the broker: arguments, times, and positions in a topic.

use std::{ffi::OsString, ops::Range};

use clap::{
    Parser,
    error::{ContextKind, ContextValue},
};
use jiff::{Span, Timestamp, Zoned, civil, tz::TimeZone};

use crate::Start;

/// The valid forms of a position, for error messages.
const POSITION_FORMS: &str = "beginning, end, an offset, or a time: '10 minutes ago', 15m, '2026-03-01 14:30', 14:30, \
    yesterday, 1772375400000";
/// The smallest number that is read as a timestamp in milliseconds (a date in 2001) instead of an offset. No
/// partition has that many records.
const SMALLEST_TIMESTAMP: i64 = 1_000_000_000_000;
/// The numbers that look like a Unix time in seconds, from the year 2001 on.
const UNIX_SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;

/// Parses a program's arguments. On failure, prints the error without secrets and exits.
pub fn parse_arguments<P: Parser>(words: impl IntoIterator<Item = OsString>) -> P {
    P::try_parse_from(words.into_iter().collect::<Vec<_>>())
        .unwrap_or_else(|error| without_secrets(error).exit())
}

/// Redacts an invalid `NAME=VALUE` argument from a clap error, because the argument may be a secret that was
/// passed without its name.
pub fn without_secrets(mut error: clap::Error) -> clap::Error {
    let takes_pair = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(argument)) => argument.contains("=VALUE"),
        _ => false,
    };
    if takes_pair && error.get(ContextKind::InvalidValue).is_some() {
        error.insert(ContextKind::InvalidValue, ContextValue::String("…".to_owned()));
    }
    error
}

/// Parses a position in a topic, such as an offset, `beginning` or `10 minutes ago`.
///
/// # Errors
/// Returns a message that lists the valid forms.
pub fn position(text: &str) -> Result<Start, String> {
    match text.trim().to_lowercase().as_str() {
        "beginning" | "start" | "earliest" => return Ok(Start::Earliest),
        "end" | "latest" | "now" => return Ok(Start::Latest),
        _ => {}
    }
    match text.trim().parse::<i64>() {
        Ok(time) if time >= SMALLEST_TIMESTAMP => Ok(Start::Time(time)),
        Ok(offset) if offset >= 0 => Ok(Start::Offset(offset)),
        Ok(offset) => Ok(Start::Last(offset.saturating_neg())),
        Err(_) => time(text).map(Start::Time).map_err(|_| format!("expected {POSITION_FORMS}")),
    }
}

/// Returns a warning if an offset looks like a Unix time in seconds. Busy partitions have such offsets too, so show
/// the warning only if no partition has reached the offset.
#[must_use]
pub fn unix_seconds_warning(offset: i64) -> Option<String> {
    let time = Timestamp::from_second(offset).ok().filter(|_| UNIX_SECONDS.contains(&offset))?;
    Some(format!(
        "{offset} is read as an offset, and is beyond the end of the log; for the Unix time in seconds ({time}), \
         write @{offset}"
    ))
}

/// Parses a time to milliseconds since the Unix epoch. The default time zone is the local one.
///
/// # Errors
/// Returns a message that lists the valid forms.
pub fn time(text: &str) -> Result<i64, String> {
    parse_time_at(text.trim(), &Zoned::now()).ok_or_else(|| {
        "expected a time such as '10 minutes ago', 15m, '2026-03-01 14:30', 2026-03-01T14:30:00Z, 14:30, today, \
         'yesterday 14:30', @SECONDS, or milliseconds since the Unix epoch"
            .to_owned()
    })
}

fn parse_time_at(text: &str, now: &Zoned) -> Option<i64> {
    let zone: &TimeZone = now.time_zone();
    let milliseconds = |time: Zoned| time.timestamp().as_millisecond();
    let text = text.to_lowercase();
    if text == "now" {
        return Some(milliseconds(now.clone()));
    }
    // `@SECONDS` is a Unix time, as printed by `date +@%s`.
    if let Some(seconds) = text.strip_prefix('@') {
        return Timestamp::from_second(seconds.parse().ok()?).ok().map(Timestamp::as_millisecond);
    }
    if let Some(time) = text.parse().ok().filter(|time| *time >= SMALLEST_TIMESTAMP) {
        return Some(time);
    }
    let (day, clock) = text.split_once(' ').unwrap_or((&text, ""));
    let date = match day {
        "today" => Some(now.date()),
        "yesterday" => Some(now.date().yesterday().ok()?),
        _ => None,
    };
    if let Some(date) = date {
        let time = match clock.trim_start_matches("at ") {
            "" => civil::Time::midnight(),
            clock => clock_time(clock)?,
        };
        return date.to_datetime(time).to_zoned(zone.clone()).ok().map(milliseconds);
    }
    // Accept a trailing `UTC` or `GMT`, as printed in logs and by `date -u`.
    let text = match text.strip_suffix(" utc").or_else(|| text.strip_suffix(" gmt")) {
        Some(time) => format!("{time}z"),
        None => text,
    };
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time.as_millisecond());
    }
    if let Ok(time) = text.parse::<civil::DateTime>() {
        return time.to_zoned(zone.clone()).ok().map(milliseconds);
    }
    // A time of day means its most recent occurrence.
    if text.contains(':')
        && let Some(time) = clock_time(&text)
    {
        let today = now.date().to_datetime(time).to_zoned(zone.clone()).ok()?;
        let last = if today > *now {
            now.date().yesterday().ok()?.to_datetime(time).to_zoned(zone.clone()).ok()?
        } else {
            today
        };
        return Some(milliseconds(last));
    }
    // What remains is a duration, such as `15m` or `an hour ago`. It counts backward even without `ago`,
    // because there are no records to read in the future.
    let one = text.strip_prefix("an ").or_else(|| text.strip_prefix("a ")).map(|rest| format!("1 {rest}"));
    let span: Span = one.unwrap_or(text).parse().ok()?;
    now.checked_sub(span.abs()).ok().map(milliseconds)
}

/// Parses `14:30`, or `9:05` without a leading zero.
fn clock_time(text: &str) -> Option<civil::Time> {
    text.trim().parse().or_else(|_| format!("0{}", text.trim()).parse()).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_time_formats() {
        let now: Zoned = "2026-03-02T12:00:00+01:00[+01:00]".parse().unwrap();
        for (text, expected) in [
            ("10 minutes ago", "2026-03-02T11:50:00+01:00"),
            ("15m", "2026-03-02T11:45:00+01:00"),
            ("1h30m ago", "2026-03-02T10:30:00+01:00"),
            ("2 days ago", "2026-02-28T12:00:00+01:00"),
            ("today", "2026-03-02T00:00:00+01:00"),
            ("yesterday", "2026-03-01T00:00:00+01:00"),
            ("2026-03-01", "2026-03-01T00:00:00+01:00"),
            ("2026-03-01 14:30", "2026-03-01T14:30:00+01:00"),
            ("2026-03-01T14:30:00Z", "2026-03-01T14:30:00Z"),
            ("11:00", "2026-03-02T11:00:00+01:00"),
            ("13:00", "2026-03-01T13:00:00+01:00"),
            ("2026-03-01 14:30:00.250 UTC", "2026-03-01T14:30:00.250Z"),
            ("yesterday 14:30", "2026-03-01T14:30:00+01:00"),
            ("Today at 08:15:30", "2026-03-02T08:15:30+01:00"),
            ("yesterday 9:05", "2026-03-01T09:05:00+01:00"),
            ("an hour ago", "2026-03-02T11:00:00+01:00"),
            ("a day ago", "2026-03-01T12:00:00+01:00"),
            ("@1772375400", "2026-03-01T14:30:00Z"),
            ("1772375400250", "2026-03-01T14:30:00.250Z"),
        ] {
            let expected: Timestamp = expected.parse().unwrap();
            assert_eq!(parse_time_at(text, &now), Some(expected.as_millisecond()), "{text}");
        }
        for text in ["", "soon", "10", "25:00", "2026-13-01", "minutes ago", "yesterday 25:00", "@", "a"] {
            assert_eq!(parse_time_at(text, &now), None, "{text}");
        }
    }

    #[test]
    fn parses_positions() {
        assert_eq!(position("beginning"), Ok(Start::Earliest));
        assert_eq!(position("End"), Ok(Start::Latest));
        assert_eq!(position("42"), Ok(Start::Offset(42)));
        assert_eq!(position("-5"), Ok(Start::Last(5)));
        assert_eq!(position("1772375400250"), Ok(Start::Time(1_772_375_400_250)));
        assert!(matches!(position("10 minutes ago"), Ok(Start::Time(_))));
        assert!(position("somewhere").unwrap_err().contains("10 minutes ago"));
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(text in ".*") {
            let _ = position(&text);
        }
    }
}
