/// Returns the partition of `__consumer_offsets` that owns a group.
///
/// As in Kafka, this is the absolute value of Java's `String.hashCode()` (over UTF-16 units) modulo
/// `partitions`. Returns 0 if there are no partitions.
#[must_use]
pub fn partition_for(group_id: &str, partitions: i32) -> i32 {
    let hash =
        group_id.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    // `i32::MIN` has no absolute value and maps to 0, as in Kafka.
    hash.checked_abs().unwrap_or(0).checked_rem(partitions).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::partition_for;

    #[test]
    fn partition_matches_java_string_hash() {
        // Java's `hashCode()` is 0 for "", 97 for "a", and 3556498 for "test".
        assert_eq!(partition_for("", 50), 0);
        assert_eq!(partition_for("a", 50), 47);
        assert_eq!(partition_for("test", 50), 3_556_498 % 50);
        // A pair of surrogates counts as two units: "😀" is 0xD83D, 0xDE00.
        assert_eq!(partition_for("😀", 50), (0xD83D * 31 + 0xDE00) % 50);
        // The hash of this string is i32::MIN.
        assert_eq!(partition_for("polygenelubricants", 50), 0);
        assert_eq!(partition_for("any", 0), 0);
    }
}
