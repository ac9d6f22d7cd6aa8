//! Tables that fit the terminal width.

use std::io::{self, Write};

use milena_admin::units;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use super::escape;

/// Number of spaces between columns.
const COLUMN_GAP: usize = 3;
/// Minimum width to which a text column is shrunk.
const MIN_COLUMN_WIDTH: usize = 10;

/// The color of a cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Style {
    /// The default color.
    #[default]
    Plain,
    /// The color for unimportant text.
    Dim,
    /// The color for a healthy state.
    Good,
    /// The color for a state that needs attention.
    Warn,
    /// The color for an unhealthy state.
    Bad,
}

impl Style {
    /// Returns the ANSI sequence that enables the style. `\x1b[0m` resets it.
    pub(crate) const fn code(self) -> &'static str {
        match self {
            Style::Plain => "",
            Style::Dim => "\x1b[2m",
            Style::Good => "\x1b[32m",
            Style::Warn => "\x1b[33m",
            Style::Bad => "\x1b[31m",
        }
    }
}

/// A table cell.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    text: String,
    style: Style,
}

impl<T: ToString> From<T> for Cell {
    fn from(text: T) -> Cell {
        Cell { text: text.to_string(), style: Style::Plain }
    }
}

impl Cell {
    /// Creates a cell with a style.
    pub(crate) fn styled(text: impl ToString, style: Style) -> Cell {
        Cell { text: text.to_string(), style }
    }

    /// Creates a cell that shows `-` for `None`.
    pub(crate) fn maybe(text: Option<impl ToString>) -> Cell {
        text.map_or_else(|| Cell::styled("-", Style::Dim), Cell::from)
    }
}

/// Column titles and rows of escaped text.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<Cell>>,
}

#[derive(Clone, Copy, Debug)]
struct Column {
    title: &'static str,
    /// Whether the column is numeric. Numeric columns are right-aligned and never truncated.
    numbers: bool,
}

impl Table {
    /// Creates an empty table. A title that starts with `>` marks a numeric column.
    pub(crate) fn new(titles: &[&'static str]) -> Table {
        let column = |title: &&'static str| match title.strip_prefix('>') {
            Some(title) => Column { title, numbers: true },
            None => Column { title, numbers: false },
        };
        Table { columns: titles.iter().map(column).collect(), rows: Vec::new() }
    }

    /// Adds a row.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        let cell = |cell: Cell| Cell { text: escape::line(&cell.text).into_owned(), ..cell };
        self.rows.push(cells.into_iter().map(cell).collect());
    }

    /// Sorts the rows by a column: text ascending, numbers descending. A `-` before the title reverses the
    /// order. Empty cells always come last.
    ///
    /// # Errors
    /// Returns the list of columns if `by` names none of them.
    pub(crate) fn sort(&mut self, by: &str) -> Result<(), String> {
        self.rows = self.order(by)?.into_iter().filter_map(|place| self.rows.get(place).cloned()).collect();
        Ok(())
    }

    /// Returns the row indexes in the order of [`Table::sort`].
    ///
    /// # Errors
    /// Returns the list of columns if `by` names none of them.
    pub(crate) fn order(&self, by: &str) -> Result<Vec<usize>, String> {
        let (title, turned) = by.strip_prefix('-').map_or((by, false), |title| (title, true));
        let name = title.replace(['-', '_'], " ").to_ascii_uppercase();
        let Some(place) = self.columns.iter().position(|column| column.title == name) else {
            let titles: Vec<String> = self.columns.iter().map(|column| column.title.to_lowercase()).collect();
            return Err(format!("--sort: unknown column {title:?}; the columns are {}", titles.join(", ")));
        };
        let text =
            |row: &usize| Some(self.rows.get(*row)?.get(place)?.text.as_str()).filter(|text| *text != "-");
        let numbers = self.columns.get(place).is_some_and(|column| column.numbers);
        let mut places: Vec<usize> = (0..self.rows.len()).collect();
        places.sort_by(|one, other| {
            let (Some(one), Some(other)) = (text(one), text(other)) else {
                return text(one).is_none().cmp(&text(other).is_none());
            };
            let order = match numbers {
                true => number(other).total_cmp(&number(one)),
                false => one.cmp(other),
            };
            if turned { order.reverse() } else { order }
        });
        Ok(places)
    }

    /// Truncates the table to `rows` rows, the last of which says how many were omitted.
    pub(crate) fn truncate(&mut self, rows: usize) {
        let more = self.rows.len().saturating_sub(rows);
        if more > 0 {
            self.rows.truncate(rows.saturating_sub(1));
            self.rows.push(vec![Cell::styled(format!("… {} more", more + 1), Style::Dim)]);
        }
    }

    /// Writes the table. If `width` is given, truncates the widest text columns to fit.
    pub(crate) fn write(&self, to: &mut impl Write, width: Option<usize>, colors: bool) -> io::Result<()> {
        let widths = self.widths(width);
        let titles = self.columns.iter().map(|column| Cell::from(column.title)).collect();
        for row in std::iter::once(&titles).chain(&self.rows) {
            self.write_row(to, row, &widths, colors)?;
        }
        Ok(())
    }

    fn write_row(&self, to: &mut impl Write, row: &[Cell], widths: &[usize], colors: bool) -> io::Result<()> {
        let mut gap = 0;
        for ((cell, column), width) in row.iter().zip(&self.columns).zip(widths) {
            // The note about omitted rows spans all columns.
            let text =
                if row.len() < widths.len() { cell.text.clone() } else { shortened(&cell.text, *width) };
            let space = width.saturating_sub(text.width());
            let (before, after) = if column.numbers { (space, 0) } else { (0, space) };
            // Write the previous cell's padding only now, before this cell, so that lines have no trailing
            // spaces.
            write!(to, "{:1$}", "", gap + before)?;
            match cell.style.code() {
                style if colors && !style.is_empty() => write!(to, "{style}{text}\x1b[0m")?,
                _ => to.write_all(text.as_bytes())?,
            }
            gap = after + COLUMN_GAP;
        }
        writeln!(to)
    }

    fn widths(&self, available: Option<usize>) -> Vec<usize> {
        let mut widths: Vec<usize> = self.columns.iter().map(|column| column.title.width()).collect();
        for row in self.rows.iter().filter(|row| row.len() == self.columns.len()) {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.text.width());
            }
        }
        let Some(available) = available else { return widths };
        let gaps = COLUMN_GAP * widths.len().saturating_sub(1);
        while widths.iter().sum::<usize>() + gaps > available {
            let text = widths.iter_mut().zip(&self.columns).filter(|(_, column)| !column.numbers);
            match text.map(|(width, _)| width).max() {
                Some(widest) if *widest > MIN_COLUMN_WIDTH => *widest -= 1,
                _ => break,
            }
        }
        widths
    }
}

