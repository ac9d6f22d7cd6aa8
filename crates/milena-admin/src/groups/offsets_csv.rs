//! Reads and writes a group's offsets in the CSV format of `kafka-consumer-groups.sh`.

use crate::Offsets;

/// Kafka's delimiter, and those that spreadsheets write.
const DELIMITERS: [char; 3] = [',', ';', '\t'];

struct Row<'a> {
    /// Kafka's tool writes this column if it exports several groups.
    group: Option<String>,
    topic: &'a str,
    partition: i32,
    offset: i64,
}

/// Formats offsets as `TOPIC,PARTITION,OFFSET` lines. Kafka's tool accepts no header.
#[must_use]
pub fn format_offsets_csv(offsets: &Offsets) -> String {
    let line =
        |((topic, partition), offset): (&(String, i32), &i64)| format!("{topic},{partition},{offset}\n");
    offsets.iter().map(line).collect()
}

/// Parses `TOPIC,PARTITION,OFFSET` or `GROUP,TOPIC,PARTITION,OFFSET` lines, and returns the offsets for `group`.
///
/// # Errors
/// Returns a message if a line is invalid or contradicts an earlier line, or if no line applies to the group.
pub fn parse_offsets_csv(content: impl AsRef<[u8]>, group: &str) -> Result<Offsets, String> {
    let text = milena_text::decode(content.as_ref());
    let (mut offsets, mut has_groups) = (Offsets::new(), None);
    for (number, line) in (1_usize..).zip(text.lossy().replace("\r\n", "\n").split(['\n', '\r'])) {
        let line = line.trim_matches(|it: char| it.is_whitespace() || DELIMITERS.contains(&it));
        let row = DELIMITERS.into_iter().find_map(|delimiter| parse_row(line, delimiter));
        if row.is_none() && has_no_data(line) && !line.contains('\0') {
            continue;
        }
        text.check(line, number).map_err(|error| error.to_string())?;
        let Some(row) = row else {
            return Err(format!(
                "line {number}: expected TOPIC,PARTITION,OFFSET or GROUP,TOPIC,PARTITION,OFFSET with only digits \
                 in the numbers, but found `{line:.300}`"
            ));
        };
        // Otherwise `orders,0,1,500` would be skipped as a line of the group `orders`.
        if *has_groups.get_or_insert(row.group.is_some()) != row.group.is_some() {
            return Err(format!("line {number}: the number of columns differs from the earlier lines"));
        }
        let Row { topic, partition, offset, .. } = row;
        if row.group.is_none_or(|name| name == group)
            && let Some(earlier) = offsets.insert((topic.to_owned(), partition), offset)
            && earlier != offset
        {
            return Err(format!(
                "line {number}: {topic}-{partition} has two offsets, {earlier} and {offset}"
            ));
        }
    }
    if offsets.is_empty() {
        return Err(format!("no line has an offset for group {group}"));
    }
    Ok(offsets)
}

fn parse_row(line: &str, delimiter: char) -> Option<Row<'_>> {
    // Split from the right, because only a group's name can contain delimiters and quotes.
    let mut fields = line.rsplitn(4, delimiter).map(str::trim);
    let offset = unquote(fields.next()?).parse().ok().filter(|offset| *offset >= 0)?;
    let partition = unquote(fields.next()?).parse().ok().filter(|partition| *partition >= 0)?;
    let topic = unquote(fields.next()?);
    let group = match fields.next() {
        Some(field) if unquote(field) != field => Some(unquote(field).replace("\"\"", "\"")),
        Some(field) if field.contains(delimiter) => return None,
        field => field.map(str::to_owned),
    };
    let is_topic =
        !topic.is_empty() && topic.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
    is_topic.then_some(Row { group, topic, partition, offset })
}

fn unquote(field: &str) -> &str {
    field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(field)
}

/// Returns whether the line is blank, a comment, Excel's delimiter hint, or a header with Kafka's column order.
fn has_no_data(line: &str) -> bool {
    let line = line.to_lowercase();
    let fields = line.split(DELIMITERS).map(|field| unquote(field.trim()));
    let fields: Vec<&str> = fields.filter(|field| !field.is_empty()).take(5).collect();
    line.starts_with('#')
        || matches!(
            fields.as_slice(),
            [] | ["sep="] | ["topic", "partition", "offset"] | ["group", "topic", "partition", "offset"]
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_files_from_kafka_editors_and_spreadsheets() {
        let clean = "orders,0,5\norders,1,1500\n";
        for text in [
            clean,
            "\n\"orders\",1,1500\r\n\"orders\",\"0\",\"5\"\r\n\r\n",
            "orders, 0, 5 \rorders,1,1500\rorders,0,5",
            "sep=;\nTopic;Partition;Offset;\norders;0;5;\n;;;\norders;1;1500;\n",
            "# before the release\norders\t0\t5\norders\t1\t1500\n#orders\t2\t7\n",
            "\"a,\"\"b\",orders,0,5\nother;group,orders,0,9\n\"a,\"\"b\",orders,1,1500\n",
        ] {
            assert_eq!(format_offsets_csv(&parse_offsets_csv(text, "a,\"b").unwrap()), clean, "{text}");
        }
    }

    #[test]
    fn refuses_ambiguous_files() {
        for (text, expected) in [
            ("orders,0,5\r\norders,1,1,500", "line 2: the number of columns"),
            ("g,orders,0,5\ng,orders,1,1,500", "line 2: expected"),
            ("orders,0,\"1,500\"", "line 1: expected"),
            ("orders;0;1.500", "line 1: expected"),
            ("orders,0,1.2E+11", "line 1: expected"),
            ("orders,0,-1", "line 1: expected"),
            ("orders,0,", "line 1: expected"),
            ("topic,offset,partition\norders,1,0", "line 1: expected"),
            ("orders,0,5\norders,0,6", "line 2: orders-0 has two offsets"),
            ("other,orders,0,5", "no line has an offset for group g"),
            ("", "no line has"),
        ] {
            let error = parse_offsets_csv(text, "g").unwrap_err();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }
}
