//! How answers look: tables for people, JSON and YAML for programs.

pub mod escape;
pub mod markup;
mod plural;
mod progress;
mod table;
pub mod template;

use std::{
    env,
    io::{self, BufWriter, IsTerminal as _, Stdout, Write},
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;
use tokio::time::sleep;

pub use milena_admin::units::bytes;
pub use plural::count;
pub use progress::Progress;
pub use table::{Cell, Style, Table};

use crate::args::{Color, Output};

/// How often it is looked whether somebody still reads.
const CLOSED_OUTPUT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Where answers go.
pub struct Out {
    to: BufWriter<Stdout>,
    /// Whether people look at it.
    terminal: bool,
    colors: bool,
    format: Output,
    /// The column by which tables are sorted, if that is wanted.
    sort: Option<String>,
}

impl Out {
    /// Standard output.
    pub fn new(format: Output, color: Color, sort: Option<String>) -> Out {
        let terminal = io::stdout().is_terminal();
        let wanted = || {
            // https://no-color.org
            let refused = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
            terminal && !refused && env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
        };
        let colors = match color {
            Color::Auto => wanted(),
            Color::Always => true,
            Color::Never => false,
        };
        Out { to: BufWriter::with_capacity(64 << 10, io::stdout()), terminal, colors, format, sort }
    }

    /// Waits until nobody reads any more what is written.
    pub async fn closed(&self) {
        let is_closed = || {
            let stdout = io::stdout();
            let mut asked = [PollFd::new(&stdout, PollFlags::empty())];
            poll(&mut asked, Some(&Timespec::default())).is_ok()
                && asked.iter().any(|it| it.revents().intersects(PollFlags::ERR | PollFlags::HUP))
        };
        while !is_closed() {
            sleep(CLOSED_OUTPUT_CHECK_INTERVAL).await;
        }
    }

    /// How answers are to be written.
    pub fn format(&self) -> Output {
        self.format
    }

    /// Whether people look at it.
    pub fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Whether there are colours.
    pub fn has_colors(&self) -> bool {
        self.colors
    }

    /// Whether tables are written, and not what programs read.
    pub fn writes_tables(&self) -> bool {
        matches!(self.format, Output::Table | Output::Wide)
    }

    /// Whether the columns of a wide table may be needed: to be shown, or to sort by.
    pub fn needs_all_columns(&self) -> bool {
        self.format == Output::Wide || self.sort.is_some()
    }

    /// Shows things: as a table, or each with all that is known of it.
    pub fn show<T: Serialize>(
        &mut self,
        things: &[T],
        name: impl Fn(&T) -> String,
        table: impl Fn(&[T], bool) -> Table,
    ) -> io::Result<()> {
        if self.writes_tables() {
            let usual = table(things, self.format == Output::Wide);
            let lacks_column = self.sort.as_ref().is_some_and(|by| usual.order(by).is_err());
            return self.table(&if lacks_column { table(things, true) } else { usual });
        }
        let mut sorted: Vec<&T> = things.iter().collect();
        if let Some(by) = &self.sort {
            let order = table(things, true).order(by).map_err(io::Error::other)?;
            if order.len() != things.len() {
                return Err(io::Error::other("--sort: this answer can be sorted as a table alone"));
            }
            sorted = order.into_iter().filter_map(|place| things.get(place)).collect();
        }
        match self.format {
            Output::Name => {
                sorted.into_iter().try_for_each(|thing| writeln!(self.to, "{}", escape::line(&name(thing))))
            }
            _ => self.value(&sorted),
        }
    }

    /// Writes a table.
    pub fn table(&mut self, table: &Table) -> io::Result<()> {
        self.tables(std::slice::from_ref(table), usize::MAX)
    }

    /// Writes tables below each other, with at most so many rows of each. `--sort` is for those that have its column.
    pub fn tables(&mut self, tables: &[Table], most_rows: usize) -> io::Result<()> {
        let width = if self.terminal { terminal_size().map(|(columns, _)| columns) } else { None };
        let mut tables = tables.to_vec();
        if let Some(by) = &self.sort {
            let sorted = tables.iter_mut().rev().map(|table| table.sort(by)).reduce(Result::or);
            sorted.transpose().map_err(io::Error::other)?;
        }
        for (index, table) in tables.iter_mut().enumerate() {
            if index > 0 {
                writeln!(self.to)?;
            }
            table.cut(most_rows);
            table.write(&mut self.to, width, self.colors)?;
        }
        Ok(())
    }

    /// Writes a table that stands beside the main one: `--sort` is not about it.
    pub fn side_table(&mut self, mut table: Table, most_rows: usize) -> io::Result<()> {
        let width = if self.terminal { terminal_size().map(|(columns, _)| columns) } else { None };
        table.cut(most_rows);
        table.write(&mut self.to, width, self.colors)
    }

    /// Writes what programs read: YAML where that is wanted, else JSON.
    pub fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> io::Result<()> {
        let text = match self.format {
            Output::Yaml => serde_yaml::to_string(value).map_err(io::Error::other)?,
            _ => serde_json::to_string_pretty(value).map_err(io::Error::other)? + "\n",
        };
        self.program_text(&text)
    }

    /// Writes one JSON on one line.
    pub fn json_line<T: Serialize>(&mut self, value: &T) -> io::Result<()> {
        let text = serde_json::to_string(value).map_err(io::Error::other)? + "\n";
        self.program_text(&text)
    }

    fn program_text(&mut self, text: &str) -> io::Result<()> {
        match self.terminal {
            true => self.to.write_all(escape::json(text).as_bytes()),
            false => self.to.write_all(text.as_bytes()),
        }
    }

    /// Writes a line for people; not where programs read.
    pub fn say(&mut self, text: &str) -> io::Result<()> {
        match self.format {
            Output::Json | Output::Yaml => Ok(()),
            _ => writeln!(self.to, "{}", escape::lines(text)),
        }
    }

    /// A new page of a terminal, for what is shown again and again.
    pub fn new_page(&mut self) -> io::Result<()> {
        if self.terminal { self.to.write_all(b"\x1b[H\x1b[2J") } else { Ok(()) }
    }

    /// Writes what was said.
    pub fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

impl Write for Out {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Columns and rows of the terminal.
pub fn terminal_size() -> Option<(usize, usize)> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    (size.ws_col > 0).then_some((size.ws_col.into(), size.ws_row.into()))
}