/// Parses a numeric cell, such as `12`, `+3`, `2h 5m` or `1.5 GiB/s`.
fn number(text: &str) -> f64 {
    let text = text.trim_end_matches("/s");
    let plain =
        units::parse_size(text).or_else(|| units::parse_duration(text)).map(|number| number.to_string());
    plain.as_deref().unwrap_or(text).parse().unwrap_or(f64::NEG_INFINITY)
}

/// Truncates `text` to `width` columns, and marks the truncation with `…`.
fn shortened(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut short = String::new();
    let mut left = width.saturating_sub(1);
    for letter in text.chars() {
        let Some(rest) = left.checked_sub(letter.width().unwrap_or_default()) else { break };
        left = rest;
        short.push(letter);
    }
    short.push('…');
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(table: &Table, width: Option<usize>, colors: bool) -> String {
        let mut bytes = Vec::new();
        table.write(&mut bytes, width, colors).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn columns_fit_content_and_terminal() {
        let mut table = Table::new(&["NAME", ">PARTITIONS", "STATE"]);
        table.row(["a-topic-with-a-long-name".into(), 12.into(), "ok".into()]);
        table.row(["日本語".into(), 3.into(), Cell::styled("bad\x1b[2J", Style::Bad)]);
        assert_eq!(
            written(&table, None, false),
            "NAME                       PARTITIONS   STATE\n\
             a-topic-with-a-long-name           12   ok\n\
             日本語                              3   bad\\u{1b}[2J\n"
        );
        let narrow = written(&table, Some(40), false);
        assert!(narrow.lines().all(|line| line.width() <= 40), "{narrow}");
        assert!(narrow.contains("a-topic-wit…"), "{narrow}");
        assert!(written(&table, None, true).contains("\x1b[31mbad\\u{1b}[2J\x1b[0m"));
    }

    #[test]
    fn rows_sort_by_column() {
        let mut table = Table::new(&["NAME", ">SIZE"]);
        for (name, size) in [("b", "900 B"), ("a", "-"), ("d", "1.5 KiB"), ("c", "1000 B"), ("e", "12 MiB")] {
            table.row([name.into(), size.into()]);
        }
        let mut names = |by: &str| {
            table.sort(by).unwrap();
            table.rows.iter().map(|row| row[0].text.as_str()).collect::<String>()
        };
        assert_eq!(names("size"), "edcba");
        assert_eq!(names("-SIZE"), "bcdea", "empty cells stay last");
        assert_eq!((names("name"), names("-name")), ("abcde".to_owned(), "edcba".to_owned()));
        assert!(table.sort("lag").unwrap_err().contains("name, size"));
    }
}
