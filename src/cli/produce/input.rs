//! Reads the input whole, as JSON objects, or in lines, which end as for Java's
//! `BufferedReader`: at LF, CR or CRLF.
//!
//! Invariant: memory use is bounded by the line limit, however long a line is.

use std::fs::File;
use std::io::{BufRead as _, BufReader, ErrorKind, IsTerminal as _, Read};

use tokio::sync::mpsc;

use super::json_splitter::{JsonSplitter, depth_after};

/// The maximum number of JSON characters for one byte, as in `\u0000`.
const JSON_EXPANSION: usize = 6;
/// The largest number of lines in one batch.
const LINES_AT_ONCE: usize = 1000;
/// The size of the read buffer. A batch of lines also ends when it reaches this size.
const BUFFER_BYTES: usize = 1 << 16;

/// Why the input cannot be read any further.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error("line {line}: the record is longer than max.request.size={bytes_max}")]
    TooLong { line: u64, bytes_max: usize },
    #[error("the input is larger than max.request.size={0}; raise it with --command-property")]
    TooLarge(usize),
    #[error("line {0}: the input ends within an array, so records may be missing")]
    OpenArray(u64),
    #[error("cannot read the input: {0}")]
    Io(#[from] std::io::Error),
}

/// The text of one record, without a line ending.
#[derive(Debug, Default)]
pub(super) struct Item {
    /// The number of the line in which it starts.
    pub(super) line: u64,
    pub(super) bytes: Vec<u8>,
}

/// What ends a record.
pub(super) enum Framing {
    Lines,
    /// The first line ending outside the objects and arrays of a JSON document.
    Documents,
    /// The end of a JSON object, which may be in an array.
    Objects(JsonSplitter),
}

/// Consecutive records.
pub(super) type Items = Result<Vec<Item>, InputError>;

/// Reads all of the input as a single item, on a separate thread.
pub(super) fn read_whole(file: File, bytes_max: usize) -> mpsc::Receiver<Items> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let read = file.take(bytes_max as u64 + 1).read_to_end(&mut bytes);
        let _ = sender.blocking_send(match read {
            Ok(length) if length > bytes_max => Err(InputError::TooLarge(bytes_max)),
            Ok(_) => Ok(vec![Item { line: 1, bytes }]),
            Err(error) => Err(error.into()),
        });
    });
    receiver
}

/// Reads the lines or JSON objects of the input on a separate thread, which ends with the
/// process.
pub(super) fn read_ahead(
    file: File,
    request_bytes_max: usize,
    framing: Framing,
) -> mpsc::Receiver<Items> {
    let (sender, receiver) = mpsc::channel(2);
    std::thread::spawn(move || {
        let is_terminal = file.is_terminal();
        let mut input = Input::new(file, request_bytes_max);
        input.framing = framing;
        loop {
            if is_terminal {
                crate::print_part(">");
            }
            let mut items = Vec::new();
            let result = input.read_batch(&mut items);
            if !items.is_empty() && sender.blocking_send(Ok(items)).is_err() {
                return;
            }
            match result {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return drop(sender.blocking_send(Err(error))),
            }
        }
    });
    receiver
}

struct Input<R> {
    reader: BufReader<R>,
    bytes_max: usize,
    ended_lines: u64,
    /// The last line ended with CR, so an LF that follows belongs to it.
    is_after_cr: bool,
    framing: Framing,
}

impl<R: Read> Input<R> {
    fn new(source: R, bytes_max: usize) -> Input<R> {
        Input {
            reader: BufReader::with_capacity(BUFFER_BYTES, source),
            bytes_max,
            ended_lines: 0,
            is_after_cr: false,
            framing: Framing::Lines,
        }
    }

