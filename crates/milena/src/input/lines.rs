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
                let text = format!("{}: {error}", file.display());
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
    let mut first = true;
    loop {
        let mut line = Vec::new();
        if from.by_ref().take(MAX_LINE).read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        let ends = line.pop_if(|byte| *byte == b'\n').is_some();
        if !ends && u64::try_from(line.len()).is_ok_and(|length| length == MAX_LINE) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a line is longer than 64 MiB"));
        }
        line.pop_if(|byte| ends && *byte == b'\r');
        if std::mem::take(&mut first) && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        if lines.blocking_send(Ok(line)).is_err() {
            // The receiver was dropped.
            return Ok(());
        }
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
