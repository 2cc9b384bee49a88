//! Reads standard input whole, or splits it into lines as Java's `BufferedReader` does: at LF, CR
//! or CRLF.
//!
//! Invariant: memory use is bounded by the line limit, however long a line is.

use std::io::{BufRead as _, BufReader, ErrorKind, IsTerminal as _, Read};

use tokio::sync::mpsc;

/// The largest number of lines in one batch.
const LINES_AT_ONCE: usize = 1000;
/// The size of the read buffer. A batch of lines also ends when it reaches this size.
const BUFFER_BYTES: usize = 1 << 16;

/// Why the input cannot be read any further.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error(
        "the line is longer than max.request.size={0}; it and the lines after it were not sent"
    )]
    LineTooLong(usize),
    #[error("the input is larger than max.request.size={0}; raise it with --command-property")]
    TooLarge(usize),
    #[error("cannot read standard input: {0}")]
    Io(#[from] std::io::Error),
}

/// Consecutive lines without their endings.
pub(super) type Lines = Result<Vec<Vec<u8>>, InputError>;

/// Reads all of standard input as a single item, on a separate thread.
pub(super) fn read_whole(bytes_max: usize) -> mpsc::Receiver<Lines> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let read = std::io::stdin()
            .take(bytes_max as u64 + 1)
            .read_to_end(&mut bytes);
        let _ = sender.blocking_send(match read {
            Ok(length) if length > bytes_max => Err(InputError::TooLarge(bytes_max)),
            Ok(_) => Ok(vec![bytes]),
            Err(error) => Err(error.into()),
        });
    });
    receiver
}

/// Reads the lines of standard input on a separate thread, which ends with the process. A line may
/// be `expansion` times as long as the record that it encodes.
pub(super) fn read_ahead(request_bytes_max: usize, expansion: usize) -> mpsc::Receiver<Lines> {
    let (sender, receiver) = mpsc::channel(2);
    std::thread::spawn(move || {
        let is_terminal = std::io::stdin().is_terminal();
        let mut input = Input::new(
            std::io::stdin(),
            request_bytes_max.saturating_mul(expansion),
        );
        loop {
            if is_terminal {
                crate::print(">");
            }
            let mut lines = Vec::new();
            let result = input.read_batch(&mut lines);
            if !lines.is_empty() && sender.blocking_send(Ok(lines)).is_err() {
                return;
            }
            match result {
                Ok(true) => {}
                Ok(false) => return,
                Err(InputError::LineTooLong(_)) => {
                    let error = InputError::LineTooLong(request_bytes_max);
                    return drop(sender.blocking_send(Err(error)));
                }
                Err(error) => return drop(sender.blocking_send(Err(error))),
            }
        }
    });
    receiver
}

struct Input<R> {
    reader: BufReader<R>,
    line_bytes_max: usize,
    /// The last line ended with CR, so an LF that follows belongs to it.
    is_after_cr: bool,
}

impl<R: Read> Input<R> {
    fn new(source: R, line_bytes_max: usize) -> Input<R> {
        Input {
            reader: BufReader::with_capacity(BUFFER_BYTES, source),
            line_bytes_max,
            is_after_cr: false,
        }
    }

    /// Appends the next line and those that arrived with it. Returns `false` at the end of the
    /// input.
    fn read_batch(&mut self, lines: &mut Vec<Vec<u8>>) -> Result<bool, InputError> {
        let mut bytes = 0;
        while let Some(line) = self.read_line()? {
            bytes += line.len();
            lines.push(line);
            let is_drained = matches!(self.reader.buffer(), [] | [b'\n']);
            if is_drained || lines.len() >= LINES_AT_ONCE || bytes >= BUFFER_BYTES {
                return Ok(true);
            }
        }
        Ok(false)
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
            if line.len() + length > self.line_bytes_max {
                return Err(InputError::LineTooLong(self.line_bytes_max));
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
            assert_eq!(lines.join(&b'|'), b"a|b|c||||d", "{split}");
        }
    }

    #[test]
    fn an_endless_line_is_rejected_and_earlier_lines_are_kept() {
        let mut input = Input::new(b"first\nx".chain(std::io::repeat(b'x')), 100_000);
        let mut lines = Vec::new();
        let result = input.read_batch(&mut lines);
        assert!(matches!(result, Err(InputError::LineTooLong(100_000))));
        assert_eq!(lines, [b"first"]);
    }
}