    /// Appends the next record and those that arrived with it. Returns `false` at the end of the
    /// input.
    fn read_batch(&mut self, items: &mut Vec<Item>) -> Result<bool, InputError> {
        let mut bytes = 0;
        while let Some(item) = self.read_item()? {
            bytes += item.bytes.len();
            items.push(item);
            let is_drained = self
                .reader
                .buffer()
                .iter()
                .all(|it| b"\r\n ,]".contains(it));
            if is_drained || items.len() >= LINES_AT_ONCE || bytes >= BUFFER_BYTES {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read_item(&mut self) -> Result<Option<Item>, InputError> {
        let Framing::Objects(splitter) = &mut self.framing else {
            return self.read_lines();
        };
        let bytes_max = self.bytes_max;
        loop {
            let buffer = match self.reader.fill_buf() {
                Ok([]) => break,
                Ok(buffer) => buffer,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            let mut bytes = buffer.iter();
            let item = bytes.find_map(|byte| splitter.push(*byte));
            let consumed = buffer.len() - bytes.len();
            self.reader.consume(consumed);
            if item.is_some() {
                return Ok(item);
            }
            let Item { line, bytes } = splitter.current();
            if bytes.len() > bytes_max.saturating_mul(JSON_EXPANSION) {
                let line = *line;
                return Err(InputError::TooLong { line, bytes_max });
            }
        }
        match splitter.finish() {
            None if splitter.is_in_array() => Err(InputError::OpenArray(splitter.current().line)),
            last => Ok(last),
        }
    }

    /// Reads a line, and the following ones that belong to its document.
    fn read_lines(&mut self) -> Result<Option<Item>, InputError> {
        let line = self.ended_lines + 1;
        let mut item: Option<Item> = None;
        let mut depth = 0;
        while let Some(bytes) = self.read_line()? {
            self.ended_lines += 1;
            if matches!(self.framing, Framing::Documents) {
                depth = depth_after(depth, &bytes);
            }
            match &mut item {
                None => item = Some(Item { line, bytes }),
                Some(item) if item.bytes.len() > self.bytes_max.saturating_mul(JSON_EXPANSION) => {
                    let bytes_max = self.bytes_max;
                    return Err(InputError::TooLong { line, bytes_max });
                }
                Some(item) => item.bytes.extend(std::iter::once(b'\n').chain(bytes)),
            }
            if depth == 0 {
                break;
            }
        }
        Ok(item)
    }

    fn read_line(&mut self) -> Result<Option<Vec<u8>>, InputError> {
        let mut line = Vec::new();
        loop {
            let buffer = match self.reader.fill_buf() {
                Ok([]) => return Ok(Some(line).filter(|line| !line.is_empty())),
                Ok(buffer) => buffer,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            if std::mem::take(&mut self.is_after_cr) && buffer[0] == b'\n' {
                self.reader.consume(1);
                continue;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.unwrap_or(buffer.len());
            if line.len() + length > self.bytes_max {
                return Err(InputError::TooLong {
                    line: self.ended_lines + 1,
                    bytes_max: self.bytes_max,
                });
            }
            line.extend_from_slice(&buffer[..length]);
            if let Some(end) = end {
                self.is_after_cr = buffer[end] == b'\r';
                self.reader.consume(end + 1);
                return Ok(Some(line));
            }
            self.reader.consume(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_end_with_lf_cr_or_both_wherever_a_read_ends() {
        let text = b"a\rb\r\nc\n\n\r\rd";
        for split in 0..=text.len() {
            let mut input = Input::new(text[..split].chain(&text[split..]), 1);
            let mut lines = Vec::new();
            while input.read_batch(&mut lines).unwrap() {}
            let lines: Vec<_> = lines.into_iter().map(|line| line.bytes).collect();
            assert_eq!(lines.join(&b'|'), b"a|b|c||||d", "{split}");
        }
    }

    #[test]
    fn an_endless_line_is_rejected_and_earlier_lines_are_kept() {
        let mut input = Input::new(b"first\nx".chain(std::io::repeat(b'x')), 100_000);
        let mut lines = Vec::new();
        let result = input.read_batch(&mut lines);
        assert!(matches!(result, Err(InputError::TooLong { line: 2, .. })));
        assert!(matches!(&lines[..], [first] if first.bytes == b"first"));
    }
}
