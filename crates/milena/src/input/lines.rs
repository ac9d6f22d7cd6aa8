//! Reads lines from files or standard input on a background thread.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read as _},
    path::{Path, PathBuf},
    thread,
};

use tokio::sync::mpsc;

/// Maximum line length, in bytes.
const MAX_LINE: u64 = 64 << 20;
/// The UTF-8 byte order mark, which Windows editors put at the start of a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// Maximum number of buffered lines.
const LINES_READ_AHEAD: usize = 1024;

/// Starts a thread that reads the lines of `files`. An empty list or `-` means standard input.
pub fn read(files: Vec<PathBuf>) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (lines, receiver) = mpsc::channel(LINES_READ_AHEAD);
    let files = if files.is_empty() { vec![PathBuf::from("-")] } else { files };
    thread::spawn(move || {
        for file in files {
            if let Err(error) = read_file(&file, &lines) {
                let name =
                    if file == Path::new("-") { "standard input".into() } else { file.to_string_lossy() };
                let text = format!("{name}: {error}");
                let _ = lines.blocking_send(Err(io::Error::new(error.kind(), text)));
                return;
            }
        }
    });
    receiver
}

fn read_file(file: &Path, lines: &mpsc::Sender<io::Result<Vec<u8>>>) -> io::Result<()> {
    if file == Path::new("-") {
        return read_lines(io::stdin().lock(), lines);
    }
    read_lines(BufReader::new(File::open(file)?), lines)
}

fn read_lines(mut from: impl BufRead, lines: &mpsc::Sender<io::Result<Vec<u8>>>) -> io::Result<()> {
    let start = from.fill_buf()?;
    // A terminal reports the end of its input only once.
    if start.is_empty() {
        return Ok(());
    }
    refuse_wide_text(start)?;
    let mut first = true;
    loop {
        let mut line = Vec::new();
        if from.by_ref().take(MAX_LINE).read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        // PowerShell's `>>` appends UTF-16LE to any file. The second byte of the line feed has not been read yet.
        if line.ends_with(b"\r\0\n") {
            refuse_wide_text(&[line.as_slice(), b"\0"].concat())?;
        }
        let ends = line.pop_if(|byte| *byte == b'\n').is_some();
        if !ends && u64::try_from(line.len()).is_ok_and(|length| length == MAX_LINE) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a line is longer than 64 MiB"));
        }
        line.pop_if(|byte| ends && *byte == b'\r');
        // Only warn, because formats such as HL7 have CR within a record.
        if first && !ends && str::from_utf8(&line).is_ok_and(|text| text.trim_end().contains('\r')) {
            eprintln!("warning: only LF and CRLF end a line, so lines that end in CR become one record");
        }
        if std::mem::take(&mut first) && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        if line.is_empty() && !ends {
            return Ok(());
        }
        if lines.blocking_send(Ok(line)).is_err() {
            // The receiver was dropped.
            return Ok(());
        }
    }
}

/// Refuses UTF-16 and UTF-32 instead of converting them, so that a wrong guess cannot alter binary values.
fn refuse_wide_text(start: &[u8]) -> io::Result<()> {
    let Some(encoding) = wide_encoding(start) else { return Ok(()) };
    let message = format!(
        "the text is {encoding}; convert it with `iconv -f {encoding} -t UTF-8`, or write binary data with --whole"
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}

/// Returns the encoding if an input starts with text in UTF-16 or UTF-32, as Windows shells write it.
fn wide_encoding(start: &[u8]) -> Option<&'static str> {
    /// Minimum number of characters that identify text without a byte order mark or a line end.
    const MIN_CHARACTERS: usize = 5;
    /// The start of a color code in a log line.
    const ESCAPE: char = '\x1b';
    let is_text = |bytes: &[u8], unit: fn([u8; 2]) -> u16, has_mark: bool| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().map(|pair| unit(*pair)).collect();
        let has_line_end = units.contains(&u16::from(b'\n'));
        let ascii = units.iter().filter(|unit| matches!(unit, 0x9 | 0xa | 0xd | 0x20..0x7f)).count();
        let is_mostly_ascii =
            ascii * 2 > units.len() && units.len() >= if has_line_end { 2 } else { MIN_CHARACTERS };
        // Greek, Cyrillic, Hebrew and Arabic are in this range.
        let letters = units.iter().filter(|unit| matches!(unit, 0x370..0x700)).count();
        let is_alphabetic = (has_mark || has_line_end)
            && units.len() >= MIN_CHARACTERS
            && (ascii + letters) * 2 > units.len();
        // The buffer may end within a surrogate pair.
        let whole = match units.as_slice() {
            [whole @ .., 0xd800..0xdc00] | whole => whole,
        };
        let is_printable = bytes.len().is_multiple_of(2)
            && char::decode_utf16(whole.iter().copied())
                .all(|it| it.is_ok_and(|it| !it.is_control() || it.is_ascii_whitespace() || it == ESCAPE));
        // Most pairs of bytes are printable, so a byte order mark alone does not identify text.
        let is_other_text = is_printable && ((has_mark && ascii > 0) || is_alphabetic);
        // A binary line can start like UTF-16, but its line end is a single byte.
        (is_mostly_ascii || is_other_text) && !units.contains(&0) && (has_line_end || !bytes.ends_with(b"\n"))
    };
    match start {
        [0xff, 0xfe, 0, 0, _, _, 0, 0, ..] | [0, 0, 0xfe, 0xff, 0, 0, ..] => Some("UTF-32"),
        [0xff, 0xfe, text @ ..] => is_text(text, u16::from_le_bytes, true).then_some("UTF-16"),
        [0xfe, 0xff, text @ ..] => is_text(text, u16::from_be_bytes, true).then_some("UTF-16"),
        _ if is_text(start, u16::from_le_bytes, false) => Some("UTF-16LE"),
        _ => is_text(start, u16::from_be_bytes, false).then_some("UTF-16BE"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_byte_order_mark_and_crlf() {
        let (lines, mut receiver) = mpsc::channel(LINES_READ_AHEAD);
        read_lines(&b"\xef\xbb\xbfone\r\n\xef\xbb\xbftwo\r\n\r\nlast\r"[..], &lines).unwrap();
        let read: Vec<_> = std::iter::from_fn(|| receiver.try_recv().ok()).map(Result::unwrap).collect();
        assert_eq!(read, [&b"one"[..], b"\xef\xbb\xbftwo", b"", b"last\r"]);
    }
}
