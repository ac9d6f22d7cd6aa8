//! Parsing of `share.auto.offset.reset`.

/// The pattern for the CRD schema. Only [`OffsetReset::parse`] validates the parts of a duration.
pub(super) const PATTERN: &str = "^(earliest|latest|by_duration:[+]?[Pp][0-9DdTtHhMmSs.,]+)$";

/// Where a share group begins in a partition that it has not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// The group begins at the log start offset.
    Earliest,
    /// The group begins at the log end offset.
    Latest,
    /// The group begins at the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses `earliest`, `latest` or `by_duration:PnDTnHnMn.nS`.
    #[must_use]
    pub fn parse(text: &str) -> Option<OffsetReset> {
        match text.trim() {
            "earliest" => Some(OffsetReset::Earliest),
            "latest" => Some(OffsetReset::Latest),
            other => duration_ms(other.strip_prefix("by_duration:")?).map(OffsetReset::ByDuration),
        }
    }
}

/// Parses a non-negative ISO 8601 duration of days, hours, minutes and seconds, like Java does.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix('+').unwrap_or(text).to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|parts| !parts.is_empty() && !parts.ends_with('T'))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let mut total = 0_i64;
    let (of_days, of_time) = ([('D', 86_400_000)], [('H', 3_600_000), ('M', 60_000), ('S', 1_000)]);
    for (mut rest, units) in [(days, of_days.as_slice()), (time, of_time.as_slice())] {
        for (letter, unit_ms) in units {
            let Some((number, after)) = rest.split_once(*letter) else { continue };
            let parts = number.split_once(['.', ',']).filter(|_| *letter == 'S');
            let (whole, fraction) = parts.unwrap_or((number, ""));
            if fraction.len() > 9
                || !whole.chars().chain(fraction.chars()).all(|digit| digit.is_ascii_digit())
            {
                return None;
            }
            let millis: i64 = format!("{fraction:0<3.3}").parse().ok()?;
            total =
                whole.parse::<i64>().ok()?.checked_mul(*unit_ms)?.checked_add(millis)?.checked_add(total)?;
            rest = after;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use super::OffsetReset;

    #[test]
    fn durations_are_read_as_java_reads_them() {
        let read = |duration: &str| OffsetReset::parse(&format!("by_duration:{duration}"));
        let right =
            [("PT1H", 3_600_000), ("P2DT3M", 172_980_000), ("pt0.5s", 500), ("PT1,2345S", 1_234), ("P0D", 0)];
        for (duration, millis) in right {
            assert_eq!(read(duration), Some(OffsetReset::ByDuration(millis)), "{duration}");
        }
        for wrong in [
            "",
            "P",
            "PT",
            "P1DT",
            "1H",
            "P1H",
            "PT1S1M",
            "PT1.5H",
            "-PT1H",
            "PT-1H",
            "P1M",
            "P999999999999999D",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
        assert_eq!(OffsetReset::parse("none"), None);
    }
}
