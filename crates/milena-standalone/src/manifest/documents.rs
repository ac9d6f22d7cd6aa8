//! Splits a file into documents and list items, keeping line numbers for error messages.

use serde::de::IgnoredAny;

/// A part of a file, with the number of lines before it.
pub(crate) struct Document<'a> {
    pub lines_before: usize,
    pub text: &'a str,
}

/// Splits a file at `---` lines and between concatenated JSON objects.
pub(crate) fn documents(text: &str) -> Vec<Document<'_>> {
    let (mut starts, mut position) = (vec![(0, 0)], 0);
    let mut ends = Vec::new();
    for (number, line) in text.split_inclusive('\n').enumerate() {
        if let Some(rest) = line.strip_prefix("---")
            && (rest.is_empty() || rest.starts_with(char::is_whitespace))
        {
            ends.push(position);
            // The next document begins right after `---`, because YAML allows content on the separator's
            // line.
            starts.push((number, position + 3));
        }
        position += line.len();
    }
    ends.push(text.len());
    let piece =
        |((lines_before, start), end)| Document { lines_before, text: text.get(start..end).unwrap_or("") };
    starts.into_iter().zip(ends).map(piece).flat_map(|document| document.objects_of_json()).collect()
}

impl<'a> Document<'a> {
    /// Splits concatenated JSON objects. A YAML document is returned whole.
    fn objects_of_json(self) -> Vec<Document<'a>> {
        if !self.text.trim_start().starts_with('{') {
            return vec![self];
        }
        let mut objects = serde_json::Deserializer::from_str(self.text).into_iter::<IgnoredAny>();
        let (mut pieces, mut start) = (Vec::new(), 0);
        while let Some(object) = objects.next() {
            let end = objects.byte_offset();
            let (Ok(_), Some(before), Some(text)) =
                (object, self.text.get(..start), self.text.get(start..end))
            else {
                return vec![self];
            };
            pieces.push(Document { lines_before: self.lines_before + before.matches('\n').count(), text });
            start = end;
        }
        pieces
    }

    /// Splits a document that is a list into its `count` items. If the list is not written as `- ` lines,
    /// returns the whole document for each item.
    pub(crate) fn items(&self, count: usize) -> Vec<Document<'a>> {
        let mut starts: Vec<(usize, usize)> = Vec::new();
        let (mut position, mut indentation) = (0, None);
        for (number, line) in self.text.split_inclusive('\n').enumerate() {
            let own = line.len() - line.trim_start().len();
            if line.trim_start().starts_with("- ") && *indentation.get_or_insert(own) == own {
                starts.push((number, position));
            }
            position += line.len();
        }
        if starts.len() != count {
            return (0..count).map(|_| Document { ..*self }).collect();
        }
        let ends = starts.iter().skip(1).map(|(_, start)| *start).chain([self.text.len()]);
        let piece = |((number, start), end): (&(usize, usize), usize)| Document {
            lines_before: self.lines_before + number,
            text: self.text.get(*start..end).unwrap_or(""),
        };
        starts.iter().zip(ends).map(piece).collect()
    }

    /// Returns the 1-based line number of the field whose path is `field`. Each key of the path is searched
    /// for from the line of its parent key.
    pub(crate) fn line_of(&self, field: &[&str]) -> usize {
        let mut found = 0;
        for key in field {
            let (plain, quoted) = (format!("{key}:"), format!("\"{key}\":"));
            let begins = |line: &str| {
                line.split(['{', ','])
                    .map(|part| part.trim_start_matches([' ', '\t', '-']))
                    .any(|part| part.starts_with(&plain) || part.starts_with(&quoted))
            };
            let behind = self.text.lines().enumerate().skip(found);
            match behind.into_iter().find(|(_, line)| begins(line)) {
                Some((number, _)) => found = number,
                None => break,
            }
        }
        found + 1
    }
}
